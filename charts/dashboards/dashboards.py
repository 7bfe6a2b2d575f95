"""The dashboards of the operator's chart. Run this file to write their JSON. With `--check`, it fails if the JSON is out of date.

A panel without data shows "Unknown". A statement such as "No TLS" needs a sample that proves it.
"""

import json
import sys
from pathlib import Path

from grafana import Column, Dashboard, Json, chart, field, stat, states, table, text, timeline, variable, with_texts
from queries import (
    ANY_SCRAPED,
    CLIENTS,
    CONDITIONS,
    DISK_USE,
    FIRING,
    IMMEDIATE,
    KEYSPACE_USE,
    MEMBERS,
    MEMBERS_READY,
    NO_KEYSPACES,
    NO_QUOTAS,
    NONE,
    OPERATOR,
    QUOTA_USE,
    STORE,
    backup_age,
    certificate_lifetime,
    health,
    missing_members,
    of_members,
    of_store,
    or_else,
    or_none,
    or_zero,
    quantile,
    rate,
    store_backup_age,
    store_certificate_lifetime,
    store_check_age,
    store_state,
    top,
)

FOLDER = Path(__file__).resolve().parents[1] / "annulus-operator" / "dashboards"

HEALTH = states(("Healthy", "green"), ("Needs attention", "yellow"), ("Quorum at risk", "orange"), ("Unavailable", "red"))
SHARE = field("percentunit", {0.8: "orange", 0.95: "red"}, "green", decimals=0)
ZERO_IS_GOOD = field(colors={1: "orange"}, base="green")
AGE = field("dtdurations", decimals=0)
DAY_SECONDS = 24 * 3600
REMAINING = field("dtdurations", {14 * DAY_SECONDS: "green"}, "red", decimals=0)

NEXT_STEPS = """\
| question | command |
| --- | --- |
| What is wrong? | `kubectl annulus status $cluster -n $namespace` |
| What causes the load? | `kubectl annulus top --cluster $cluster -n $namespace` |
| What uses the space? | `kubectl annulus usage --cluster $cluster -n $namespace` |
| Why are requests slow? | `kubectl annulus slow --cluster $cluster -n $namespace` |

Without Kubernetes: `annulus status`, `top`, `usage` and `slow`.
"""

# Only the active operator reports stores.
ZERO_IF_ACTIVE = f"0 * (sum(annulus_operator_is_leader{{{OPERATOR}}}) > 0)"
REQUESTS = "annulus_http_requests_total"
LATENCY = "annulus_http_request_duration_seconds"


def none_is(name: str, shown: Json, color: str = "text") -> Json:
    return with_texts(shown, {NONE: (name, color)})


def store_health(board: Dashboard) -> None:
    failed, total = rate(REQUESTS, f'{CLIENTS}, status="5xx"'), rate(REQUESTS, CLIENTS)
    # A rate needs two scrapes.
    is_idle = f"{ANY_SCRAPED} and {rate(REQUESTS, STORE)}"
    board.line(
        stat("State", "From the operator's conditions, or else from the members, and from the firing alerts.", store_state(), HEALTH),
        stat(
            "Members not ready",
            "Members that are down or still catch up.",
            or_else(missing_members(STORE), f"clamp_min({MEMBERS} - ({MEMBERS_READY}), 0)"),
            ZERO_IS_GOOD,
        ),
        stat("Requests", "Requests of clients in both APIs.", or_else(total, f"0 * ({is_idle})"), field("reqps")),
        stat(
            "Failed requests",
            "Share of responses with a status of 500 or more. Quotas and rate limits are not included.",
            or_none(f"({failed} or 0 * {total}) / ({total} > 0)", is_idle),
            none_is("No requests", field("percentunit", {0.001: "orange", 0.01: "red"}, "green")),
        ),
        stat(
            "Latency, p99",
            "Reads, writes, transactions and renewals. Waiting for locks is not included.",
            or_none(f"{quantile(0.99, LATENCY, IMMEDIATE)} >= 0", f"{is_idle} unless {rate(REQUESTS, IMMEDIATE)} > 0"),
            none_is("No requests", field("s", {0.1: "orange", 1: "red"}, "green")),
        ),
        stat("Fullest disk", "A full disk rejects writes that need space.", f"max({DISK_USE})", SHARE),
        height=4,
    )
    targets = f'up{{{STORE}, job="annulus"}}'
    board.line(
        stat(
            "Fullest quota",
            "Of all prefixes and keyspaces.",
            or_none(f"max({QUOTA_USE} or {KEYSPACE_USE})", f"({NO_QUOTAS}) and ({NO_KEYSPACES})"),
            none_is("No quotas", SHARE),
        ),
        stat(
            "Moves left",
            "Replicas that must still move to another member.",
            or_else(of_store("cluster_moves_left", STORE), of_members("max", "store_moves_left")),
            field(),
        ),
        stat(
            "Age of last backup",
            "Newest complete backup, or newest point of a continuous archive.",
            store_backup_age(),
            none_is("None known", AGE),
        ),
        stat("Age of last check", "Last complete comparison of all replicas.", store_check_age(), none_is("No check yet", AGE)),
        stat(
            "Certificate expires in",
            "The store stops when it expires.",
            store_certificate_lifetime(),
            with_texts(REMAINING, {NONE: ("No TLS", "text"), 0: ("Expired", "red")}),
        ),
        stat(
            "Members not scraped",
            "The charts below lack these members. docs/monitoring.md has the settings, also for TLS and credentials.",
            f"({MEMBERS} > count({targets}) or count({targets})) - sum({targets})",
            ZERO_IS_GOOD,
        ),
        height=3,
    )


def store_conditions(board: Dashboard) -> None:
    conditions = f"annulus_operator_cluster_condition{{{STORE}, condition=~"
    good, bad = f'{conditions}"Available|DataIntact|SecurityReady|VolumesCanGrow"}}', f'{conditions}"QuorumAtRisk|Degraded|DiskPressure"}}'
    by_members = " or ".join(f'label_replace({query}, "condition", "{name}", "", "")' for name, query in CONDITIONS.items())
    board.line(
        table(
            "Firing alerts",
            "Prometheus must have loaded the rules. docs/troubleshooting.md has a section for each alert.",
            {"alertname": "Alert", "severity": "Severity"},
            [Column("Count", f"count by (alertname, severity) (ALERTS{{{STORE}, {FIRING}}})", field())],
        ),
        timeline(
            "Conditions",
            "Red while a condition reports a problem. Blue while a gate blocks the operator's next step.",
            {
                "{{condition}}": f"max by (condition) (1 - {good} or {bad} or {by_members})",
                "Waits: {{gate}}": f"2 * max by (gate) (annulus_operator_cluster_waits{{{STORE}}})",
            },
            states(("Good", "green"), ("Problem", "red"), ("Waiting", "blue")),
        ),
        text("Next steps", NEXT_STEPS),
        height=7,
    )


def store_requests(board: Dashboard) -> None:
    board.heading("Requests")
    board.line(
        chart(
            "Requests by route", "Routes of the etcd API start with etcd_.", {"{{route}}": rate(REQUESTS, CLIENTS, "route")}, "reqps", True
        ),
        chart(
            "Errors by type",
            "docs/troubleshooting.md explains each type. Missing keys and failed conditions are normal for many applications.",
            {"{{type}}": or_zero(f"{rate('annulus_http_problems_total', STORE, 'type')} > 0", "type", "no errors", rate(REQUESTS, STORE))},
            "reqps",
        ),
        chart(
            "Latency",
            "Reads, writes, transactions and renewals. Waiting for locks is not included.",
            {name: quantile(share, LATENCY, IMMEDIATE) for name, share in {"p50": 0.5, "p99": 0.99, "p99.9": 0.999}.items()},
            "s",
        ),
    )
    board.line(
        chart(
            "Busiest members",
            "One member far above the others often leads a busy key.",
            {"{{pod}}": top(rate(REQUESTS, CLIENTS, "pod"))},
            "reqps",
        ),
        chart(
            "Rejected and slow requests",
            "Requests beyond a quota or a rate limit, without valid credentials or rights, or in the log of slow requests.",
            {
                "limit on {{limit}}": rate("annulus_limit_rejections_total", STORE, "limit"),
                "access denied": rate("annulus_access_rejections_total", STORE),
                "too many connections": rate("annulus_http_connections_refused_total", STORE),
                "slow": rate("annulus_slow_requests_total", STORE),
            },
            "reqps",
        ),
        chart(
            "Slowest members, p99",
            "One slow member often has a slow disk or too little CPU.",
            {"{{pod}}": top(quantile(0.99, LATENCY, IMMEDIATE, "pod"))},
            "s",
        ),
    )


def store_space(board: Dashboard) -> None:
    quotas = top(f"max by (prefix, resource) ({QUOTA_USE})")
    board.heading("Space")
    board.line(
        chart(
            "Fullest disks", "The condition DiskPressure starts at the line.", {"{{pod}}": top(f"max by (pod) ({DISK_USE})")}, "percentunit"
        ),
        chart(
            "Size of all volumes",
            "The files of all members, with all replicas.",
            {
                "all files": f"sum(annulus_data_bytes{{{STORE}}})",
                "log kept for followers": f"sum(annulus_lane_stored_log_bytes{{{STORE}}})",
                "history of keyspaces": f"sum(annulus_keyspace_history_bytes{{{STORE}}})",
            },
            "bytes",
        ),
        chart(
            "Fullest quotas of prefixes",
            "At 100 %, writes under the prefix fail. Reads and deletes continue.",
            {"{{quota}}": or_zero(f'label_join({quotas}, "quota", ": ", "resource", "prefix")', "quota", "no quotas", NO_QUOTAS)},
            "percentunit",
        ),
        chart(
            "Fullest keyspaces",
            "At 100 %, a keyspace rejects new keys, larger values, leases and locks.",
            {"{{keyspace}}": or_zero(top(f"max by (keyspace) ({KEYSPACE_USE})"), "keyspace", "no keyspaces", NO_KEYSPACES)},
            "percentunit",
        ),
    )


def store_coordination(board: Dashboard) -> None:
    board.heading("Locks, transactions and watches")
    board.line(
        chart(
            "Locks",
            "A growing number of waiters indicates a holder that does not release its lock.",
            {"held": f"sum(annulus_locks{{{STORE}}})", "waiters": f"sum(annulus_lock_waiters{{{STORE}}})"},
        ),
        chart(
            "Transactions by outcome",
            "Conflicts occur when transactions use the same keys at the same time.",
            {"{{outcome}}": rate("annulus_txns_total", STORE, "outcome")},
            "ops",
            True,
        ),
        chart(
            "Oldest open transaction",
            "An open transaction blocks other writes to its keys.",
            {"age": f"max(annulus_txns_oldest_open_seconds{{{STORE}}})"},
            "s",
        ),
        chart(
            "Watches",
            "Many resets with the reason changes-unavailable mean that clients read too slowly.",
            {
                "open": f"sum(annulus_watches_open{{{STORE}}})",
                "events per second": rate("annulus_watch_events_total", STORE),
                "resets per second: {{reason}}": rate("annulus_watch_resets_total", STORE, "reason"),
            },
        ),
    )


def store_members(board: Dashboard) -> None:
    def total(metric: str) -> str:
        return f"sum by (pod) (annulus_{metric}{{{STORE}}})"

    def broken_links(by: str) -> str:
        return f"sum{by}(1 - annulus_link_up{{{STORE}}})"

    board.heading("Members")
    board.line(
        chart(
            "Members",
            "As the operator sees them, or else as they report themselves.",
            {
                "all": or_else(of_store("cluster_members", STORE), MEMBERS),
                "ready": or_else(of_store("cluster_ready_members", STORE), MEMBERS_READY),
            },
        ),
        chart("Members with the most leaders", "Leaders move when a member fails or restarts.", {"{{pod}}": top(total("lane_leaders"))}),
        chart(
            "Replication",
            "All of these are 0 in a settled store.",
            {
                "replicas without a leader": f"sum(annulus_lane_replicas{{{STORE}}} - annulus_lane_settled{{{STORE}}})",
                "replicas that catch up": f"sum(annulus_lane_moves_in{{{STORE}}})",
                "damaged replicas": f"sum(annulus_damaged_replicas{{{STORE}}})",
                "links that are down": broken_links(""),
            },
        ),
    )
    # The table joins rows whose common labels are equal.
    identity = f"max by (pod, node, zone, version) (annulus_member{{{STORE}}})"
    board.line(
        table(
            "All members",
            "A member that Prometheus can't scrape has no other values.",
            {"pod": "Member", "node": "Node", "zone": "Zone", "version": "Version"},
            [
                Column(
                    "Scraped",
                    f'{identity} or on (pod) max by (pod, node) (up{{{STORE}, job="annulus"}})',
                    states(("No", "red"), ("Yes", "green")),
                ),
                Column("Links down", broken_links(" by (pod) "), ZERO_IS_GOOD),
                Column("Replicas", total("lane_replicas"), field()),
                Column("Leaders", total("lane_leaders"), field()),
                Column("Connections", total("http_client_connections"), field()),
                Column("Data", total("data_bytes"), field("bytes")),
                Column("Disk", f"max by (pod) ({DISK_USE})", SHARE),
            ],
        )
    )


def store_faults(board: Dashboard) -> None:
    board.heading("Slow members and broken links")
    faults = f'label_join(max by (name, other, cause) (annulus_fault{{{STORE}}}), "fault", " ", "name", "other", "cause")'
    board.line(
        timeline(
            "Faults",
            "The member, or both ends of a link, and the cause. docs/troubleshooting.md#faults has the remedies.",
            {"{{fault}}": or_zero(faults, "fault", "no faults", ANY_SCRAPED)},
            states(("Good", "green"), ("Fault", "red")),
        ),
        chart(
            "Slowest syncs, p99",
            "A write waits for the syncs of a majority. A sync that hangs appears only under Faults.",
            {"{{pod}}": top(quantile(0.99, "annulus_wal_sync_seconds", STORE, "pod"))},
            "s",
        ),
        chart(
            "Slowest disk reads, p99",
            "One member far above the others has a slow or busy disk.",
            {"{{pod}}": top(quantile(0.99, "annulus_disk_read_seconds", STORE, "pod"))},
            "s",
        ),
        chart(
            "Elections",
            "Elections without a restart or a move indicate an unstable member or network.",
            {"{{pod}}": top(rate("annulus_elections_total", STORE, "pod"))},
            "ops",
        ),
    )


def store() -> Dashboard:
    # Either source is enough to list a store.
    known = '__name__=~"annulus_operator_cluster_members|annulus_member"'
    variables = [variable("namespace", "Namespace", f"{{{known}}}"), variable("cluster", "Store", f'{{{known}, namespace="$namespace"}}')]
    board = Dashboard("annulus-store", "Annulus / Store", "Health, requests, space and members of one store.", variables)
    for section in (store_health, store_conditions, store_requests, store_space, store_coordination, store_members, store_faults):
        section(board)
    return board


def operator_stores(board: Dashboard) -> None:
    states_of_stores = health(OPERATOR, FIRING)
    board.line(
        stat(
            "Stores",
            "StorageClusters that this operator manages.",
            or_else(f"count({of_store('cluster_members', OPERATOR)})", ZERO_IF_ACTIVE),
            field(),
        ),
        stat(
            "Unavailable stores",
            "Some or all of their keys can't be used.",
            or_else(f"sum(({states_of_stores}) == bool 3)", ZERO_IF_ACTIVE),
            field(colors={1: "red"}, base="green"),
        ),
        stat(
            "Stores that are not healthy",
            "Includes the unavailable stores.",
            or_else(f"sum(({states_of_stores}) > bool 0)", ZERO_IF_ACTIVE),
            ZERO_IS_GOOD,
        ),
        stat(
            "Active operators",
            "Without an active operator, stores keep serving, but this dashboard has no data about them.",
            f"sum(annulus_operator_is_leader{{{OPERATOR}}})",
            field(colors={1: "green", 2: "orange"}, base="red"),
        ),
        height=4,
    )
    waits = f"max by (namespace, cluster, gate) (annulus_operator_cluster_waits{{{OPERATOR}}})"
    link = "/d/annulus-store?var-namespace=${__data.fields.Namespace}&var-cluster=${__data.fields.Store}"
    board.line(
        table(
            "All stores",
            "Click a store to open its dashboard.",
            {"namespace": "Namespace", "cluster": "Store"},
            [
                Column("State", states_of_stores, HEALTH),
                Column("Members", of_store("cluster_members", OPERATOR), field()),
                Column("Not ready", missing_members(OPERATOR), ZERO_IS_GOOD),
                Column("Moves left", of_store("cluster_moves_left", OPERATOR), field()),
                Column("Age of last backup", backup_age(OPERATOR), AGE),
                Column("Certificate expires in", certificate_lifetime(OPERATOR), REMAINING),
            ],
            {"Store": link + "&${datasource:queryparam}&${__url_time_range}"},
        )
    )
    board.line(
        table(
            "Firing alerts",
            "docs/troubleshooting.md has a section for each alert.",
            {"alertname": "Alert", "severity": "Severity", "namespace": "Namespace", "cluster": "Store"},
            [Column("Count", f"count by (alertname, severity, namespace, cluster) (ALERTS{{{FIRING}}})", field())],
        ),
        timeline(
            "Gates",
            "Reasons for which the operator delays its next step. docs/troubleshooting.md has a section for each gate.",
            {
                "{{wait}}": or_zero(
                    f'label_join({waits}, "wait", " / ", "namespace", "cluster", "gate")', "wait", "no store waits", ZERO_IF_ACTIVE
                )
            },
            states(("Open", "green"), ("Waiting", "blue")),
        ),
        height=7,
    )


def operator_standbys(board: Dashboard) -> None:
    lag = f"time() - {of_store('standby_point_timestamp_seconds', OPERATOR)}"
    behind = top(f"clamp_min({lag} - {of_store('standby_delay_seconds', OPERATOR)}, 0)")
    board.heading("Standbys")
    board.line(
        table(
            "Standbys",
            "A promotion after a disaster loses the writes since the last point. A standby has none until its first copy is complete.",
            {"namespace": "Namespace", "cluster": "Store"},
            [
                Column("Following", of_store("standby_following", OPERATOR), states(("No", "red"), ("Yes", "green"))),
                Column("Age of last point", lag, AGE),
                Column("Delay", of_store("standby_delay_seconds", OPERATOR), field("s", decimals=0)),
            ],
        ),
        chart(
            "Lag of standbys",
            "Age of the last point, without the delay. The operator reads the point every ten seconds.",
            {
                "{{store}}": or_zero(
                    f'label_join({behind}, "store", "/", "namespace", "cluster")', "store", "no standby with a point", ZERO_IF_ACTIVE
                )
            },
            "s",
        ),
        height=7,
    )


def operator_resources(board: Dashboard) -> None:
    def highest(metric: str, by: str) -> str:
        return f"max by ({by}) (annulus_operator_{metric}{{{OPERATOR}}})"

    schedule, keyspace, yes = "namespace, cluster, schedule", "namespace, keyspace", states(("No", "red"), ("Yes", "green"))
    board.heading("Backups, keyspaces and sidecars")
    board.line(
        table(
            "Backup schedules",
            "Archiving and verification are empty for a schedule that does not use them.",
            {"namespace": "Namespace", "cluster": "Store", "schedule": "Schedule"},
            [
                Column("Age of last backup", f"time() - {highest('backup_last_success_timestamp_seconds', schedule)}", AGE),
                Column(
                    "Late by",
                    f"clamp_min(time() - {highest('backup_due_timestamp_seconds', schedule)}, 0)",
                    field("s", {2 * 3600: "red"}, "green", decimals=0),
                ),
                Column("Archiving", highest("backup_archiving", schedule), yes),
                Column("Verified", highest("backup_verified", schedule), yes),
            ],
        ),
        table(
            "Keyspaces",
            "StorageKeyspace resources.",
            {"namespace": "Namespace", "keyspace": "Keyspace"},
            [
                Column("Ready", highest("keyspace_ready", keyspace), yes),
                Column("Size", highest("keyspace_bytes", keyspace), field("bytes")),
                Column("Use of quota", f"{highest('keyspace_bytes', keyspace)} / {highest('keyspace_quota_bytes', keyspace)}", SHARE),
            ],
        ),
        height=7,
    )
    board.line(
        chart(
            "Sidecars",
            "Pods with a sidecar by its version, and pods that request a sidecar but have none.",
            {
                "{{version}}": or_zero(
                    f"sum by (version) ({highest('sidecars', 'namespace, cluster, version')})", "version", "no sidecars", ZERO_IF_ACTIVE
                ),
                "missing": f"sum({of_store('sidecars_missing', OPERATOR)})",
            },
        ),
        chart(
            "Pods reviewed by the webhook",
            "A pod with the outcome failed starts without its sidecar, or is rejected.",
            {"{{outcome}}": or_zero(rate("annulus_operator_injections_total", OPERATOR, "outcome"), "outcome", "no pods", ZERO_IF_ACTIVE)},
            "ops",
        ),
        height=7,
    )


def operator_process(board: Dashboard) -> None:
    duration = "annulus_operator_reconcile_duration_seconds"
    board.heading("Operator")
    board.line(
        chart(
            "Reconcile rounds",
            "Failed rounds block scaling, replacements and rollouts of their store.",
            {
                "all": rate("annulus_operator_reconciles_total", OPERATOR),
                "failed: {{namespace}}/{{cluster}}": top(rate("annulus_operator_reconcile_errors_total", OPERATOR, "namespace, cluster")),
            },
            "ops",
        ),
        chart(
            "Duration of rounds",
            "A round waits for the API server and for the members.",
            {"p50": quantile(0.5, duration, OPERATOR), "p90": quantile(0.9, duration, OPERATOR)},
            "s",
        ),
        chart(
            "Requests to the API server",
            "The most frequent kinds.",
            {"{{verb}} {{resource}}": top(rate("annulus_operator_api_requests_total", OPERATOR, "verb, resource"))},
            "reqps",
        ),
    )
    board.line(
        chart("CPU", "In cores.", {"{{pod}}": rate("process_cpu_seconds_total", OPERATOR, "pod")}),
        chart(
            "Memory",
            "Resident memory. The chart value resources.limits.memory sets the limit.",
            {"{{pod}}": f"max by (pod) (process_resident_memory_bytes{{{OPERATOR}}})"},
            "bytes",
        ),
        height=7,
    )


def operator() -> Dashboard:
    variables = [variable("job", "Operator", "annulus_operator_is_leader")]
    board = Dashboard("annulus-operator", "Annulus / Operator", "All stores, their backups and keyspaces, and the operator.", variables)
    for section in (operator_stores, operator_resources, operator_standbys, operator_process):
        section(board)
    return board


def main(arguments: list[str]) -> None:
    if arguments not in ([], ["--check"]):
        sys.exit("usage: dashboards.py [--check]")
    for board in (store(), operator()):
        file, content = FOLDER / f"{board.json['uid']}.json", json.dumps(board.json, indent=1) + "\n"
        if not arguments:
            file.write_text(content)
        elif not file.exists() or file.read_text() != content:
            sys.exit(f"{file.name} is out of date; run `python3 charts/dashboards/dashboards.py`")


if __name__ == "__main__":
    main(sys.argv[1:])

"""The PromQL that several panels share, and the values of a store that come from the operator or else from its members."""

STORE = 'namespace="$namespace", cluster="$cluster"'
OPERATOR = 'job="$job"'
# Probes, scrapes, the operator and the console's reports are not clients.
CLIENTS = f'{STORE}, route!~"health|ready|metrics|ring|overview|top|usage|slow|audit|console.*|admin_.*"'
# Requests for locks and watches wait on purpose, so their duration is not a latency.
IMMEDIATE = f'{STORE}, route=~"key|list|touch|new_txn|lock_renew|renewals|etcd_(range|put|delete_range|txn)"'
FIRING = 'alertname=~"Annulus.+", alertstate="firing"'

# The value of a panel if the members report that there is nothing to show.
NONE = -1

DISK_USE = f"1 - annulus_disk_free_bytes{{{STORE}}} / annulus_disk_total_bytes{{{STORE}}}"
QUOTA_USE = f"annulus_quota_used{{{STORE}}} / (annulus_quota_limit{{{STORE}}} > 0)"
KEYSPACE_USE = f"annulus_keyspace_bytes{{{STORE}}} / annulus_keyspace_quota_bytes{{{STORE}}}"


def rate(metric: str, labels: str, by: str = "") -> str:
    grouping = f" by ({by}) " if by else ""
    return f"sum{grouping}(rate({metric}{{{labels}}}[$__rate_interval]))"


def quantile(share: float, histogram: str, labels: str, by: str = "") -> str:
    return f"histogram_quantile({share}, {rate(f'{histogram}_bucket', labels, f'le, {by}' if by else 'le')})"


def top(query: str) -> str:
    """Limits the series, because a store can have hundreds of members."""
    return f"topk(10, {query})"


def of_store(metric: str, labels: str) -> str:
    """Returns a metric of the operator for each store. Two operator pods briefly report the same store during a failover."""
    return f"max by (namespace, cluster) (annulus_operator_{metric}{{{labels}}})"


def health(labels: str, alert_labels: str) -> str:
    """Returns the state of each store, from 0 (healthy) to 3 (unavailable). A store that is being created or deleted has none."""

    def condition(names: str) -> str:
        return f'annulus_operator_cluster_condition{{{labels}, condition=~"{names}"}}'

    alerts = f'ALERTS{{{alert_labels}, severity!="info"}}'
    worst = f"3 * (1 - {condition('Available')}) or 2 * {condition('QuorumAtRisk')} or {condition('Degraded|DiskPressure')} or {alerts}"
    return f"max by (namespace, cluster) ({worst}) and on (namespace, cluster) {condition('Available')}"


def missing_members(labels: str) -> str:
    return f"{of_store('cluster_members', labels)} - {of_store('cluster_ready_members', labels)}"


def backup_age(labels: str) -> str:
    return f"time() - {of_store('backup_last_success_timestamp_seconds', labels)}"


def certificate_lifetime(labels: str) -> str:
    return f"{of_store('cluster_certificate_expiry_timestamp_seconds', labels)} - time()"


def of_members(aggregation: str, metric: str) -> str:
    return f"{aggregation}(annulus_{metric}{{{STORE}}})"


def or_else(first: str, second: str) -> str:
    """Returns the series of the first query, or those of the second if there are none."""
    return f"({first}) or on () ({second})"


def or_none(query: str, proof: str) -> str:
    """Returns `NONE` instead of no value, if `proof` has one."""
    return or_else(query, f"vector({NONE}) and on () ({proof})")


def or_zero(query: str, label: str, name: str, proof: str) -> str:
    """Returns a series with this name and the value 0 instead of no series, if `proof` has one."""
    return or_else(query, f'label_replace(vector(0), "{label}", "{name}", "", "") and on () ({proof})')


def without_operator(query: str) -> str:
    return f"({query}) unless on () {of_store('cluster_members', STORE)}"


ANY_SCRAPED = of_members("count", "member")
MEMBERS = of_members("max", "store_members")
_SCRAPED, _READY = of_members("count", "ready"), of_members("sum", "ready")
ALL_SCRAPED = f"{_SCRAPED} >= {MEMBERS}"
ALL_READY = f"{_READY} >= {MEMBERS}"
# Unknown while a member runs but is not scraped.
MEMBERS_READY = f"{_READY} and {_SCRAPED} >= {of_members('max', 'store_reachable_members')}"
NO_QUOTAS = f"{ANY_SCRAPED} unless on () annulus_quota_limit{{{STORE}}} > 0"
# Only the leader of a keyspace reports it.
NO_KEYSPACES = ALL_READY


def _any_of(*problems: str) -> str:
    """Returns 1 if one of the queries has a series. Otherwise returns 0, but only if all members are scraped."""
    found = " or ".join(f"({problem})" for problem in problems)
    return f"sgn(count({found})) or 0 * ({ALL_SCRAPED})"


def _positive(metric: str) -> str:
    return f"annulus_{metric}{{{STORE}}} > 0"


_WITHOUT_QUORUM = f"annulus_store_groups_without_quorum{{{STORE}}}"
_AT_RISK = f"min(annulus_store_groups_at_risk{{{STORE}}} + {_WITHOUT_QUORUM})"
_IS_STOPPED = f'annulus_role{{{STORE}, role=~"handing-over|replaced"}} == 1'
# The operator's conditions from the members' metrics: 1 for a problem. They agree with the rules of the group annulus-members.
CONDITIONS = {
    "Available": f"sgn(min({_WITHOUT_QUORUM}) + 1 - {of_members('max', 'serving')} + (count({_IS_STOPPED}) or vector(0)))",
    "QuorumAtRisk": f"sgn({_AT_RISK})",
    "Degraded": _any_of(
        f"annulus_ready{{{STORE}}} == 0", f"{MEMBERS} > {of_members('max', 'store_reachable_members')}", _positive("fault")
    ),
    "DiskPressure": _any_of(f"{DISK_USE} > 0.8"),
    "DataIntact": _any_of(_positive("damaged_replicas"), _positive("partitions_disputed")),
}
CONDITIONS = {name: without_operator(query) for name, query in CONDITIONS.items()}


def store_state() -> str:
    """Returns the state as `health` does. It does not depend on alerts, because the rules may not be loaded."""
    attention = [f"({CONDITIONS[name]}) > 0" for name in ("Degraded", "DiskPressure", "DataIntact")]
    attention += [f"{QUOTA_USE} >= 0.8", f"{KEYSPACE_USE} >= 0.8", f'ALERTS{{{STORE}, {FIRING}, severity!="info"}}']
    states = f"3 * (({CONDITIONS['Available']}) > 0) or 2 * (({CONDITIONS['QuorumAtRisk']}) > 0) or {_any_of(*attention)}"
    return or_else(health(STORE, f"{STORE}, {FIRING}"), without_operator(f"({states}) and {_SCRAPED}"))


def _age(time: str) -> str:
    return f"clamp_min(time() - ({time}), 0)"


def store_backup_age() -> str:
    backup, point = of_members("max", "last_backup_timestamp_seconds"), of_members("max", "last_point_timestamp_seconds")
    newest = f"max({of_store('backup_last_success_timestamp_seconds', STORE)} or ({point} > {backup} or {backup}) > 0)"
    return or_none(_age(newest), backup)


def store_check_age() -> str:
    by_operator, is_pending = of_store("cluster_last_check_timestamp_seconds", STORE), _positive("first_check_pending")
    by_members = f"vector(0) and on () {is_pending} or {of_members('min', 'last_check_timestamp_seconds')}"
    time = or_else(by_operator, by_members)
    return or_none(_age(f"({time}) > 0"), time)


def store_certificate_lifetime() -> str:
    by_members = f"{of_members('min', 'certificate_expiry_timestamp_seconds')} - time()"
    return or_none(f"clamp_min({or_else(certificate_lifetime(STORE), by_members)}, 0)", ALL_SCRAPED)

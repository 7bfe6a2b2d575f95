"""Checks the alerts with promtool, in simulated time: each one is quiet before its fault and during its delay, and then fires."""

import json
import tempfile
import unittest
from dataclasses import dataclass, field, replace
from pathlib import Path

from commands import Json, run
from helm_chart import NAMESPACE, RELEASE, RULES_FILE, Chart, plain_rules
from metrics_page import documented

HEALTHY_MINUTES = 30
FAULT_MINUTES = 70
HOUR = 3600
STORE = {"namespace": "shop", "cluster": "demo"}
SCHEDULE = {**STORE, "schedule": "nightly"}
KEYSPACE = {"namespace": "shop", "keyspace": "config"}
FAULTY = {**STORE, "name": "demo-a"}
QUOTA = {**STORE, "prefix": "orders/", "resource": "bytes"}


@dataclass
class Series:
    """The value before and during the fault. `None` is absent. A counter grows by its value each minute."""

    name: str
    labels: dict[str, str]
    healthy: float | None
    faulty: float | None
    # Minutes after which the series is healthy again.
    fault_minutes: int = FAULT_MINUTES

    def json(self, start_minutes: int) -> Json:
        rest = FAULT_MINUTES - self.fault_minutes
        values = [self.healthy] * HEALTHY_MINUTES + [self.faulty] * self.fault_minutes + [self.healthy] * rest
        if self.name.endswith(("_total", "_bucket")):
            values = [sum(value or 0 for value in values[: index + 1]) for index in range(len(values))]
        labels = ",".join(f'{name}="{value}"' for name, value in self.labels.items())
        samples = ["_"] * start_minutes + ["stale" if value is None else str(value) for value in values]
        return {"series": f"{self.name}{{{labels}}}", "values": " ".join(samples)}


@dataclass
class Case:
    """The alert fires this number of minutes after the start of the fault, with these labels. With `None`, it never fires."""

    alert: str
    minutes: int | None
    series: list[Series]
    labels: dict[str, str] = field(default_factory=lambda: STORE)
    # Time without samples before the healthy ones.
    start_minutes: int = 0

    def json(self) -> Json:
        firing = f'ALERTS{{alertname="{self.alert}", alertstate="firing"}}'
        labels = "{" + ",".join(f'{name}="{value}"' for name, value in self.labels.items()) + "}"
        quiet_until = self.start_minutes + HEALTHY_MINUTES + (FAULT_MINUTES if self.minutes is None else self.minutes) - 1
        checks: list[Json] = [{"expr": f"count_over_time({firing}[1d])", "eval_time": f"{quiet_until}m", "exp_samples": []}]
        if self.minutes is not None:
            query = f"sum without (alertname, alertstate, severity, source) ({firing})"
            checks.append({"expr": query, "eval_time": f"{quiet_until + 1}m", "exp_samples": [{"labels": labels, "value": 1}]})
        series = [it.json(self.start_minutes) for it in self.series]
        return {"name": self.alert, "interval": "1m", "input_series": series, "promql_expr_test": checks}


def operator(name: str, healthy: float | None, faulty: float | None, labels: dict[str, str] = STORE) -> Series:
    return Series(f"annulus_operator_{name}", labels, healthy, faulty)


def condition(name: str, healthy: int, faulty: int) -> Series:
    return operator("cluster_condition", healthy, faulty, {**STORE, "condition": name})


def quota(used: int, limit: int) -> list[Series]:
    """Two members report the quota."""
    values = {"annulus_quota_used": (0, used), "annulus_quota_limit": (limit, limit)}
    return [Series(name, {**QUOTA, "pod": pod}, *pair) for name, pair in values.items() for pod in "ab"]


def rejections(minutes: int) -> list[Series]:
    return [Series("annulus_limit_rejections_total", {**STORE, "limit": "keys"}, 0, 100, minutes)]


def fault(cause: str, other: str = "", minutes: int = FAULT_MINUTES) -> list[Series]:
    """Two members report the fault."""
    return [Series("annulus_fault", {**FAULTY, "cause": cause, "other": other, "pod": pod}, None, 1, minutes) for pod in "ab"]


def standby(point_s: int, delay_s: int) -> list[Series]:
    """The standby gets no point after this one."""
    return [operator("standby_point_timestamp_seconds", point_s, point_s), operator("standby_delay_seconds", delay_s, delay_s)]


def first_copy(failing_minutes: int) -> list[Series]:
    return [operator("standby_following", None, 0), Series("annulus_operator_standby_failing", STORE, 0, 1, failing_minutes)]


def member_up(pod: str, faulty: int) -> Series:
    return Series("up", {**STORE, "job": "annulus", "pod": pod}, 1, faulty)


FAULT_TIME = HEALTHY_MINUTES * 60
DAMAGE = {**STORE, "member": "demo-a", "partition": "7"}
UNREPAIRED = operator("cluster_damage_timestamp_seconds", None, FAULT_TIME, {**DAMAGE, "repaired": "false"})
REPAIRED = operator("cluster_damage_timestamp_seconds", None, FAULT_TIME, {**DAMAGE, "repaired": "true"})
DISPUTE = {**STORE, "partition": "7", "members": "demo-a demo-b"}
LAST_CHECK = operator("cluster_last_check_timestamp_seconds", 0, 0)
OVERDUE = operator("cluster_check_overdue_timestamp_seconds", FAULT_TIME - 1, FAULT_TIME - 1)
GATE = {**STORE, "gate": "NodeDown"}
SLOW_ROUNDS = [
    operator("reconcile_duration_seconds_bucket", 1, faulty, {"le": bound}) for bound, faulty in {"20": 0, "40": 100, "+Inf": 100}.items()
]
OPERATOR_DOWN = Series("up", {"job": RELEASE, "namespace": NAMESPACE}, 1, 0)
DEPLOYMENT = {"deployment": RELEASE, "namespace": NAMESPACE}
OWNER = {"namespace": "shop", "pod": "demo-a", "owner_kind": "StorageCluster", "owner_name": "demo"}
NOT_READY = Series("kube_pod_status_ready", {"namespace": "shop", "pod": "demo-a", "condition": "true"}, 1, 0)
BUDGET = {"namespace": "shop", "poddisruptionbudget": "demo"}
PODS_GONE = [
    Series("kube_pod_owner", OWNER, 1, None),
    Series("kube_poddisruptionbudget_status_current_healthy", BUDGET, 3, 0),
    Series("kube_poddisruptionbudget_status_desired_healthy", BUDGET, 2, 2),
]

CASES = [
    Case("AnnulusNotAvailable", 2, [condition("Available", 1, 0)]),
    Case("AnnulusQuorumAtRisk", 5, [condition("QuorumAtRisk", 0, 1)]),
    Case("AnnulusQuorumAtRisk", None, [condition("QuorumAtRisk", 0, 1), operator("cluster_rolled_total", 0, 1)]),
    Case("AnnulusDiskPressure", 5, [condition("DiskPressure", 0, 1)]),
    Case("AnnulusVolumesCannotGrow", 15, [condition("VolumesCanGrow", 1, 0)]),
    Case("AnnulusDegraded", 15, [condition("Degraded", 0, 1)]),
    Case("AnnulusDamageNotRepaired", 15, [UNREPAIRED], DAMAGE),
    Case("AnnulusDamageNotRepaired", None, [REPAIRED]),
    Case("AnnulusDamageFound", 1, [REPAIRED], {**STORE, "member": "demo-a"}),
    Case("AnnulusPartitionDisputed", 1, [operator("cluster_disputed_partition", None, 1, DISPUTE)], DISPUTE),
    Case("AnnulusCheckOverdue", 60, [LAST_CHECK, OVERDUE]),
    Case("AnnulusCheckOverdue", None, [LAST_CHECK]),
    Case("AnnulusNeedsHelp", 10, [operator("cluster_waits", None, 1, GATE)], GATE),
    Case("AnnulusReconcileFailing", 10, [operator("reconcile_errors_total", 0, 3)]),
    Case("AnnulusReconcileSlow", 15, SLOW_ROUNDS, {}),
    Case("AnnulusSidecarsOutdated", 60, [operator("sidecars_outdated", 0, 2)]),
    Case("AnnulusInjectionFailing", 10, [operator("injections_total", 0, 1, {"outcome": "failed"})], {}),
    Case("AnnulusSidecarsMissing", 10, [operator("sidecars_missing", 0, 1)]),
    Case("AnnulusCertificateExpiring", 10, [operator("cluster_certificate_expiry_timestamp_seconds", 340 * HOUR, 330 * HOUR)]),
    Case("AnnulusSecurityNotReady", 30, [condition("SecurityReady", 1, 0)]),
    Case("AnnulusBackupTooOld", 5, [operator("backup_due_timestamp_seconds", -HOUR, -2 * HOUR, SCHEDULE)], SCHEDULE),
    Case("AnnulusArchivingDown", 10, [operator("backup_archiving", 1, 0, SCHEDULE)], SCHEDULE),
    Case("AnnulusBackupsUnverified", 5, [operator("backup_verified", 1, 0, SCHEDULE)], SCHEDULE),
    Case("AnnulusStandbyBehind", 11, standby(FAULT_TIME, 0)),
    Case("AnnulusStandbyBehind", 41, standby(0, HOUR)),
    Case("AnnulusStandbyBehind", None, standby(0, 4 * HOUR) + first_copy(FAULT_MINUTES)),
    Case("AnnulusStandbyBehind", 20, first_copy(FAULT_MINUTES)),
    # A first copy continues after a failure, but does not end.
    Case("AnnulusStandbyBehind", 65, first_copy(3)),
    Case(
        "AnnulusKeyspaceNearlyFull",
        5,
        [operator("keyspace_bytes", 79, 80, KEYSPACE), operator("keyspace_quota_bytes", 100, 100, KEYSPACE)],
        KEYSPACE,
    ),
    Case("AnnulusKeyspaceNotReady", 30, [operator("keyspace_ready", 1, 0, KEYSPACE)], KEYSPACE),
    Case("AnnulusQuotaNearlyFull", 5, quota(80, 100), QUOTA),
    Case("AnnulusQuotaNearlyFull", None, quota(79, 100)),
    # A quota of 0 forbids writes on purpose.
    Case("AnnulusQuotaNearlyFull", None, quota(1, 0)),
    Case("AnnulusRequestsLimited", 10, rejections(FAULT_MINUTES), {**STORE, "limit": "keys"}),
    Case("AnnulusRequestsLimited", None, rejections(2)),
    Case("AnnulusDiskHung", 1, fault("hung_disk"), FAULTY),
    Case("AnnulusDiskHung", None, fault("slow_disk")),
    Case("AnnulusLinkDown", 5, fault("link_down", "demo-b"), {**FAULTY, "other": "demo-b"}),
    Case("AnnulusLinkDown", None, fault("link_down", "demo-b", minutes=4)),
    Case("AnnulusMemberSlow", 10, fault("starved_cpu"), {**FAULTY, "cause": "starved_cpu"}),
    Case("AnnulusMemberSlow", None, fault("pauses", minutes=5)),
    Case("AnnulusMemberSlow", None, fault("hung_disk") + fault("link_down", "demo-b")),
    Case("AnnulusMembersNotScraped", 15, [member_up("a", 0), member_up("b", 0), condition("Available", 1, 1)]),
    Case("AnnulusMembersNotScraped", None, [member_up("a", 0), member_up("b", 1), condition("Available", 1, 1)]),
    Case("AnnulusMembersNotScraped", None, [member_up("a", 0), member_up("b", 0), condition("Available", 1, 0)]),
    Case("AnnulusOperatorMissing", 10, [OPERATOR_DOWN], {}),
    Case("AnnulusOperatorMissing", None, [OPERATOR_DOWN, Series("kube_deployment_status_replicas_available", DEPLOYMENT, 1, 1)]),
    Case("AnnulusMembersNotReady", 15, [NOT_READY, Series("kube_pod_owner", OWNER, 1, 1)]),
    Case("AnnulusMembersLost", 5, PODS_GONE, {**STORE, **BUDGET}),
    Case("AnnulusMembersLost", None, [*PODS_GONE, condition("Available", 1, 1)]),
]


def member(name: str, healthy: float | None, faulty: float | None, pod: str = "a", **labels: str) -> Series:
    return Series(name if name.startswith("process_") else f"annulus_{name}", {**STORE, "pod": pod, **labels}, healthy, faulty)


def groups(without_quorum: int, at_risk: int, pod: str = "a") -> list[Series]:
    return [member("store_groups_without_quorum", 0, without_quorum, pod), member("store_groups_at_risk", 0, at_risk, pod)]


def reachable(count: int) -> list[Series]:
    return [member("store_members", 3, 3), member("store_reachable_members", 3, count), member("ready", 1, 1)]


def checks(last: int | None, interval: int) -> list[Series]:
    values = {"last_check_timestamp_seconds": last, "first_check_pending": int(last is None), "check_interval_seconds": interval}
    return [member(name, value, value) for name, value in {**values, "process_start_time_seconds": 0}.items()]


def backups(backup: int, point: int, pod: str = "a") -> list[Series]:
    return [member("last_backup_timestamp_seconds", backup, backup, pod), member("last_point_timestamp_seconds", point, point, pod)]


MEMBER = {**STORE, "pod": "a"}
# The cases of backups start after eight days, because a time of 0 means that there is no backup, and must be long ago.
LATER_MINUTES = 8 * 24 * 60
LATER_FAULT = LATER_MINUTES * 60 + FAULT_TIME
OLD_BACKUP = LATER_FAULT - 26 * HOUR - 1

MEMBER_CASES = [
    Case("AnnulusMembersNotScraped", 2, [member_up("a", 0), member_up("b", 0)]),
    Case("AnnulusMembersNotScraped", None, [member_up("a", 0), member_up("b", 1)]),
    Case("AnnulusNotAvailable", 2, groups(5, 0)),
    Case("AnnulusNotAvailable", 2, [*groups(0, 0), member("serving", 1, 0)]),
    Case("AnnulusNotAvailable", 2, [member("role", 0, 1, role="replaced")]),
    # Only one member is cut off.
    Case("AnnulusNotAvailable", None, [*groups(5, 0), *groups(0, 5, "b"), member("serving", 1, 0), member("serving", 1, 1, "b")]),
    Case("AnnulusQuorumAtRisk", 5, groups(5, 0) + groups(0, 5, "b")),
    # A third member reaches both ends of a broken link.
    Case("AnnulusQuorumAtRisk", None, groups(0, 5) + groups(0, 0, "b")),
    Case("AnnulusDiskPressure", 5, [member("disk_free_bytes", 21, 19), member("disk_total_bytes", 100, 100)], MEMBER),
    Case("AnnulusDegraded", 15, reachable(2)),
    Case("AnnulusDegraded", 15, [*reachable(3), member("ready", 1, 0, "b")]),
    Case("AnnulusDegraded", 15, reachable(3) + fault("slow_disk")),
    Case("AnnulusDamageNotRepaired", 15, [member("damaged_replicas", 0, 1)], MEMBER),
    Case("AnnulusDamageFound", 1, [member("replica_damage_timestamp_seconds", None, FAULT_TIME, partition="7", repaired="true")], MEMBER),
    Case("AnnulusDamageFound", 1, [member("volume_quarantine_timestamp_seconds", -25 * HOUR, FAULT_TIME)], MEMBER),
    Case("AnnulusPartitionDisputed", 1, [member("disputed_partition", None, 1, partition="7")], {**STORE, "partition": "7"}),
    Case("AnnulusCheckOverdue", 60, checks(FAULT_TIME - 2 * HOUR - 1, HOUR)),
    Case("AnnulusCheckOverdue", 60, checks(None, FAULT_TIME // 2 - 1)),
    Case("AnnulusCheckOverdue", None, checks(0, HOUR)),
    Case("AnnulusCheckOverdue", None, checks(None, 0)),
    Case("AnnulusCertificateExpiring", 10, [member("certificate_expiry_timestamp_seconds", 340 * HOUR, 330 * HOUR)]),
    Case("AnnulusBackupTooOld", 5, backups(OLD_BACKUP, 0), start_minutes=LATER_MINUTES),
    Case("AnnulusBackupTooOld", None, backups(OLD_BACKUP, LATER_FAULT), start_minutes=LATER_MINUTES),
    Case("AnnulusBackupTooOld", None, backups(OLD_BACKUP, 0) + backups(LATER_FAULT, 0, "b"), start_minutes=LATER_MINUTES),
    Case("AnnulusBackupTooOld", None, backups(0, 0), start_minutes=LATER_MINUTES),
    Case("AnnulusArchivingDown", 12, backups(0, LATER_FAULT) + backups(0, 0, "b"), start_minutes=LATER_MINUTES),
    Case("AnnulusArchivingDown", None, [*backups(0, LATER_FAULT), member("role", 1, 0, role="primary")], start_minutes=LATER_MINUTES),
    Case("AnnulusArchivingDown", None, backups(LATER_FAULT, 0), start_minutes=LATER_MINUTES),
    Case("AnnulusStandbyBehind", 5, [member("standby_lag_seconds", 299, 301)]),
    Case(
        "AnnulusKeyspaceNearlyFull",
        5,
        [member("keyspace_bytes", 79, 80, keyspace="config"), member("keyspace_quota_bytes", 100, 100, keyspace="config")],
        {**STORE, **KEYSPACE},
    ),
]
MEMBER_CASES += [
    replace(case, minutes=None, series=[*case.series, operator("cluster_members", 3, 3)]) for case in MEMBER_CASES if case.minutes
]
# In the rules file, this alert needs an earlier operator.
OPERATOR_CASES = [
    Case("AnnulusOperatorMissing", 10, [OPERATOR_DOWN, operator("is_leader", 1, None, {})], {}),
    Case("AnnulusOperatorMissing", None, []),
]


class Rules(unittest.TestCase):
    chart: Chart
    plain: dict[str, list[Json]]

    @classmethod
    def setUpClass(cls) -> None:
        cls.chart, cls.plain = Chart({"metrics": {"alerts": {"enabled": True}}}), plain_rules()

    def check(self, rules: list[Json], cases: list[Case]) -> None:
        self.assertEqual({case.alert for case in cases if case.minutes is not None}, {rule["alert"] for rule in rules})
        with tempfile.TemporaryDirectory(prefix="annulus-") as name:
            folder = Path(name)
            # promtool evaluates every rule for every case, which is slow.
            for rule in rules:
                (folder / "rule.json").write_text(json.dumps({"groups": [{"name": "annulus", "rules": [rule]}]}))
                run("promtool", "check", "rules", "--lint-fatal", folder / "rule.json")
                tests = [case.json() for case in cases if case.alert == rule["alert"]]
                (folder / "tests.json").write_text(json.dumps({"rule_files": ["rule.json"], "evaluation_interval": "1m", "tests": tests}))
                self.assertIn("SUCCESS", run("promtool", "test", "rules", folder / "tests.json").decode())

    def test_the_cases_have_the_labels_of_the_real_metrics(self) -> None:
        known = documented()
        for series in (it for case in CASES + MEMBER_CASES + OPERATOR_CASES for it in case.series if it.name.startswith("annulus_")):
            of_target = set() if series.name in known["Operator"] else {"namespace", "cluster", "pod"}
            self.assertEqual(series.labels.keys() - of_target, (known["Members"] | known["Operator"])[series.name], series.name)

    def test_every_alert_of_the_chart_fires_after_its_delay(self) -> None:
        self.check(self.chart.alerts, CASES)

    def test_every_alert_of_the_members_fires_after_its_delay_unless_an_operator_reports_the_store(self) -> None:
        self.check(self.plain["annulus-members"], MEMBER_CASES)

    def test_the_rules_file_misses_only_an_operator_that_has_run(self) -> None:
        self.check([rule for rule in self.plain["annulus"] if rule["alert"] == "AnnulusOperatorMissing"], OPERATOR_CASES)

    def test_the_rules_file_has_the_alerts_of_the_chart(self) -> None:
        run("promtool", "check", "rules", "--lint-fatal", RULES_FILE)
        has_run = " and on () last_over_time(annulus_operator_is_leader[7d])"
        self.assertEqual([{**rule, "expr": rule["expr"].removesuffix(has_run)} for rule in self.plain["annulus"]], self.chart.alerts)

    def test_each_value_of_the_chart_changes_only_its_own_alert(self) -> None:
        thresholds = {"certificateExpiryHours": 7001, "backupDelayHours": 7002, "standbyLagSeconds": 7000003}
        chart = Chart({"metrics": {"alerts": {"enabled": True, **thresholds}}, "injection": {"failurePolicy": "Fail"}})
        changed = {rule["alert"]: json.dumps(rule) for rule in chart.alerts if rule not in self.chart.alerts}
        expected = {
            "AnnulusCertificateExpiring": "< 7001 * 3600",
            "AnnulusBackupTooOld": "> 7002 * 3600",
            "AnnulusStandbyBehind": "> 7000003)",
            "AnnulusInjectionFailing": "some new pods are rejected",
        }
        self.assertEqual(changed.keys(), expected.keys())
        for alert, text in expected.items():
            self.assertIn(text, changed[alert])

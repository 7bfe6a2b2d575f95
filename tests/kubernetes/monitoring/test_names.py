"""Compares the names in queries and in the source with docs/metrics.md. test_live.py compares that page with the real programs."""

import re
import unittest

from commands import Json
from helm_chart import Chart, plain_rules
from metrics_page import documented, registered
from promql import selectors, targets, unknown_names

OPERATOR_TARGET = {"job", "namespace", "pod"}
MEMBER_TARGET = {"job", "namespace", "cluster", "pod", "node"}
# Series of Prometheus and kube-state-metrics.
OTHER_SERIES = {
    "up": MEMBER_TARGET,
    "ALERTS": {"alertname", "alertstate", "severity", "namespace", "cluster"},
    "kube_deployment_status_replicas_available": {"namespace", "deployment"},
    "kube_pod_owner": {"namespace", "pod", "owner_kind", "owner_name"},
    "kube_pod_status_ready": {"namespace", "pod", "condition"},
    "kube_poddisruptionbudget_status_current_healthy": {"namespace", "poddisruptionbudget"},
    "kube_poddisruptionbudget_status_desired_healthy": {"namespace", "poddisruptionbudget"},
}


class Names(unittest.TestCase):
    chart: Chart
    rules: list[Json]
    known: dict[str, set[str]]

    @classmethod
    def setUpClass(cls) -> None:
        cls.chart, page = Chart({"metrics": {"alerts": {"enabled": True}, "dashboards": {"enabled": True}}}), documented()
        cls.rules = cls.chart.alerts + [rule for group in plain_rules().values() for rule in group]
        cls.known = {name: labels | MEMBER_TARGET for name, labels in page["Members"].items()} | OTHER_SERIES
        cls.known |= {name: labels | OPERATOR_TARGET for name, labels in page["Operator"].items() if name not in page["Members"]}

    def test_alerts_and_dashboards_use_only_metrics_and_labels_that_exist(self) -> None:
        queries = [target["expr"] for dashboard in self.chart.dashboards for _, target in targets(dashboard)]
        self.assertTrue(queries)
        for query in queries + [rule["expr"] for rule in self.rules]:
            with self.subTest(query):
                self.assertEqual(unknown_names(query, self.known), [])

    def test_misspelt_names_are_found(self) -> None:
        query = 'sum by (pod, rout) (rate(annulus_http_requests_total{state="a,b}"}[5m])) / annulus_lock or (up > bool 1e3)'
        self.assertEqual(unknown_names(query, self.known), ["annulus_lock", "annulus_http_requests_total{state}", "rout"])

    def test_the_texts_of_an_alert_use_only_its_labels(self) -> None:
        for rule in self.rules:
            grouping = re.search(r"by \(([^)]*)\)", rule["expr"])
            labels = set(re.findall(r"\w+", grouping[1] if grouping else "")) | set(re.findall(r'"(cluster)", "\$1"', rule["expr"]))
            self.assertLessEqual(set(re.findall(r"\$labels\.(\w+)", str(rule["annotations"]))), labels, rule["alert"])

    def test_the_dashboard_of_a_store_selects_only_that_store(self) -> None:
        (dashboard,) = (it for it in self.chart.dashboards if it["uid"] == "annulus-store")
        for _, target in targets(dashboard):
            for selector in selectors(target["expr"]):
                self.assertIn('namespace="$namespace", cluster="$cluster"', selector.matchers, selector.metric)

    def test_a_panel_without_data_states_nothing(self) -> None:
        panels = [panel for dashboard in self.chart.dashboards for panel, _ in targets(dashboard)]
        self.assertEqual({panel["fieldConfig"]["defaults"]["noValue"] for panel in panels}, {"Unknown", "None reported"})

    def test_the_page_has_every_metric_of_the_source(self) -> None:
        listed, found = [name for section in documented().values() for name in section], registered()
        self.assertGreater(len(found), 80)
        endings = "(_seconds|_bytes)?(_total|_info|_count)?"
        missing = [f"{file}: {name}" for file, name in found if not any(re.search(f"(^|_){name}{endings}$", it) for it in listed)]
        self.assertEqual(missing, [], "cause a sample in test_live.py, or add the metric to RARE in metrics_page.py")

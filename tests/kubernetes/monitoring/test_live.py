"""Causes faults, and checks the alerts, the dashboards and the list of metrics in Prometheus.

The tests share one cluster, and run in the order of this file. The last ones need the samples of all faults.
"""

import os
import re
import time
import unittest
from contextlib import ExitStack
from urllib.parse import quote

from commands import Json, fetch, run
from helm_chart import RELEASE
from metrics_page import PAGE
from promql import selectors, targets, with_variables
from world import MEMBERS, OPEN, QUOTA_KEYS, QUOTA_PREFIX, SECURE, SIDECAR, SIDECAR_ETCD, STANDBY, STANDBY_LAG_SECONDS, STORE, World, base64

QUIET_SECONDS = 4
PAUSE_SECONDS = 1.5
BETWEEN_PAUSES_SECONDS = 2
VARIABLES = {"namespace": SECURE, "cluster": STORE, "job": RELEASE, "__rate_interval": "10s"}


class Live(unittest.TestCase):
    world: World

    @classmethod
    def setUpClass(cls) -> None:
        cls.world = World(cls.enterClassContext(ExitStack()))

    def fires(self, name: str, /, **labels: str) -> Json:
        """Waits for an alert with these labels, and checks its texts."""

        def find() -> Json | None:
            return next(
                (it for it in self.world.prometheus.alerts() if {"alertname": name, **labels}.items() <= it["labels"].items()), None
            )

        alert = self.world.until(f"{name} fires with {labels}", find)
        for text in alert["annotations"].values():
            # A missing label leaves a gap.
            self.assertNotRegex(text, r"error expanding|<no value>|  |[ /]/|/ |/$| `[. ]")
        self.world.collect_metrics()
        return alert

    def ends(self, name: str, **labels: str) -> None:
        wanted = {"alertname": name, **labels}.items()
        self.world.until(f"{name} ends", lambda: not any(wanted <= it["labels"].items() for it in self.world.prometheus.alerts()))

    def shows(self, title: str, value: float, namespace: str = SECURE) -> None:
        """Waits until a panel at the top of a dashboard has this value."""
        panels = (pair for dashboard in self.world.chart.dashboards for pair in targets(dashboard))
        (query,) = (target["expr"] for panel, target in panels if panel["title"] == title and panel["type"] == "stat")
        query = with_variables(query, {**VARIABLES, "namespace": namespace})
        self.world.until(f"`{title}` is {value}", lambda: [float(it["value"][1]) for it in self.world.prometheus.query(query)] == [value])

    def until_all_members(self, query: str) -> None:
        """Waits until a query returns the members of the secure store, and no others."""
        self.world.until(query, lambda: [it["metric"]["namespace"] for it in self.world.prometheus.query(query)] == [SECURE] * MEMBERS)

    def test_prometheus_scrapes_each_member_once_with_the_labels_of_its_store(self) -> None:
        expected = {
            (namespace, STORE, pod["metadata"]["name"], pod["spec"]["nodeName"], "1")
            for namespace in (SECURE, OPEN)
            for pod in self.world.members(namespace)
        }
        self.assertEqual(len(expected), 2 * MEMBERS)

        def scraped() -> list[tuple[str, ...]]:
            result = self.world.prometheus.query('up{job="annulus"}')
            return sorted((*(it["metric"][name] for name in ("namespace", "cluster", "instance", "node")), it["value"][1]) for it in result)

        self.world.until("all members are scraped", lambda: scraped() == sorted(expected))
        self.assertEqual(len(self.world.prometheus.get("targets")["activeTargets"]), len(expected) + 2)
        self.assertEqual(self.world.get_secure(self.world.members(SECURE)[0], "/metrics", "0" * 64).status, 401)

    def test_healthy_stores_have_no_alerts(self) -> None:
        world = self.world
        world.check_replicas()
        world.until("a backup is complete", lambda: world.prometheus.query("annulus_operator_backup_last_success_timestamp_seconds"))
        world.verify_backups()
        for condition in ("Verified", "Archiving"):
            world.until_condition("StorageBackupSchedule", SECURE, "yearly", condition)
        world.until("the backups are verified", lambda: world.prometheus.query("annulus_operator_backup_verified"))
        since = time.time()
        quiet = f"absent_over_time(ALERTS[{QUIET_SECONDS}s])"
        world.until("no alert fires", lambda: time.time() > since + QUIET_SECONDS and world.prometheus.query(quiet))
        world.collect_metrics()

    def test_the_dashboards_show_healthy_stores(self) -> None:
        for namespace in (SECURE, OPEN):
            for title in ("State", "Members not ready", "Members not scraped", "Failed requests"):
                self.shows(title, 0, namespace)
        for title, value in {"Stores": 2, "Stores that are not healthy": 0, "Active operators": 1}.items():
            self.shows(title, value)

    def test_the_members_know_the_backups_and_the_points_of_a_schedule(self) -> None:
        since = int(time.time())
        for query in ("annulus_last_backup_timestamp_seconds > 0", f"annulus_last_point_timestamp_seconds > {since}"):
            self.until_all_members(query)

    def test_a_standby_that_is_behind_fires_an_alert_until_it_hibernates(self) -> None:
        member = self.world.create_standby()
        self.world.kubelet.down |= {"for-standby-archive"}
        self.fires("AnnulusStandbyBehind", namespace=OPEN, cluster=STANDBY)
        is_behind = f"annulus_standby_lag_seconds > {STANDBY_LAG_SECONDS}"
        self.world.until("the member reports its lag", lambda: self.world.prometheus.query(is_behind))
        self.world.catalog.add("Members", fetch("GET", f"http://{member['status']['podIP']}:7070/metrics"))
        self.world.api.patch("StorageCluster", OPEN, STANDBY, {"spec": {"hibernate": True}})
        self.ends("AnnulusStandbyBehind")

    def test_a_used_up_quota_fires_alerts(self) -> None:
        keys = iter(range(1_000_000))
        self.world.until(
            "the quota rejects a write",
            lambda: any(fetch("PUT", f"{SIDECAR}/v1/kv/{quote(QUOTA_PREFIX)}{next(keys)}", "").status == 403 for _ in range(QUOTA_KEYS)),
        )
        self.fires("AnnulusQuotaNearlyFull", namespace=SECURE, cluster=STORE, prefix=QUOTA_PREFIX, resource="keys")
        self.assertIn("annulus usage", self.fires("AnnulusRequestsLimited", namespace=SECURE, limit="keys")["annotations"]["description"])

    def test_a_client_beyond_its_rate_fires_an_alert(self) -> None:
        token, member = self.world.token("slow"), self.world.members(SECURE)[0]
        self.world.until(
            "a request is rejected", lambda: any(self.world.get_secure(member, "/v1/kv/a", token).status == 429 for _ in range(20))
        )
        alert = self.fires("AnnulusRequestsLimited", namespace=SECURE, cluster=STORE, limit="requests")
        self.assertIn("annulus top", alert["annotations"]["description"])

    def test_mistakes_in_resources_fire_alerts(self) -> None:
        api = self.world.api
        # The operator looks for such pods once a minute, so a later test waits for the alert.
        containers = [{"name": "application", "image": "application"}]
        api.create("Pod", SECURE, "early", {"metadata": {"annotations": {"annulus.dev/inject": STORE}}, "spec": {"containers": containers}})
        api.create("StorageKeyspace", OPEN, "orphan", {"spec": {"cluster": "unknown"}})
        api.create("StorageCluster", OPEN, "unbound", {"spec": {"storage": {"storageClassName": "unknown"}}})
        spec = {"tls": {"certificateLifetime": "1d"}, "security": {"tokens": [{"user": "alice", "secretName": "unknown"}]}}
        api.patch("StorageCluster", OPEN, STORE, {"spec": spec})
        self.fires("AnnulusKeyspaceNotReady", namespace=OPEN, keyspace="orphan")
        self.fires("AnnulusNeedsHelp", namespace=OPEN, cluster="unbound")
        self.fires("AnnulusCertificateExpiring", namespace=OPEN, cluster=STORE)
        self.fires("AnnulusSecurityNotReady", namespace=OPEN, cluster=STORE)

    def test_a_secure_store_that_the_chart_does_not_list_fires_an_alert(self) -> None:
        self.world.api.patch("StorageCluster", OPEN, STORE, {"spec": {"security": {"clients": "Authenticated", "tokens": []}}})
        self.fires("AnnulusMembersNotScraped", namespace=OPEN, cluster=STORE)
        self.shows("Members not scraped", MEMBERS, OPEN)
        self.shows("Members not scraped", 0)

    def test_damaged_backups_and_a_killed_archiver_fire_alerts(self) -> None:
        self.world.kubelet.down |= {"yearly-archive"}
        self.fires("AnnulusArchivingDown", namespace=SECURE, cluster=STORE, schedule="yearly")
        for file in self.world.kubelet.claim("backups").rglob("*"):
            if file.is_file():
                file.write_bytes(file.read_bytes()[:-1])
        self.world.verify_backups()
        self.fires("AnnulusBackupsUnverified", namespace=SECURE, cluster=STORE, schedule="yearly")

    def test_a_full_keyspace_and_a_full_disk_fire_alerts(self) -> None:
        value = {"key": base64("large"), "value": base64("x" * 900_000)}
        self.world.until("the keyspace is nearly full", lambda: fetch("POST", f"{SIDECAR_ETCD}/v3/kv/put", value).is_success)
        disk = self.world.kubelet.claim(self.world.members(SECURE)[0]["metadata"]["name"])
        space = os.statvfs(disk)
        run("mount", "-o", f"remount,nr_blocks={int((space.f_blocks - space.f_bfree) / 0.85)}", disk)
        self.world.api.patch("StorageCluster", SECURE, STORE, {"spec": {"storage": {"size": "10Gi", "autoGrow": {"maxSize": "10Gi"}}}})
        self.fires("AnnulusDiskPressure", namespace=SECURE, cluster=STORE)
        self.fires("AnnulusVolumesCannotGrow", namespace=SECURE, cluster=STORE)
        run("mount", "-o", f"remount,nr_blocks={space.f_blocks}", disk)
        self.fires("AnnulusKeyspaceNearlyFull", namespace=SECURE, keyspace="config")

    def test_a_deleted_log_fires_an_alert(self) -> None:
        member = self.world.members(SECURE)[0]["metadata"]["name"]
        for file in self.world.kubelet.claim(member).glob("lane-0/wal-*"):
            file.unlink()
        self.fires("AnnulusDamageFound", namespace=SECURE, cluster=STORE, member=member)
        self.world.until(
            "the member is repaired",
            lambda: self.world.prometheus.query('annulus_operator_cluster_damage_timestamp_seconds{repaired="true"}'),
        )
        self.shows("Members not ready", 0)
        self.world.collect_metrics()

    def test_killed_members_fire_alerts(self) -> None:
        *others, last = self.world.members(SECURE)
        first, second = (pod["metadata"]["name"] for pod in others)
        self.world.kubelet.down |= {first}
        self.fires("AnnulusQuorumAtRisk", namespace=SECURE, cluster=STORE)
        self.fires("AnnulusDegraded", namespace=SECURE, cluster=STORE)
        self.shows("State", 2)
        self.shows("Members not ready", 1)
        self.world.kubelet.down |= {second}
        self.fires("AnnulusNotAvailable", namespace=SECURE, cluster=STORE)
        self.shows("State", 3)
        self.shows("Unavailable stores", 1)
        token = self.world.token("default")
        self.world.until("a read fails", lambda: self.world.get_secure(last, "/v1/kv/a?timeout=500ms", token).status >= 500)
        self.world.kubelet.down -= {first, second}
        self.ends("AnnulusNotAvailable", namespace=SECURE)

    def test_a_member_that_keeps_pausing_fires_an_alert(self) -> None:
        self.shows("Members not ready", 0)
        pod = self.world.members(SECURE)[0]
        name = pod["metadata"]["name"]

        def pause() -> object:
            self.world.kubelet.pause(pod, PAUSE_SECONDS)
            time.sleep(BETWEEN_PAUSES_SECONDS)
            # The metric has a sample only during a fault.
            self.world.collect_metrics()
            return self.world.prometheus.query(f'annulus_fault{{name="{name}", cause="pauses"}}')

        self.world.until("the members report the pauses", pause)
        self.fires("AnnulusMemberSlow", namespace=SECURE, cluster=STORE, name=name, cause="pauses")

    def test_a_pod_without_its_sidecar_fires_an_alert(self) -> None:
        self.fires("AnnulusSidecarsMissing", namespace=SECURE, cluster=STORE)

    def test_killed_operators_fire_an_alert(self) -> None:
        self.world.kubelet.down |= {RELEASE}
        self.fires("AnnulusOperatorMissing")

    def test_the_menus_of_the_dashboards_list_the_stores_and_the_operator(self) -> None:
        found = {}
        for variable in (
            it for dashboard in self.world.chart.dashboards for it in dashboard["templating"]["list"] if it["type"] == "query"
        ):
            match = re.fullmatch(r"label_values\((.*), (\w+)\)", with_variables(variable["query"], VARIABLES))
            assert match, variable
            found[variable["name"]] = self.world.prometheus.get(f"label/{match[2]}/values", {"match[]": match[1]})
        self.assertEqual(found, {"namespace": [OPEN, SECURE], "cluster": [STORE], "job": [RELEASE]})

    def test_every_query_of_the_dashboards_has_returned_data(self) -> None:
        for dashboard in self.world.chart.dashboards:
            for panel, target in targets(dashboard):
                with self.subTest(dashboard=dashboard["title"], panel=panel["title"], query=target["expr"]):
                    query = with_variables(target["expr"], VARIABLES)
                    result = self.world.prometheus.history(query)
                    self.assertTrue(result)
                    labels = {label for series in result for label in series["metric"]}
                    self.assertLessEqual(set(re.findall(r"\{\{(\w+)\}\}", target["legendFormat"])), labels)
                    if panel["type"] == "table":
                        self.assertLessEqual(labels, panel["transformations"][-1]["options"]["renameByName"].keys())
                    # `or` could hide a selector that matches nothing.
                    for selector in selectors(query):
                        self.assertTrue(self.world.prometheus.get("series", {"match[]": str(selector)}), selector)

    def test_every_alert_was_evaluated_without_an_error(self) -> None:
        (group,) = self.world.prometheus.get("rules")["groups"]
        self.assertEqual(
            {rule["name"]: rule["health"] for rule in group["rules"]}, {rule["alert"]: "ok" for rule in self.world.chart.alerts}
        )

    def test_the_page_of_metrics_is_up_to_date(self) -> None:
        page = self.world.catalog.page()
        if os.environ.get("ANNULUS_REWRITE"):
            PAGE.write_text(page)
        self.maxDiff = None
        self.assertEqual(PAGE.read_text(), page, "run `ANNULUS_REWRITE=1 cargo xtest monitoring`")


def load_tests(*_: object) -> unittest.TestSuite:
    return unittest.TestSuite(Live(name) for name in vars(Live) if name.startswith("test_"))

"""Checks the dashboard of a store and the rules file in a Prometheus that scrapes only members.

The tests share their stores, and run in the order of this file.
"""

import math
import ssl
import time
import unittest
from contextlib import ExitStack

from commands import Json, run
from helm_chart import Chart
from promql import targets, with_variables
from standalone import ARCHIVE_LAG_SECONDS, BARE, NAMESPACE, NOT_SCRAPED, PARTLY_SCRAPED, QUOTA_KEYS, SECURE, Standalone
from world import base64

GOOD_CONDITIONS = dict.fromkeys(("Available", "QuorumAtRisk", "Degraded", "DiskPressure", "DataIntact"), 0.0)


class WithoutOperator(unittest.TestCase):
    world: Standalone
    panels: dict[str, Json]

    @classmethod
    def setUpClass(cls) -> None:
        cls.world = Standalone(cls.enterClassContext(ExitStack()))
        (dashboard,) = (it for it in Chart({"metrics": {"dashboards": {"enabled": True}}}).dashboards if it["uid"] == "annulus-store")
        cls.panels = {f"{panel['title']} ({panel['type']})": panel for panel, _ in targets(dashboard)}

    def panel(self, title: str) -> Json:
        return next(panel for panel in self.panels.values() if panel["title"] == title)

    def series(self, panel: Json, store: str, at: float | None = None) -> dict[str, float]:
        """Returns the values of a panel by their names in its legend."""
        found = {}
        for target in panel["targets"]:
            query = with_variables(target["expr"], {"namespace": NAMESPACE, "cluster": store, "__rate_interval": "10s"})
            for result in self.world.prometheus.query(query, at):
                name = target["legendFormat"].replace("{{", "{").replace("}}", "}").format_map(result["metric"])
                found[name] = float(result["value"][1])
        return {name: value for name, value in found.items() if not math.isnan(value)}

    def stat(self, title: str, store: str, at: float | None = None) -> str | float:
        """Returns the text that Grafana shows, or else the number."""
        defaults, value = self.panel(title)["fieldConfig"]["defaults"], self.series(self.panel(title), store, at).get(title)
        if value is None:
            return str(defaults["noValue"])
        texts = {key: shown["text"] for it in defaults["mappings"] if it["type"] == "value" for key, shown in it["options"].items()}
        return str(texts[f"{value:g}"]) if f"{value:g}" in texts else value

    def shows(self, store: str, expected: dict[str, object]) -> None:
        """Waits until these panels have these values."""

        def shown() -> dict[str, object]:
            return {it: self.stat(it, store) if self.panel(it)["type"] == "stat" else self.series(self.panel(it), store) for it in expected}

        try:
            self.world.until(f"the panels of {store} are right", lambda: shown() == expected)
        except AssertionError:
            self.assertEqual(shown(), expected)

    def shows_age(self, title: str, earliest: float) -> None:
        """Waits until a panel shows the age of an event between `earliest` and now."""

        def is_right() -> bool:
            now = time.time()
            age = self.stat(title, SECURE, now)
            return isinstance(age, float) and 0 <= age <= now - int(earliest) + 0.01

        self.world.until(f"`{title}` is right", is_right)

    def has_alerts(self, store: str, *names: str) -> None:
        """Waits until exactly these alerts fire, and checks their texts."""

        def firing() -> list[Json]:
            # Alerts without a store would be those about the operator.
            return [it for it in self.world.prometheus.alerts() if it["labels"].get("cluster", store) == store]

        # A busy machine can have slow members.
        def important() -> set[str]:
            return {it["labels"]["alertname"].removeprefix("Annulus") for it in firing()} - {"MemberSlow"}

        try:
            self.world.until(f"the alerts of {store} are right", lambda: important() == set(names))
        except AssertionError:
            self.assertEqual(important(), set(names))
        for text in (text for alert in firing() for text in alert["annotations"].values()):
            self.assertNotRegex(text, r"error expanding|<no value>|  |[ /]/|/ |/$| `[. ]")

    def test_a_store_without_tls_backups_and_checks_is_shown_as_such(self) -> None:
        nothing = {"Certificate expires in": "No TLS", "Age of last backup": "None known", "Age of last check": "No check yet"}
        idle = {"Requests": 0, "Failed requests": "No requests", "Latency, p99": "No requests"}
        self.shows(BARE, {"State": "Healthy", "Members": {"all": 1, "ready": 1}, "Fullest quota": "No quotas", **nothing, **idle})
        self.shows(BARE, {"Fullest quotas of prefixes": {"no quotas": 0}, "Fullest keyspaces": {"no keyspaces": 0}})
        self.has_alerts(BARE)

    def test_a_store_that_is_not_scraped_is_unknown(self) -> None:
        self.has_alerts(NOT_SCRAPED, "MembersNotScraped")
        shown = {panel["title"]: values for panel in self.panels.values() if (values := self.series(panel, NOT_SCRAPED))}
        expected = {"Members not scraped": {"Members not scraped": 1}, "Firing alerts": {"Count": 1}, "All members": {"Scraped": 0}}
        self.assertEqual(shown, expected)

    def test_a_member_that_is_not_scraped_is_neither_healthy_nor_down(self) -> None:
        self.shows(PARTLY_SCRAPED, {"Members not scraped": 1, "State": "Unknown", "Members not ready": "Unknown", "Members": {"all": 3}})
        self.has_alerts(PARTLY_SCRAPED)

    def test_a_healthy_store_shows_its_members_and_its_certificate(self) -> None:
        counts = {"Members not ready": 0, "Members not scraped": 0, "Moves left": 0, "Members": {"all": 3, "ready": 3}}
        self.shows(SECURE, {"State": "Healthy", "Conditions": GOOD_CONDITIONS, "Faults": {"no faults": 0}, **counts})
        self.has_alerts(SECURE)
        end = run("openssl", "x509", "-in", self.world.tls / "member.crt", "-noout", "-enddate").decode().strip().removeprefix("notAfter=")
        now = int(time.time())
        self.assertEqual(self.stat("Certificate expires in", SECURE, now), ssl.cert_time_to_seconds(end) - now)

    def test_a_backup_and_a_check_are_shown_with_their_age(self) -> None:
        self.shows(SECURE, {"Age of last backup": "None known", "Age of last check": "No check yet"})
        before = time.time()
        self.world.shell("annulus backup create ./backups; annulus check")
        self.shows_age("Age of last backup", before)
        self.shows_age("Age of last check", before)

    def test_an_archive_counts_as_a_backup_and_its_end_fires_an_alert(self) -> None:
        archiver = self.world.start_archive()
        self.world.until("the archive has a point", lambda: self.world.prometheus.query("annulus_last_point_timestamp_seconds > 0"))
        # Only a point can be newer than this time, because the full backup is complete.
        self.shows_age("Age of last backup", time.time() + 1)
        self.has_alerts(SECURE)
        archiver.kill()
        self.has_alerts(SECURE, "ArchivingDown")
        self.assertGreater(float(self.stat("Age of last backup", SECURE)), ARCHIVE_LAG_SECONDS)
        self.world.start_archive()
        self.has_alerts(SECURE)

    def test_every_panel_has_data(self) -> None:
        def empty() -> set[str]:
            self.assertLess(self.world.request("PUT", "/v1/kv/greeting", "hello"), 300)
            return {panel["title"] for panel in self.panels.values() if not self.series(panel, SECURE)}

        self.world.until("only the list of alerts is empty", lambda: empty() == {"Firing alerts"})
        self.shows(SECURE, {"Failed requests": 0})

    def test_a_prefix_and_a_keyspace_near_their_quota_fire_alerts(self) -> None:
        for number in range(QUOTA_KEYS - 1):
            self.assertEqual(self.world.request("PUT", f"/v1/kv/orders/{number}", ""), 201)
        self.shows(SECURE, {"Fullest quota": 0.9, "Fullest quotas of prefixes": {"keys: orders/": 0.9}, "State": "Needs attention"})
        self.has_alerts(SECURE, "QuotaNearlyFull")
        self.world.shell(
            "annulus delete orders/0; annulus delete orders/1\n"
            "echo 'spec: {subjects: [{user: app}], allow: [{keyspace: config, can: [read, write]}]}' |\n"
            "annulus access apply --name app -f -\n"
            "annulus access token create app --file app.token"
        )
        value = {"key": base64("large"), "value": base64("x" * 900_000)}
        self.world.until("the keyspace is nearly full", lambda: self.world.request("POST", "/v3/kv/put", value, "app.token") == 200)
        self.has_alerts(SECURE, "KeyspaceNearlyFull")
        self.world.shell("annulus keyspaces change config --quota 2MiB")
        self.shows(SECURE, {"State": "Healthy"})

    def test_killed_members_are_shown_and_fire_alerts(self) -> None:
        self.world.kill_member(2)
        # The disk and the data of the missing member are unknown.
        at_risk = {"Available": 0, "QuorumAtRisk": 1, "Degraded": 1}
        self.shows(SECURE, {"State": "Quorum at risk", "Members not ready": 1, "Members not scraped": 1, "Conditions": at_risk})
        self.has_alerts(SECURE, "QuorumAtRisk", "Degraded")
        self.world.kill_member(1)
        self.shows(SECURE, {"State": "Unavailable", "Members not scraped": 2})
        self.has_alerts(SECURE, "NotAvailable", "QuorumAtRisk", "Degraded", "ArchivingDown")

    def test_every_rule_was_evaluated_without_an_error(self) -> None:
        (group,) = self.world.prometheus.get("rules")["groups"]
        self.assertEqual({rule["health"] for rule in group["rules"]}, {"ok"})


def load_tests(*_: object) -> unittest.TestSuite:
    return unittest.TestSuite(WithoutOperator(name) for name in vars(WithoutOperator) if name.startswith("test_"))

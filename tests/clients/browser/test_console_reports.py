"""The console repeats the reports of the store, and names their limits."""

import time

from console_case import ConsoleCase


class Reports(ConsoleCase):
    def test_every_finding_is_shown_once_also_that_of_a_later_release(self) -> None:
        full = {"kind": "keyspace-quota", "severity": "critical", "message": "It is full.", "remedy": "Run `this`.", "names": ["small"]}
        later = {"kind": "of-a-later-release", "severity": "notable", "message": "It is new."}
        health = {"verdict": "critical", "summary": "It is full.", "findings": [full, later], "unchecked": ["A part is not checked."]}
        self.tab.mock({"/v1/health": lambda: health})
        self.open()
        self.tab.see("It is full.", "[data-kind=keyspace-quota][data-severity=critical] .headline")
        self.assertEqual(self.tab.text(".health [data-kind] .message"), "It is full.\nIt is new.")
        self.assertEqual((self.tab.text(".unchecked"), self.tab.text(".controls .badge")), ("A part is not checked.", "Critical"))
        self.tab.see("Run this. See the usage of small.", ".health")

    def test_the_health_is_unknown_without_a_current_report(self) -> None:
        healthy = {"verdict": "healthy", "summary": "All is well.", "findings": [], "unchecked": []}
        responses: list[object] = [healthy]
        self.tab.mock({"/v1/health": lambda: responses[-1]})
        self.open()
        self.tab.see("Healthy", ".controls .badge")
        for status, reason in {503: "503", 404: "older release"}.items():
            responses.append(status)
            self.tab.see(reason, ".health")
            self.assertEqual(self.tab.text(".headline"), "The health of the store is unknown.")
            self.assertEqual(self.tab.text(".controls .badge"), "Health unknown")

    def test_the_last_backup_is_the_last_point_of_an_archive(self) -> None:
        now_ms = time.time_ns() // 1_000_000
        overview = self.store.request("GET", "/v1/overview").json()
        overview |= {"last_backup": {"id": "full", "finished_ms": now_ms - 86_400_000}, "last_point": {"time_ms": now_ms - 7_200_000}}
        self.tab.mock({"/v1/overview": lambda: overview})
        self.open()
        self.tab.see("2 h ago", ".tiles")

    def test_the_charts_start_with_the_past_and_keep_its_gaps(self) -> None:
        end_ms = time.time_ns() // 1_000_000 // 60_000 * 60_000
        rates = {"requests_per_second": 50, "errors_per_second": 0, "limited_per_second": 0}
        busiest = {"client": {"subject": "batch"}, "requests_per_second": 40, "bytes_per_second": 2048}
        periods = [{"start_ms": end_ms - 60_000 * age, **rates, "busiest": busiest} for age in (*range(300, 200, -1), *range(100, 0, -1))]
        timeline = {"members": 1, "missing": [], "step_ms": 60_000, "periods": periods, "events": [], "omitted_events": 0}
        self.tab.mock({"/v1/timeline?since=6h": lambda: timeline})
        self.open("timeline")
        self.tab.click("6 hours")
        self.tab.see("batch", ".busiest")
        self.assertEqual(self.tab.evaluate("document.querySelector('.chart .line').getAttribute('d')").count("M"), 2)
        self.assertEqual([row.endswith("batch 40 2 KiB") for row in self.tab.rows("Busiest clients")], [True, True])

    def test_each_list_that_is_cut_says_so(self) -> None:
        self.store.request("POST", "/v3/kv/put", {"key": "YQ=="})
        cases: dict[str, dict[str, tuple[dict[str, object], str]]] = {
            "keyspace": {
                "/v1/usage?limit=1000": ({"more_keyspaces": 7, "unavailable_partitions": 2}, "omits 7 smaller keyspaces"),
                "/v1/usage?keyspace=default": ({"largest_is_complete": False}, "a larger one can be missing"),
            },
            "locks?keyspace=default": {
                "/v1/keyspaces/default/locks": ({"more": True}, "further locks"),
                "/v1/keyspaces/default/leases": ({"more": True}, "The list has only"),
            },
            "watches": {"/v1/watches": ({"total": 5000}, "of 5,000 watches")},
            "timeline": {"/v1/timeline": ({"omitted_events": 12}, "omits 12 older events")},
            "timeline?again": {"/v1/timeline": ({"lacks_moves": True}, "omits moves and changes of members")},
            "top": {"/v1/top": ({"cut_lists": ["keys"], "keys": [{"name": "a", "requests_per_second": 1}]}, "Only the first 1")},
        }
        for page, lists in cases.items():
            with self.subTest(page):
                bodies = {path: self.store.request("GET", path).json() | fields for path, (fields, _) in lists.items()}
                self.tab.mock({path: body.copy for path, body in bodies.items()})
                self.open(page)
                for _, text in lists.values():
                    self.tab.see(text)

    def test_a_keyspace_is_listed_without_sizes_during_an_upgrade(self) -> None:
        self.store.request("POST", "/v3/kv/put", {"key": "b2xkZXI="})
        self.tab.mock({"/v1/keyspaces/default/keys": lambda: 409})
        self.open("keyspace")
        self.assertNotIn(" B", self.tab.see_row("Keys", "older"))

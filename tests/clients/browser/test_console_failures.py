"""The console while members fail."""

import json
import time

from console_case import ConsoleCase
from shared import Store, until


class Failures(ConsoleCase):
    @classmethod
    def new_store(cls) -> Store:
        return Store(members=3)

    def setUp(self) -> None:
        super().setUp()
        self.store.run_members()
        self.store.reconnect()
        self.origin = f"http://{self.store.endpoints[0]}"

    def test_the_overview_names_killed_members_and_keys_stay_readable(self) -> None:
        self.store.write({"kept": "value"})
        self.open()
        self.tab.see("3 of 3", ".tiles")
        self.store.members[2].kill()
        self.tab.see("node-3 does not respond", ".health")
        self.tab.see_row("Members", "node-3", "No response", first=True)
        self.tab.click("node-3", within="[data-kind=member-down]")
        self.tab.see("Member node-3 No response", "h1")
        self.tab.see("node-3 does not respond", ".health")
        self.open()
        self.store.members[1].kill()
        self.tab.see("8 partitions have no leader", ".headline")
        self.tab.see("Start node-2 and node-3.", ".health")
        self.open("keys", key="kept")
        self.tab.see("value", ".value")
        self.tab.see("can be outdated", ".details")
        self.open()
        self.store.run_members()
        self.tab.see("3 of 3", ".tiles")
        self.tab.see("8 of 8", ".tiles")

    def test_the_overview_names_the_member_and_the_cause_of_a_fault(self) -> None:
        self.open()
        self.tab.see("3 of 3", ".tiles")
        self.tab.see("8 of 8", ".tiles")
        ring = json.loads(self.send("GET", "/v1/ring").body)
        ids = {member["name"]: member["id"] for member in ring["members"]}

        def fault(name: str, cause: str, **fields: object) -> dict[str, object]:
            return {"member": ids[name], "name": name, "cause": cause, "message": f"about {name}", **fields}

        ring["faults"] = [fault("node-1", "link_down", other_member=ids["node-2"]), fault("node-3", "hung_disk", probation_ms=9000)]
        self.tab.mock({"/v1/ring": lambda: ring})
        self.tab.see_row("Members", "node-2", "Link down")
        self.tab.see_row("Members", "node-3", "On probation")
        ring["faults"] = [fault("node-2", "hung_disk"), fault("node-3", "hung_disk")]
        self.tab.see_row("Members", "node-2", "Hung disk", first=True)

    def test_find_the_member_that_was_down_before_the_page_was_opened(self) -> None:
        def has_event(kind: str) -> bool:
            events = self.store.request("GET", "/v1/timeline?member=node-2").json()["events"]
            return any(event["kind"] == kind and event["time_ms"] >= start_ms for event in events)

        start_ms = time.time_ns() // 1_000_000
        self.store.members[1].kill()
        until("the failure is recorded", lambda: has_event("member-down"))
        self.store.run_members()
        until("the return is recorded", lambda: has_event("member-up"))
        # The current state has no trace of it, and the other members have more events, because they were elected.
        self.open()
        self.tab.see("3 of 3", ".tiles")
        self.tab.click("Timeline")
        self.tab.see_row("Events", "Member up", "node-2")
        self.assertIn("node-2", self.tab.see_row("Events", "Member down"))
        self.tab.click("node-2", within="table[aria-label=Events]")
        self.tab.see("Member node-2 Ready", "h1")
        self.tab.see_row("Events", "Start", "node-2")
        self.assertEqual([row for row in self.tab.rows("Events") if "Start" in row and "node-2" not in row], [])
        self.tab.see_row("Replicas", "node-1", "node-3")

    def test_the_page_survives_the_member_that_serves_it(self) -> None:
        self.store.write({"survivor/a": ""})
        self.open("keys", prefix="survivor/")
        self.tab.see_row("Keys", "a")
        self.tab.wait("the health is known", lambda: self.tab.text(".controls .badge"))
        self.store.members[0].kill()
        self.tab.see("The member that serves this page does not respond.", ".connection")
        self.assertEqual(self.tab.text(".controls .badge"), "No connection")
        self.tab.see_row("Keys", "a")
        links = self.tab.evaluate("[...document.querySelectorAll('.connection a')].map((link) => link.href)")
        self.assertEqual(links, [f"http://{address}/ui/#/keys?prefix=survivor/" for address in self.store.endpoints[1:]])
        self.store.write({"survivor/b": ""})
        self.store.run_members()
        self.store.reconnect()
        self.tab.see_row("Keys", "b")
        self.tab.wait("the notice has disappeared", lambda: not self.tab.text(".connection"))

    def save_without_response(self, key: str) -> None:
        self.store.write({key: "old"})
        self.open("keys", key=key)
        self.edit("unanswered")
        self.store.proxies[0].faults.drop_responses_to = frozenset(["unanswered"])
        self.tab.click("Save")
        until("the write is applied", lambda: self.store.get(key) == "unanswered")

    def test_a_write_without_a_response_has_an_unknown_outcome(self) -> None:
        self.save_without_response("unknown")
        self.store.disconnect()
        self.tab.see("The outcome is unknown", "dialog")
        self.store.reconnect()
        self.tab.click("Save")
        self.tab.see("The outcome of the earlier attempt is still unknown.", "dialog")
        self.assertNotIn("Nothing was changed", self.tab.text())

    def test_a_write_that_the_browser_repeats_is_no_conflict(self) -> None:
        self.save_without_response("repeated")
        self.store.proxies[0].faults.drop_responses_to = frozenset()
        self.store.proxies[0].sever()
        # Chromium repeats the request only if it has used the connection before.
        self.tab.wait("the write has a result", lambda: "was saved" in self.tab.text() or "outcome is unknown" in self.tab.text())

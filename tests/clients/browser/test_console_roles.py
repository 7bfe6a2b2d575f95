"""The console at stores that are not a primary."""

import subprocess

from console_case import ConsoleCase
from shared import Store, environment, store_program


class Roles(ConsoleCase):
    def run_at(self, store: Store, *arguments: str) -> None:
        store.command(*arguments, variables={"ANNULUS_ENDPOINT": store.endpoints[0]})

    def test_every_page_names_the_role_through_a_switchover(self) -> None:
        primary = self.enterContext(Store(members=1))
        archive = str(primary.folder / "archive")
        primary.write({"kept": "value"})
        self.run_at(primary, "backup", "create", archive)
        self.open()
        self.tab.see("1 of 1", ".tiles")
        self.assertFalse(self.tab.text(".role"))

        command = [str(store_program()), "standby", "follow", archive, "--endpoint", self.store.endpoints[0]]
        follower = self.enterContext(subprocess.Popen(command, env=environment({}), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.addCleanup(follower.kill)
        self.tab.see("This store is a standby, and rejects writes. It has the data of 20", ".role")
        self.tab.see(f" ago. Its primary is {primary.request('GET', '/v1/ring').json()['cluster']}.", ".role")
        self.open("keys", key="kept")
        self.tab.see("value", ".value")
        self.tab.see("can be outdated", ".details")
        self.tab.see("This store is a standby", ".role")
        self.assertNotIn("Edit", self.tab.text("button"))

        self.run_at(primary, "standby", "hand-over", archive, "--yes")
        self.run_at(self.store, "standby", "promote", archive, "--planned", "--yes")
        self.tab.wait("the notice has disappeared", lambda: not self.tab.text(".role"))
        self.run_at(self.store, "backup", "create", archive)
        self.run_at(self.store, "standby", "hand-over", archive, "--yes")
        self.open()
        self.tab.see("This store hands over to its standby", ".role")
        self.tab.see("only stale reads", "[data-kind=writes-stopped] .message")
        self.run_at(self.store, "standby", "hand-over", archive, "--cancel")
        self.tab.wait("the notice has disappeared", lambda: not self.tab.text(".role"))

    def test_each_other_role_has_its_notice(self) -> None:
        overview = self.store.request("GET", "/v1/overview").json()
        self.tab.mock({"/v1/overview": lambda: overview})
        self.open()
        notices = {"standby": "until its first copy is complete", "handed-over": "has handed over", "replaced": "was replaced"}
        for name, text in notices.items():
            overview["members"][0]["report"]["role"] = {"name": name}
            self.tab.see(text, ".role")

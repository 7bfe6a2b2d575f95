"""The console in a store with access rules: signing in, and the parts that each token gets."""

import json

from protected_case import KEYSPACE, ProtectedCase, encoded


class Access(ProtectedCase):
    def buttons(self) -> set[str]:
        return set(self.tab.text("main button").split("\n")) & {"New key", "Create", "Edit", "Delete", "End", "Revoke"}

    def test_the_form_asks_for_a_token_that_stays_in_the_tab(self) -> None:
        self.open("locks")
        self.tab.fill("Token", "wrong")
        self.tab.press("Enter")
        self.tab.see("The token is invalid or has expired.")
        self.tab.fill("Token", self.tokens["oncall"])
        self.tab.press("Enter")
        self.tab.see("Open transactions")
        self.tab.open(f"{self.origin}/ui/?again")
        self.tab.see("oncall", ".controls")
        self.tab.see(" d left", ".tiles")
        self.assertEqual(self.tab.evaluate("[localStorage.length, document.cookie]"), [0, ""])
        self.tab.click("Sign out")
        self.tab.see("Sign in", "h1")
        self.assertEqual(self.tab.evaluate("sessionStorage.length"), 0)

    def test_a_token_in_the_address_is_removed_and_never_sent_in_a_url(self) -> None:
        self.sign_in("oncall")
        self.tab.see("8 of 8", ".tiles")
        history = [entry["url"] for entry in self.tab.call("Page.getNavigationHistory")["entries"]]
        self.assertEqual([url for url in history + self.tab.requests if self.tokens["oncall"] in url], [])

    def test_a_limited_token_gets_only_its_parts(self) -> None:
        for key in ("orders/1", "billing/1"):
            self.put(key, b"content", headers=self.as_user("checkout"))
        self.sign_in("reader")
        self.tab.see("metrics", ".health .unchecked")
        self.assertNotEqual(self.tab.text(".controls .badge"), "Healthy")
        self.tab.see("need the right metrics")
        self.tab.click("Locks")
        self.tab.see("Locks need the right inspect")
        self.tab.click("Keyspace")
        self.tab.see("This token has no keyspace.")
        self.tab.click("Top")
        self.tab.see("Busiest keys")
        self.assertNotIn("billing", self.tab.text())
        self.tab.click("Keys")
        self.tab.see_row("Keys", "orders/")
        self.assertNotIn("billing", self.tab.text())
        self.assertEqual(self.tab.text(".notice"), "")
        self.open("keys", prefix="orders/", key="orders/1")
        self.tab.see("content", ".value")
        self.assertEqual(self.buttons(), set())

    def test_the_token_of_a_keyspace_shows_that_keyspace_and_who_changed_it(self) -> None:
        self.sign_in("patroni")
        self.open("keyspace", prefix="/service/", key="/service/leader")
        self.tab.see("Keyspace patroni", "h1")
        self.tab.click("Create")
        self.tab.fill("Value", "pg-1")
        self.tab.click("Review")
        self.save()
        self.tab.see_row("History", "pg-1")
        self.tab.see_row("Audit log", "patroni")

    def test_only_the_allowed_changes_have_buttons(self) -> None:
        for key in ("orders/final", "orders/drafts/1"):
            self.put(key, key.encode(), headers=self.as_user("checkout"))
        self.sign_in("editor")
        for key, buttons in {"orders/drafts/1": {"New key", "Edit", "Delete"}, "orders/final": {"New key"}}.items():
            self.open("keys", prefix="orders/", key=key)
            self.tab.see(key, ".value")
            self.assertEqual(self.buttons(), buttons)
        self.tab.click("New key")
        self.assertEqual(self.tab.evaluate("document.activeElement.value"), "orders/drafts/")
        self.tab.fill("Key", "orders/forbidden")
        self.tab.click("Review")
        self.tab.click("Save")
        self.tab.see("Nothing was changed.", "dialog .notice.bad")

    def test_the_values_of_other_keyspaces_need_their_own_right(self) -> None:
        self.administer("keyspaces", "create", "empty")
        self.call("patroni", "/v3/lease/grant", {"ID": 0xABC, "TTL": 600})
        self.etcd_put("patroni", "/secret/password", "hunter2" * 100, lease=0xABC)
        self.sign_in("oncall")
        self.open("keyspace", keyspace="empty")
        self.tab.see("There are no keys yet.")
        self.tab.select("Keyspace", KEYSPACE)
        self.tab.click("/", within="table[aria-label=Keys]")
        self.tab.click("secret/")
        self.tab.see_row("Keys", "password 700 B")
        self.tab.click("password")
        self.tab.see('{keyspace: "*", can: [read]}', ".denied")
        self.tab.see("700 B", ".facts")
        self.assertNotIn("hunter2", self.tab.text())
        self.assertEqual(self.buttons(), set())

        self.sign_in("auditor")
        self.open("keyspace", keyspace=KEYSPACE, key="/secret/password")
        self.tab.see("hunter2", ".value")
        self.assertEqual(self.buttons(), set())
        self.tab.click("abc")
        self.tab.see_row("Leases", "patroni-app/1.0", "/secret/password")
        self.assertEqual(self.buttons(), set())

    def test_a_full_keyspace_is_reported_beside_a_larger_one(self) -> None:
        for key in ("large/1", "large/2"):
            self.etcd_put("patroni", key, bytes(600_000))
        self.administer("keyspaces", "create", "small", "--quota", "1MiB")
        body = json.dumps({"key": encoded("filler"), "value": encoded(bytes(1_040_000))}).encode()
        self.assertEqual(self.send("POST", "/v3/kv/put", body, {**self.as_user("repairer"), "Annulus-Keyspace": "small"}).status, 200)
        self.sign_in("repairer")
        self.open("keyspace", keyspace="small")
        self.tab.click("New key")
        self.tab.type("last")
        self.tab.fill("Value", "fits")
        self.tab.click("Review")
        self.save()
        self.sign_in("oncall")
        self.tab.see("small", "[data-kind=keyspace-quota][data-severity=critical] .message")
        self.assertEqual(self.tab.text(".controls .badge"), "Critical")
        self.tab.click("small", within=".health")
        self.tab.see_row("Quota of each keyspace", "small Shown", "of 1 MiB", first=True)
        self.tab.see_row("Keys", "last 4 B")
        self.tab.see_row("Quota of each keyspace", KEYSPACE)

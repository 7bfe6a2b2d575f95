"""The console in a store with access rules: signing in, limited tokens, and the questions of the person on call."""

import json
import ssl
from pathlib import Path
from typing import ClassVar

from console_case import ConsoleCase, key_path, repeated
from programs import new_folder
from shared import Store, in_background, until

EVERYTHING = [{"keys": "", "can": ["read", "write"]}, {"locks": "", "can": ["hold", "inspect"]}]
RULES = {
    # These are the rights of `kubectl annulus console`.
    "oncall": [{"locks": "", "can": ["inspect"]}, {"can": ["admin"]}],
    "checkout": EVERYTHING,
    "cleanup": EVERYTHING,
    "reader": [{"keys": "orders/", "can": ["read"]}],
    "patroni": [{"keyspace": "patroni", "can": ["read", "write"]}],
}


class Incidents(ConsoleCase):
    files: ClassVar[Path]
    tokens: ClassVar[dict[str, str]] = {}

    @classmethod
    def new_store(cls) -> Store:
        cls.files = cls.enterClassContext(new_folder())
        names = {"ANNULUS_TLS_CERT": "member.crt", "ANNULUS_TLS_KEY": "member.key", "ANNULUS_TLS_CA": "ca.crt"}
        store = Store(members=3, settings={variable: str(cls.files / name) for variable, name in names.items()})
        store.command("certs", "--dir", str(cls.files), variables={})
        return store

    @classmethod
    def administer(cls, *arguments: str) -> None:
        names = {"ANNULUS_CERT": "admin.crt", "ANNULUS_CERT_KEY": "admin.key", "ANNULUS_CA": "ca.crt"}
        variables = {variable: str(cls.files / name) for variable, name in names.items()}
        cls.store.command(*arguments, variables={**variables, "ANNULUS_ENDPOINT": f"https://{cls.store.members[0].client_port.address}"})

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.tls = ssl.create_default_context(cafile=cls.files / "ca.crt")
        cls.administer("security", "set", "--tls-members", "Required")
        cls.administer("keyspaces", "create", "patroni")
        for user, allow in RULES.items():
            (cls.files / "rule.json").write_text(json.dumps({"spec": {"subjects": [{"user": user}], "allow": allow}}))
            cls.administer("access", "apply", "--name", user, "-f", str(cls.files / "rule.json"))
            cls.administer("access", "token", "create", user, "--file", str(cls.files / user))
            cls.tokens[user] = (cls.files / user).read_text().strip()
        cls.administer("access", "audit", "config/")
        cls.administer("access", "audit", "/service/", "--keyspace", "patroni")
        cls.administer("access", "quota", "uploads/", "--bytes", "1GiB")
        cls.administer("security", "set", "--clients", "Authenticated", "--tls-clients", "Required")

    def as_user(self, user: str) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.tokens[user]}", "User-Agent": f"{user}-app/1.0"}

    def sign_in(self, user: str) -> None:
        self.tab.open(f"{self.origin}/ui/#token={self.tokens[user]}")
        self.tab.see("Sign out")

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
        self.tab.see("The store is available", ".health")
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
        self.edit("changed")
        self.tab.click("Save")
        self.tab.see("Nothing was changed.", "dialog .notice.bad")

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

    def test_find_the_client_that_floods_a_key(self) -> None:
        self.sign_in("oncall")
        with repeated(lambda: self.send("GET", key_path("prices/today"), headers=self.as_user("checkout"))):
            self.tab.click("Top")
            self.tab.see_row("Busiest keys", "prices/today", "checkout", "127.0.0.1", "checkout-app/1.0", first=True)
        self.tab.click("prices/today")
        self.tab.see("prices/today", ".subject")

    def test_find_the_prefix_that_fills_the_disk(self) -> None:
        for number in range(8):
            self.put(f"uploads/tmp/{number}", bytes(256 << 10), headers=self.as_user("checkout"))
            self.put(f"uploads/avatars/{number}", b"small", headers=self.as_user("checkout"))
        self.sign_in("oncall")
        self.tab.click("Keys")
        self.tab.see_row("Usage", "uploads/", "MiB", first=True)
        self.tab.see_row("Quota of each prefix", "uploads/", "of 1 GiB")
        self.tab.click("uploads/", within="table[aria-label=Usage]")
        self.tab.see_row("Usage", "uploads/tmp/", "2 MiB", first=True)

    def test_find_the_holder_of_a_stuck_lock(self) -> None:
        def acquire(name: str, owner: str, wait_ms: int = 0) -> bytes:
            body = {"owner": owner, "description": f"pod {owner}", "ttl_ms": 600_000, "wait_ms": wait_ms}
            return self.send("POST", f"/v1/locks/{name}", json.dumps(body).encode(), self.as_user("checkout")).body

        acquire("another", "worker-1")
        token = json.loads(acquire("report", "worker-7"))["token"]
        waiter = in_background(lambda: acquire("report", "worker-8", wait_ms=120_000))
        self.sign_in("oncall")
        self.tab.click("Locks")
        self.tab.see_row("Locks", "report worker-7 pod worker-7", "9 min", "1 waiting", first=True)
        self.tab.click("report")
        self.tab.see_row("Queue", "worker-8")
        self.send("DELETE", f"/v1/locks/report?token={token}", headers=self.as_user("checkout"))
        until("the next client has the lock", waiter.done)
        self.tab.see_row("Holders", "worker-8")

    def test_find_the_subject_that_deleted_a_key(self) -> None:
        self.put("config/database", b"primary", headers=self.as_user("checkout"))
        self.assertEqual(self.send("DELETE", key_path("config/database"), headers=self.as_user("cleanup")).status, 204)
        self.sign_in("oncall")
        self.tab.click("Keys")
        self.tab.fill("Prefix or key", "config/database")
        self.tab.click("Open key")
        self.tab.see_row("Audit log", "Deleted cleanup", first=True)
        self.tab.see_row("Audit log", "Put checkout")
        self.tab.see("This token may not read this key.")
        self.tab.click("Use another token")
        self.tab.fill("Token", self.tokens["checkout"])
        self.tab.press("Enter")
        self.tab.see("This key does not exist")
        self.tab.see_row("Audit log", "Deleted", first=True)

"""Tokens, client certificates and access rules, with a store that requires TLS."""

import shutil
import ssl
import subprocess
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Any, ClassVar

from drivers import WITHOUT_RUST, Driver
from fake_members import LOST, Answer, Reply, Request, Script, event, stream
from handles import Client
from local_store import Store, environment, store_program
from scenario import Scenarios, User, scenario
from waiting import PATIENCE_SECONDS, throughout

LEASE_SECONDS = 5
RULES = "spec: {subjects: [{user: NAME}], allow: [{keys: NAME/, can: [read, write]}, {locks: NAME-, can: [hold]}]}"


class Credentials(Scenarios):
    """The users alice and bob have rights for their own prefixes. The folder `foreign` has the certificates of another CA."""

    clients = WITHOUT_RUST
    files: ClassVar[Path]

    @classmethod
    def file(cls, name: str) -> str:
        return str(cls.files / name)

    @classmethod
    def new_store(cls) -> Store:
        cls.files = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="annulus-certificates-")))
        for folder in (".", "foreign"):
            command = [str(store_program()), "certs", "--dir", cls.file(folder), "--user", "alice", "--user", "bob"]
            subprocess.run(command, env=environment({}), check=True, capture_output=True, timeout=PATIENCE_SECONDS)
        names = {"ANNULUS_TLS_CERT": "member.crt", "ANNULUS_TLS_KEY": "member.key", "ANNULUS_TLS_CA": "ca.crt"}
        return Store(members=1, settings={variable: cls.file(name) for variable, name in names.items()})

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.administer("security", "set", "--tls-members", "Required")
        cls.administer("security", "set", "--clients", "Authenticated", "--tls-clients", "Required")
        for name in ("alice", "bob"):
            (cls.files / "rules.yaml").write_text(RULES.replace("NAME", name))
            cls.administer("access", "apply", "--name", name, "-f", cls.file("rules.yaml"))
        cls.administer("access", "token", "create", "alice", "--file", cls.file("alice.token"))

    @classmethod
    def administer(cls, *arguments: str) -> None:
        names = {"ANNULUS_CERT": "admin.crt", "ANNULUS_CERT_KEY": "admin.key", "ANNULUS_CA": "ca.crt"}
        variables = {variable: cls.file(name) for variable, name in names.items()}
        cls.store.command(*arguments, variables={**variables, "ANNULUS_ENDPOINT": f"https://{cls.store.endpoints[0]}"})

    def setUp(self) -> None:
        """These scenarios cause no faults, and the store rejects the plain requests that would end them."""

    def certificate(self, name: str) -> dict[str, Any]:
        return {"ca": self.file("ca.crt"), "cert": self.file(f"{name}.crt"), "cert_key": self.file(f"{name}.key")}

    def certified(self, user: User, name: str) -> Client:
        return user.connect(**self.certificate(name))

    def replace(self, user: User, name: str, source: str) -> str:
        """Replaces a file of this user atomically, and returns its path."""
        return str(Path(shutil.copy(self.file(source), self.file(f"{user.prefix}next"))).replace(self.file(user.prefix + name)))

    def foreign_server(self, *answers: Answer) -> Script:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.file("foreign/member.crt"), self.file("foreign/member.key"))
        return Script(self.cleanup, answers, tls=context)

    @scenario
    def test_the_environment_configures_a_client_without_arguments(self, user: User) -> None:
        settings = {"ANNULUS_CA": self.file("ca.crt"), "ANNULUS_TOKEN_FILE": self.file("alice.token")}
        with closing(Driver(user.client, f"https://{self.store.endpoints[0]}", settings)) as driver:
            self.assertEqual(Client(driver, []).call("increment", key=f"alice/{user.prefix}", by=1), 1)
            Client(driver, [], **self.certificate("user-bob")).start("get", key="alice/a").fails_with("denied", cause="bob")

    @scenario
    def test_denials_name_their_cause(self, user: User) -> None:
        clients = {
            "tls-required": user.connect(),
            "unauthenticated": user.connect(ca=self.file("ca.crt")),
            "forbidden": self.certified(user, "user-bob"),
            "rejected the client certificate": self.certified(user, "foreign/user-alice"),
            "TLS handshake failed": user.connect(token_file=self.file("alice.token")),
        }
        for cause, client in clients.items():
            client.start("put", key="alice/a", value="x").fails_with("denied", cause=cause)
            client.start("touch", key="alice/a", ttl_ms=1000).fails_with("denied", cause=cause)
            client.lock("alice-a").acquisition.fails_with("denied", cause=cause)
            client.start("watch", watch="denied", prefix="alice/").fails_with("denied", cause=cause)

    @scenario
    def test_a_user_holds_locks_and_watches_only_the_allowed_keys(self, user: User) -> None:
        alice, key, value = self.certified(user, "user-alice"), f"alice/{user.prefix}", "x" * 500_000
        lock, watch = alice.lock(f"alice-{user.prefix}", ttl_ms=LEASE_SECONDS * 1000), alice.watch(key)
        lock.token()
        lock.call("put", key=key, value=value)
        self.assertTrue(alice.call("get", key=key)["value"] == value)
        watch.expect_put(key, value)
        alice.lock(f"alice-{user.prefix}", wait_ms=100).acquisition.fails_with("lock-held")
        throughout("the client renews its lock", lambda: lock.call("held"), LEASE_SECONDS)
        lock.call("release")
        alice.start("watch", watch="denied", prefix="bob/").fails_with("denied", cause="forbidden")
        self.certified(user, "user-bob").call("put", key="bob/secret", value="x")
        everything = alice.watch("", current=True)
        while everything.next_event()["kind"] != "progress":
            pass
        self.assertEqual({name.split("/")[0] for name in everything.copy}, {"alice"})

    @scenario
    def test_a_changed_token_is_used_and_an_empty_or_missing_one_is_ignored(self, user: User) -> None:
        token = self.files / f"{user.prefix}token"
        token.write_text("wrong\n")
        client = user.connect(ca=self.file("ca.crt"), token_file=str(token))
        client.start("get", key="alice/a").fails_with("denied", cause="unauthenticated")
        for change in (lambda: self.replace(user, "token", "alice.token"), lambda: token.write_text(""), token.unlink):
            change()
            client.call("get", key="alice/a")

    @scenario
    def test_a_changed_certificate_is_used_once_its_key_matches(self, user: User) -> None:
        for suffix in ("crt", "key"):
            self.replace(user, f"own.{suffix}", f"user-alice.{suffix}")
        client = self.certified(user, f"{user.prefix}own")
        self.replace(user, "own.crt", "user-bob.crt")
        client.call("get", key="alice/a")
        self.replace(user, "own.key", "user-bob.key")
        client.start("get", key="alice/a").fails_with("denied", cause="forbidden")

    @scenario
    def test_an_endpoint_with_a_foreign_certificate_is_skipped(self, user: User) -> None:
        foreign = self.foreign_server(LOST)
        # A client can choose its first endpoint by chance.
        for _ in range(12):
            client = user.connect(*foreign.endpoints, *self.store.endpoints, ca=self.file("ca.crt"), token_file=self.file("alice.token"))
            client.call("put", key=f"alice/{user.prefix}", value="x")
        self.assertEqual(foreign.requests, [])

    @scenario
    def test_a_watch_reconnects_with_the_current_token_and_ca(self, user: User) -> None:
        token = self.files / f"{user.prefix}token"
        token.write_text("first")
        foreign = self.foreign_server(stream(event("progress", "1"), b""), stream(event("progress", "2"), b""))
        watch = user.connect(*foreign.endpoints, ca=self.replace(user, "ca", "foreign/ca.crt"), token_file=str(token)).watch("")
        token.write_text("the-second")
        self.assertEqual([watch.next_event()["id"] for _ in range(2)], ["1", "2"])
        self.assertEqual(foreign.headers("authorization"), ["Bearer first", "Bearer the-second"])
        self.replace(user, "ca", "ca.crt")
        watch.start("next").fails_with("denied", cause="TLS handshake failed")

    @scenario
    def test_the_outcome_stays_unknown_after_a_certificate_error(self, user: User) -> None:
        def lose_trust(_: Request) -> Reply:
            self.replace(user, "ca", "ca.crt")
            return LOST

        client = user.connect(*self.foreign_server(lose_trust).endpoints, ca=self.replace(user, "ca", "foreign/ca.crt"))
        client.start("put", key="a", value="x").fails_with("outcome-unknown", cause="TLS handshake failed")

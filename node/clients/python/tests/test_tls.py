"""TLS, tokens, client certificates and access rules, with a store of `annulus dev --tls`."""

import contextlib
import os
import shutil
import ssl
import subprocess
import unittest
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest import mock

from annulus import AccessDenied, Client, LockHeld, OutcomeUnknown

from .both import User, both
from .fake import LOST, Fake, Reply, event, events
from .processes import BINARY, TEST_TIMEOUT, Store, needs_binary
from .test_watches import ids, take

RULE = "spec: {subjects: [{user: alice}], allow: [{keys: alice/, can: [read, write]}, {locks: alice-, can: [hold]}]}"


def annulus(*arguments: str | Path, stdin: str = "") -> None:
    subprocess.run([BINARY, *arguments], input=stdin, text=True, capture_output=True, check=True, timeout=TEST_TIMEOUT)


@needs_binary
class Tls(unittest.TestCase):
    store: Store
    files: Path

    @classmethod
    def setUpClass(cls) -> None:
        stack = contextlib.ExitStack()
        cls.addClassCleanup(stack.close)
        cls.store = stack.enter_context(Store(tls=True))
        cls.files = Path(cls.store.ca).parent
        annulus("certs", "--dir", cls.files, "--user", "alice", "--user", "bob")
        annulus("certs", "--dir", cls.files / "foreign", "--user", "alice")
        admin = ["--endpoint", cls.store.endpoints[0], "--ca", cls.store.ca, "--token-file", cls.store.token_file]
        annulus("access", "apply", "--file", "-", "--name", "alice", *admin, stdin=RULE)

    def client(self, *endpoints: str, **options: Any) -> Client:
        options.setdefault("ca", self.store.ca)
        client = Client(*(endpoints or self.store.endpoints), **options)
        self.addCleanup(client.close)
        return client

    def certified(self, name: str) -> Client:
        return self.client(cert=self.files / f"{name}.crt", cert_key=self.files / f"{name}.key")

    def replace(self, name: str, source: str) -> Path:
        shutil.copy(self.files / source, self.files / "next")
        return (self.files / "next").replace(self.files / name)

    def foreign_server(self, *replies: Reply) -> Fake:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.files / "foreign/member.crt", self.files / "foreign/member.key")
        return Fake(*(replies or [LOST]), tls=context)

    def test_the_environment_configures_the_client(self) -> None:
        url = f"https://{self.store.endpoints[0]}"
        variables = {"ANNULUS_ENDPOINT": url, "ANNULUS_CA": self.store.ca, "ANNULUS_TOKEN_FILE": self.store.token_file}
        with mock.patch.dict(os.environ, variables), Client() as client:
            self.assertEqual(client.increment("environment"), 1)
            self.assertRaisesRegex(AccessDenied, "bob", self.certified("user-bob").get, "a")

    def test_denials_name_their_cause(self) -> None:
        for client, expected in [
            (self.client(ca=""), "tls-required"),
            (self.client(), "unauthenticated"),
            (self.certified("user-bob"), "forbidden"),
            (self.certified("foreign/user-alice"), "rejected the client certificate"),
            (self.client(ca="", token_file=self.store.token_file), "TLS handshake failed"),
        ]:
            with self.subTest(expected):
                with self.assertRaises(AccessDenied) as caught:
                    client.put("alice/a", "1")
                self.assertIn(expected, f"{caught.exception.problem} {caught.exception}")
                self.assertRaises(AccessDenied, client.touch, "alice/a", ttl=1)
                self.assertRaises(AccessDenied, client.lock("alice-a", wait=TEST_TIMEOUT).acquire)

    @both
    async def test_both_clients_use_tokens_and_certificates(self, user: User) -> None:
        def connect(name: str) -> Any:
            files = {"cert": self.files / f"{name}.crt", "cert_key": self.files / f"{name}.key"}
            return user.connect(*self.store.endpoints, ca=self.store.ca, timeout=TEST_TIMEOUT, **files)

        admin = user.connect(*self.store.endpoints, ca=self.store.ca, token_file=self.store.token_file, timeout=TEST_TIMEOUT)
        await user.call(admin.put, "alice/large", "x" * 500_000)
        self.assertEqual(len((await user.call(connect("user-alice").get, "alice/large")).value), 500_000)
        with self.assertRaisesRegex(AccessDenied, "rejected the client certificate"):
            await user.call(connect("foreign/user-alice").put, "alice/a", "1")

    def test_locks_need_only_the_right_hold(self) -> None:
        alice = self.certified("user-alice")
        with alice.lock("alice-a") as lock:
            lock.put("alice/a", "1")
            with self.assertRaises(LockHeld) as caught:
                alice.lock("alice-a", wait=0.1).acquire()
            self.assertIsNone(caught.exception.holder)

    def test_a_changed_token_is_used_and_a_missing_one_is_ignored(self) -> None:
        token = self.files / "token"
        token.write_text("wrong\n")
        client = self.client(token_file=token)
        self.assertRaises(AccessDenied, client.get, "a")
        self.replace("token", self.store.token_file)
        client.get("a")
        token.unlink()
        client.get("a")

    def test_a_changed_certificate_is_used_once_its_key_matches(self) -> None:
        client = self.client(cert=self.replace("own.crt", "user-alice.crt"), cert_key=self.replace("own.key", "user-alice.key"))
        self.replace("own.crt", "user-bob.crt")
        client.get("alice/a")
        self.replace("own.key", "user-bob.key")
        self.assertRaises(AccessDenied, client.get, "alice/a")

    def test_an_endpoint_with_a_foreign_certificate_is_skipped(self) -> None:
        with self.foreign_server() as fake, mock.patch("random.randrange", return_value=0):
            self.client(fake.endpoint, *self.store.endpoints, token_file=self.store.token_file).put("a", "1")
            self.assertEqual(fake.count(), 0)

    def test_a_watch_needs_the_right_to_read(self) -> None:
        alice = self.certified("user-alice")
        self.assertRaises(AccessDenied, alice.watch, "bob/")
        self.assertRaises(AccessDenied, alice.watch, lock="alice-a")
        self.assertRaises(AccessDenied, self.client().watch)
        with alice.watch("alice/") as watch, ThreadPoolExecutor() as pool:
            self.assertEqual(len(take(watch, 1)), 1)
            reader = pool.submit(take, watch, 1000)
            self.assertFalse(futures.wait([reader], 0.1).done)
            watch.close()
            reader.result(1)

    def test_a_watch_reconnects_with_the_current_token_and_ca(self) -> None:
        token = self.files / "watch-token"
        token.write_text("first")
        with self.foreign_server(events(event("progress", "1"))) as fake:
            watch = self.client(fake.endpoint, ca=self.replace("watch-ca", "foreign/ca.crt"), token_file=token).watch()
            token.write_text("the-second")
            self.assertEqual(ids(watch, 2), ["1", "1"])
            self.assertEqual([fake.next().headers["authorization"] for _ in range(2)], ["Bearer first", "Bearer the-second"])
            self.replace("watch-ca", "ca.crt")
            self.assertRaisesRegex(AccessDenied, "TLS handshake failed", take, watch, 1)

    def test_an_unknown_outcome_stays_unknown_after_a_certificate_error(self) -> None:
        with self.foreign_server() as fake, ThreadPoolExecutor() as pool:
            put = pool.submit(self.client(fake.endpoint, ca=self.replace("bundle", "foreign/ca.crt")).put, "a", "1")
            fake.next()
            self.replace("bundle", "ca.crt")
            self.assertRaisesRegex(OutcomeUnknown, "was rejected.*TLS handshake failed", put.result)

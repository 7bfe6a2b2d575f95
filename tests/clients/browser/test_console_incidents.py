"""The questions of the person on call, for `/v1` and for a keyspace. Each incident has a decoy that a naive count would blame."""

import json
import shlex
import socket
import time
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta, timezone
from functools import partial
from http.client import HTTPException, HTTPResponse
from ssl import SSLError
from typing import Any

from console_case import key_path, repeated
from protected_case import KEYSPACE, ProtectedCase, encoded, etcd_range
from shared import in_background, until

LARGE = b"x" * (256 << 10)


class Incidents(ProtectedCase):
    def test_find_the_client_that_causes_the_load_now_and_afterwards(self) -> None:
        for number in range(4):
            self.put(f"reports/{number}", LARGE, headers=self.as_user("checkout"))
        self.sign_in("oncall")
        with repeated(lambda: self.send("GET", key_path("prices/today"), headers=self.as_user("checkout"))):
            with repeated(lambda: self.call("cleanup", "/v1/kv?prefix=reports/&values=true"), pause_seconds=0.5):
                self.tab.click("Top")
                self.tab.see_row("Busiest clients", "checkout")
                self.tab.see_row("Busiest clients", "cleanup", "iB", first=True)
                self.tab.see_row("Prefixes", "reports/", "cleanup", "127.0.0.1", "cleanup-app/1.0", first=True)
                self.tab.click("Requests")
                self.tab.see_row("Busiest keys", "prices/today", "checkout-app/1.0", first=True)
                self.tab.see_row("Busiest clients", "checkout", first=True)
                self.tab.click("prices/today")
                self.tab.see("prices/today", ".subject")
                until("a period has the client", lambda: "cleanup-app" in json.dumps(self.call("oncall", "/v1/timeline?since=10m")))
            # Only the decoy is still running, and a new page has seen nothing itself.
            self.tab.open(f"{self.origin}/ui/?again#/timeline")
            self.tab.see_row("Busiest clients", "cleanup-app/1.0", "iB")

    def test_find_the_client_that_causes_the_load_of_a_keyspace(self) -> None:
        for number in range(4):
            self.etcd_put("checkout", f"/pods/{number}", LARGE)
        self.sign_in("oncall")
        with (
            repeated(lambda: self.call("checkout", "/v3/kv/range", {"key": encoded("/flags/dark")})),
            repeated(lambda: self.call("patroni", "/v3/kv/range", etcd_range("/pods/")), pause_seconds=0.2),
        ):
            self.tab.click("Top")
            self.tab.see_row("Busiest keys", "/flags/dark", "checkout")
            self.tab.see_row("Busiest clients", "patroni", first=True)
            self.tab.see_row("Keyspaces", KEYSPACE, "patroni-app/1.0", first=True)
            self.tab.click("/pods/", within="table[aria-label=Prefixes]")
        self.tab.see_row("Keys", "3 256 KiB")

    def test_find_the_prefix_that_fills_the_disk(self) -> None:
        for key, value in {"uploads/tmp/core": LARGE * 2, "uploads/tmp/dump": LARGE * 4}.items():
            self.put(key, value, headers=self.as_user("checkout"))
        self.call("checkout", "/v1/txn", {"then": [{"put": {"key": f"uploads/avatars/{n}", "value": "small"}} for n in range(100)]})
        self.sign_in("oncall")
        self.tab.click("Keys")
        self.tab.see_row("Usage", "uploads/", "MiB", first=True)
        self.tab.see_row("Quota of each prefix", "uploads/", "of 1 GiB")
        self.tab.click("uploads/", within="table[aria-label=Usage]")
        self.tab.see_row("Usage", "uploads/tmp/ 99 % 2 1.5 MiB", first=True)
        self.tab.see_row("Largest keys", "uploads/tmp/dump 1 MiB", first=True)

    def test_find_the_prefix_that_fills_a_keyspace(self) -> None:
        self.etcd_put("patroni", "/data/dumps/core", LARGE * 4)
        puts = [{"request_put": {"key": encoded(f"/data/events/{number}"), "value": encoded("small")}} for number in range(100)]
        self.call("patroni", "/v3/kv/txn", {"success": puts})
        self.sign_in("oncall")
        self.tab.click("Keys")
        self.tab.see_row("Quota of each keyspace", KEYSPACE, "MiB of 2 GiB")
        self.tab.click(KEYSPACE)
        self.tab.see_row("Largest keys", "/data/dumps/core 1 MiB", first=True)
        self.tab.click("/", within="table[aria-label=Usage]")
        self.tab.click("/data/", within="table[aria-label=Usage]")
        self.tab.see_row("Usage", "/data/dumps/ 99 % 1 1 MiB", first=True)

    def test_find_the_holder_of_a_stuck_lock(self) -> None:
        def acquire(name: str, owner: str, wait_ms: int = 0) -> Any:
            body = {"owner": owner, "description": f"pod {owner}", "ttl_ms": 600_000, "wait_ms": wait_ms}
            return self.call("checkout", f"/v1/locks/{name}", body)

        for number in range(3):
            acquire(f"another-{number}", "worker-1")
        token = acquire("report", "worker-7")["token"]
        waiter = in_background(lambda: acquire("report", "worker-8", wait_ms=120_000))
        self.sign_in("oncall")
        self.tab.click("Locks")
        self.tab.see_row("Locks", "report worker-7 pod worker-7", "9 min", "1 waiting", first=True)
        self.tab.click("report")
        self.tab.see_row("Queue", "worker-8")
        self.send("DELETE", f"/v1/locks/report?token={token}", headers=self.as_user("checkout"))
        until("the next client has the lock", waiter.done)
        self.tab.see_row("Holders", "worker-8")

    def test_find_and_end_the_holder_of_a_lock_in_a_keyspace(self) -> None:
        # The decoy has the most locks, and the first key of this one.
        for user, lease, names in (("cleanup", 0xF1, ["/migration"]), ("checkout", 0x11, ["/migration", "/a", "/b"])):
            self.call(user, "/v3/lease/grant", {"ID": lease, "TTL": 600})
            for name in names:
                self.etcd_put(user, f"{name}/{lease:x}", "", lease)
        self.sign_in("oncall")
        self.tab.click("Locks")
        self.tab.select("Keyspace", KEYSPACE)
        self.tab.see_row("Locks", "/migration cleanup", "cleanup-app/1.0", "9 min", "1 waiting", first=True)
        self.tab.click("/migration")
        self.tab.see_row("Queue", "1. checkout")
        self.tab.click("End")
        self.tab.see("This revokes the lease of the holder.", "dialog")
        self.tab.click("Cancel")
        self.assertEqual(self.call("patroni", "/v3/kv/range", etcd_range("/migration/"))["count"], "2")
        self.tab.click("End")
        self.tab.see("/migration/f1", "dialog")
        self.tab.click("Revoke the lease")
        self.tab.see_row("Queue", "Holder checkout")
        self.assertEqual(self.call("patroni", "/v3/kv/range", etcd_range("/migration/"))["count"], "1")

    def watch(self, user: str, prefix: str, is_etcd: bool) -> HTTPResponse:
        """Opens a watch that ends with the test."""
        connection = self.enterContext(closing(self.connect()))
        body = json.dumps({"create_request": etcd_range(prefix)}) if is_etcd else None
        connection.request(
            *(("POST", "/v3/watch") if is_etcd else ("GET", f"/v1/watch?prefix={prefix}&values=true")), body, self.as_user(user)
        )
        stream = connection.sock
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)

        @self.addCleanup
        def end() -> None:
            with suppress(OSError):
                stream.shutdown(socket.SHUT_RDWR)

        response = connection.getresponse()
        self.assertEqual(response.status, 200)
        return response

    def find_and_end_the_watch_that_lags(self, prefix: str, is_etcd: bool) -> None:
        def drain(response: HTTPResponse) -> None:
            with suppress(ConnectionError, SSLError, HTTPException):
                while response.read1(1 << 20):
                    pass

        def write_and_check() -> bool:
            if is_etcd:
                self.etcd_put("patroni", f"{prefix}key", LARGE)
            else:
                self.put(f"{prefix}key", LARGE, headers=self.as_user("checkout"))
            watches = self.call("oncall", "/v1/watches")["watches"]
            return any(watch["lag_ms"] > 1000 and watch["client"]["subject"] == "cleanup" for watch in watches)

        # The decoy has more watches, which are older and receive more bytes.
        decoys = [self.watch("checkout", prefix, is_etcd) for _ in range(2)]
        draining = [in_background(partial(drain, decoy)) for decoy in decoys]
        stuck = self.watch("cleanup", prefix, is_etcd)
        self.sign_in("oncall")
        until("the watch lags", write_and_check)
        self.tab.click("Watches")
        row = self.tab.see_row("Watches", prefix, "cleanup-app/1.0", "node-1", first=True)
        self.assertIn(f"in the keyspace {KEYSPACE}" if is_etcd else "in /v1", row)
        self.assertNotIn("none", row)
        self.tab.see_row("Watches", prefix, "checkout", "none")
        self.tab.click("End")
        self.tab.see("cleanup-app/1.0", "dialog")
        self.tab.click("End the watch")
        self.tab.see("The watch has ended.")
        self.tab.wait("only the decoy is left", lambda: ["checkout" in row for row in self.tab.rows("Watches")] == [True, True])
        drain(stuck)
        self.assertFalse(any(reader.done() for reader in draining))

    def test_find_and_end_the_watch_that_lags(self) -> None:
        self.addCleanup(self.send, "DELETE", key_path("feed/key"), headers=self.as_user("checkout"))
        self.find_and_end_the_watch_that_lags("feed/", is_etcd=False)

    def test_find_and_end_the_watch_that_lags_in_a_keyspace(self) -> None:
        self.find_and_end_the_watch_that_lags("/feed/", is_etcd=True)

    def test_find_the_subject_that_deleted_a_key_and_its_earlier_value(self) -> None:
        archive = str(self.files / "archive")
        for value in (b"first", b"primary"):
            self.put("config/database", value, headers=self.as_user("checkout"))
        self.administer("backup", "create", archive)
        self.assertEqual(self.send("DELETE", key_path("config/database"), headers=self.as_user("cleanup")).status, 204)
        # The decoy has written this key most often, and has made the last deletion.
        self.put("config/database-old", b"", headers=self.as_user("checkout"))
        self.send("DELETE", key_path("config/database-old"), headers=self.as_user("checkout"))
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
        _, *command = shlex.split(self.tab.text(".earlier code"))
        arguments = [{"URL": archive, "1h ago": "0s ago"}.get(word, word) for word in command]
        self.assertEqual(self.administer(*arguments).strip(), "primary")

    def test_find_the_subject_that_deleted_a_key_of_a_keyspace_and_its_value_at_a_time(self) -> None:
        def record(value: str) -> datetime:
            """Returns a time at which the key had this value."""
            revision = int(self.etcd_put("patroni", "/service/config", value))

            def find() -> Any:
                # Each response also has the current revision, with the time of the request. Only an earlier time is a record.
                asked_ms = time.time_ns() // 1_000_000
                seen = self.call("auditor", f"/v1/keyspaces/{KEYSPACE}/revisions")["seen"]
                return next((item for item in seen if item["revision"] == revision and item["first_ms"] < asked_ms), None)

            return datetime.fromtimestamp(until("the revision is recorded", find)["first_ms"] / 1000, UTC)

        then = record("intended").astimezone(timezone(timedelta(hours=5, minutes=30)))
        # The decoy is the last value before the deletion, and its writer.
        self.etcd_put("checkout", "/service/config", "mistaken")
        self.call("cleanup", "/v3/kv/deleterange", etcd_range("/service/"))
        self.etcd_put("checkout", "/service/other", "")
        self.tab.call("Emulation.setTimezoneOverride", timezoneId="Asia/Kolkata")
        self.sign_in("auditor")
        self.open("keyspace", keyspace=KEYSPACE, prefix="/service/", key="/service/config")
        self.tab.see_row("Audit log", "UTC+5:30 Deleted range", "cleanup", first=True)
        self.tab.see_row("History", "Deleted", "UTC+5:30", first=True)
        for text, message in {"yesterday": "Its zone is UTC+5:30.", "2d ago": "no record of the revision"}.items():
            self.tab.fill("Time", text)
            self.tab.click("Show that time")
            self.tab.see(message, ".notice")
        self.tab.fill("Time", f"{then:%Y-%m-%d %H:%M:%S.%f}"[:-3])
        self.tab.click("Show that time")
        self.tab.see("intended", ".value")
        self.tab.see(f"{then:%Y-%m-%d %H:%M:%S} UTC+5:30", ".notice")
        self.tab.see_row("Keys", "config 8 B")
        self.assertEqual(len(self.tab.rows("Keys")), 1)

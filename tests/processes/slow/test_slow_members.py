"""The bounds of docs/guarantees.md, with real processes."""

import base64
import http.client
import itertools
import json
import os
import re
import signal
import ssl
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext

import slow_faults as faults
from slow_load import Result, after, percentile_s, run_load
from slow_store import ADMIN_PORT, CLIENT_PORT, IPS, PARTITIONS, Member, RequestError, annulus, metric, until

LEASE = {"ID": 7, "TTL": 10}
# Each fault would delay a third of the requests by more.
FAST_S = 0.1
COLD_KEYS = 1500
# Together, these bursts of reads last longer than a member needs to detect a fault.
BURSTS = 12


def put(member: Member, number: int) -> None:
    member.send(f"PUT /v1/kv/key-{number}", number)


def put_with_slow_syncs(member: Member, number: int) -> None:
    """At the start and the end of a checkpoint, a write waits for several syncs."""
    member.send(f"PUT /v1/kv/key-{number}", number, timeout_s=5)


def put_with_very_slow_syncs(member: Member, number: int) -> None:
    member.send(f"PUT /v1/kv/key-{number}?timeout=60s", number, timeout_s=65)


def put_or_renew(member: Member, number: int) -> None:
    if number % 41:
        put(member, number)
    elif b'"TTL":"10"' not in (body := member.send("POST /v3/lease/keepalive", {"ID": LEASE["ID"]})):
        raise RequestError(f"{member.name} has not renewed the lease: {body!r}")


def cold_key(number: int) -> str:
    return base64.b64encode(f"cold-{number % COLD_KEYS}".encode()).decode()


def get_cold_key(member: Member, number: int) -> None:
    """The keys are in the keyspace, so only one member reads."""
    member.send("POST /v3/kv/range", {"key": cold_key(number * 7)})


def copy_cold_key(member: Member, number: int) -> None:
    member.send("POST /v3/kv/put", {"key": cold_key(number * 7), "ignore_value": True})


class SlowMembers(unittest.TestCase):
    """The faulty member leads a third of the partitions, and the keyspace of the lease."""

    def start(self, **environment: str) -> None:
        self.members = self.enterContext(annulus(**environment))
        self.faulty, self.second, self.third = self.members

    def logs(self) -> str:
        return "".join(f"\n{it.name}:\n{b''.join(it.log[-20:]).decode()}" for it in self.members)

    def assert_served(self, results: list[Result], limit_s: float = FAST_S) -> None:
        self.assertEqual([result for result in results if result.error][:5], [], self.logs())
        self.assertLess(percentile_s(0.9, results), limit_s, self.logs())

    def status(self) -> str:
        command = [os.environ["ANNULUS_BIN"], "status", "--endpoint", f"{self.third.ip}:{CLIENT_PORT}"]
        return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60).stdout

    def assert_reported(self, cause: str, *members: Member) -> None:
        listed = until("a fault is reported", lambda: self.third.json("GET /v1/ring").get("faults"), 10)
        self.assertEqual([fault["cause"] for fault in listed], [cause], listed)
        summary = listed[0]["message"].split(":")[0]
        self.assertTrue(all(member.name in summary for member in members), summary)
        self.assertIn(summary.lower(), self.status().lower())

    @contextmanager
    def served_during(self, fault: AbstractContextManager[None], within_s: int, for_s: int = 6) -> Iterator[None]:
        """Checks requests, a lease and a watch at each member. The fault continues in the block."""
        watches = [self.watch(member) for member in self.members]
        self.third.send("POST /v3/lease/grant", LEASE)
        with fault:
            results = run_load(self.members, put_or_renew, within_s + for_s)
            self.assert_served(after(within_s, results))
            written = {f"key-{number}" for number, result in enumerate(results) if number % 41 and not result.error}
            for keys in watches:
                missing = set(written)
                while missing:
                    missing.discard(next(keys))
            yield

    def watch(self, member: Member, after_id: bytes = b"") -> Iterator[str]:
        connection = self.enterContext(closing(http.client.HTTPConnection(member.ip, CLIENT_PORT, timeout=10)))
        connection.request("GET", "/v1/watch?prefix=key-", headers={"Last-Event-ID": after_id} if after_id else {})
        response, deadline = self.enterContext(connection.getresponse()), time.monotonic() + 60
        failed_probes = member.failed_probes

        def keys() -> Iterator[str]:
            last_id, data = after_id, {}
            for line in response:
                self.assertLess(time.monotonic(), deadline, f"the watch at {member.name} lacks a key")
                if line.startswith(b"data:"):
                    data = json.loads(line[5:])
                    yield data.get("key", "")
                elif line.startswith(b"id:"):
                    last_id = line[3:].strip()
            # A member that has lost contact with the leaders ends its watches. They continue at another one.
            self.assertIs(member, self.faulty, data)
            self.assertIn("no-leader", data.get("type", ""), data)
            self.assertTrue(member.failed_probes > failed_probes or not member.is_ready(), data)
            yield from self.watch(self.third, last_id)

        return keys()

    def assert_all_features_work(self, member: Member) -> None:
        keys = [f"{member.name}/{number}" for number in range(32)]
        puts = [{"put": {"key": key, "value": "x"}} for key in keys]
        self.assertTrue(member.json("POST /v1/txn", {"then": puts})["committed"])
        self.assertEqual(len(member.json(f"GET /v1/kv?prefix={member.name}/")["items"]), len(keys))
        for number in range(16):
            member.send(f"POST /v1/locks/{member.name}-{number}", {"owner": "test", "ttl_ms": 1000})
        member.send("GET /admin/v1/plan", port=ADMIN_PORT)
        self.assertEqual([it.get("error") for it in member.json("GET /v1/overview")["members"]], [None] * 3)

    def test_a_member_with_a_hung_disk_forwards_requests_and_leads_again_after_a_probation(self) -> None:
        self.start()
        connection = self.enterContext(closing(http.client.HTTPConnection(self.faulty.ip, CLIENT_PORT, timeout=5)))
        connection.request("GET", "/v1/ring")
        connection.getresponse().read()
        with self.served_during(faults.slow_syncs(self.faulty, faults.HUNG_MS), within_s=5, for_s=8):
            connection.request("PUT", "/v1/kv/forwarded", b"x")
            with connection.getresponse() as response:
                self.assertEqual((response.status, response.will_close), (201, True))
            connection.request("GET", "/healthz")
            with connection.getresponse() as response:
                self.assertEqual((response.status, response.getheader("Annulus-Ready")), (200, "false"))
            self.assertRaisesRegex(RequestError, "503.*hung disk", self.faulty.send, "GET /readyz")
            self.assert_reported("hung_disk", self.faulty)
            self.assert_all_features_work(self.faulty)
        until("the member is ready", self.faulty.is_ready)
        self.assertEqual(self.faulty.status()["leaders"], 0)
        until("the member leads again", lambda: self.faulty.status()["leaders"])

    def test_a_member_with_a_hung_disk_lists_no_old_leaders(self) -> None:
        def leaders(member: Member) -> list[str | None]:
            return [it.get("leader") for it in member.json("GET /v1/ring")["assignments"]]

        self.start()
        with faults.slow_syncs(self.faulty, faults.HUNG_MS):
            run_load(self.members, put, 6)
            until("it has the new leaders", lambda: all(known := leaders(self.faulty)) and known == leaders(self.third), 10)
            os.kill(self.second.pid, signal.SIGKILL)
            run_load([self.third], put, 6)
            until("it has noticed their loss", lambda: leaders(self.faulty) == leaders(self.third), 10)

    def test_a_member_with_a_slow_disk_leads_nothing_but_counts_for_a_majority(self) -> None:
        self.start()
        with self.served_during(faults.slow_syncs(self.faulty, 400), within_s=15):
            self.assert_reported("slow_disk", self.faulty)
            self.assertEqual((self.faulty.is_ready(), self.faulty.status()["leaders"]), (True, 0))
            self.assertIn(self.faulty.name, [it.get("waited_for") for it in self.third.json("GET /v1/slow")["requests"]])
            os.kill(self.second.pid, signal.SIGKILL)
            self.assert_served(after(6, run_load(self.members, put_with_slow_syncs, 9)), limit_s=3)

    def test_syncs_that_seem_to_hang_still_count_for_a_majority(self) -> None:
        self.start()
        with faults.slow_syncs(self.faulty, 3000):
            run_load(self.members, put, 5)
            self.assertIn(b"hung_disk", b"".join(self.third.log))
            os.kill(self.second.pid, signal.SIGKILL)
            until("all groups have a leader", lambda: sum(it.status()["leaders"] for it in (self.faulty, self.third)) > PARTITIONS)
            self.assert_served(run_load([self.third], put_with_very_slow_syncs, 2), limit_s=60)
            # The second transaction waits for the decision of the first, and must not seem abandoned.
            puts = {"then": [{"put": {"key": f"key-{number}", "value": "x"}} for number in range(32)]}
            for _ in range(2):
                self.third.send("POST /v1/txn?timeout=60s", puts, timeout_s=65)
            until("the transactions are closed", lambda: metric([self.faulty, self.third], "txns_open") == 0, 120)

    @contextmanager
    def leaders_stay_during(self, fault: Callable[[Member], AbstractContextManager[None]]) -> Iterator[None]:
        """All members have the fault in the block."""
        run_load(self.members, put, 4)
        elections = metric(self.members, "elections_total")
        with ExitStack() as stack:
            for member in self.members:
                stack.enter_context(fault(member))
            yield
            self.assertEqual(metric(self.members, "elections_total"), elections, self.logs())
        self.assertGreater(elections, 0)

    def test_no_leader_changes_if_all_disks_are_slow(self) -> None:
        self.start()
        with self.leaders_stay_during(lambda member: faults.slow_syncs(member, 400)):
            self.assert_served(run_load(self.members, put_with_slow_syncs, 10), limit_s=3)
            self.assertNotIn("faults", self.third.json("GET /v1/ring"))

    def test_no_leader_changes_if_all_disks_are_very_slow_but_not_equally(self) -> None:
        self.start(ANNULUS_OVERLAY_MAX_AGE="5s")
        with self.leaders_stay_during(lambda member: faults.slow_syncs(member, 1000 * (1 + self.members.index(member)))):
            self.assert_served(run_load(self.members, put_with_very_slow_syncs, 25), limit_s=60)

    def test_reads_continue_if_all_disks_hang(self) -> None:
        self.start()
        with self.leaders_stay_during(lambda member: faults.slow_syncs(member, faults.HUNG_MS)):
            self.assertRaises(RequestError, put, self.third, -1)
            self.assert_served(run_load(self.members, lambda member, number: member.send(f"GET /v1/kv/key-{number % 100}"), 12))
            self.assertEqual([fault["cause"] for fault in self.third.json("GET /v1/ring")["faults"]], ["hung_disk"] * 3)
            self.assertTrue(all(member.is_ready() for member in self.members))

    def test_requests_leave_a_member_with_a_starved_cpu(self) -> None:
        self.start()
        with self.served_during(faults.starved_cpu(self.faulty), within_s=15):
            self.assert_reported("starved_cpu", self.faulty)

    def test_requests_leave_a_member_with_slow_rounds(self) -> None:
        self.start()
        with self.served_during(faults.slow_rounds(self.faulty), within_s=15):
            self.assert_reported("slow_rounds", self.faulty)

    def test_later_freezes_cost_nothing(self) -> None:
        self.start()
        with self.served_during(faults.freezes(self.faulty), within_s=11, for_s=9):
            until("the pauses are reported", lambda: b"repeated pauses" in self.third.send("GET /v1/ring"), 10)
            self.assertEqual(until("the member responds", self.faulty.status)["leaders"], 0)

    def test_both_ends_of_a_cut_link_serve_everything(self) -> None:
        self.start()
        with self.served_during(faults.cut_link(self.faulty, self.second), within_s=5):
            self.assert_reported("link_down", self.faulty, self.second)
            for member in self.members:
                self.assertTrue(member.is_ready())
                self.assert_all_features_work(member)
        self.assert_served(run_load(self.members, put, 4))
        until("the link is up", lambda: "faults" not in self.third.json("GET /v1/ring"))

    def test_the_status_names_the_links_of_a_member_that_has_no_relay(self) -> None:
        self.start()
        with faults.cut_link(self.faulty, self.second), faults.cut_link(self.faulty, self.third):
            pattern = rf"{self.faulty.name} is not ready: .* but not to (\S+), (\S+)\."
            reason = until("the status has the reason", lambda: re.search(pattern, self.status()))
            self.assertCountEqual(reason.groups(), [self.second.name, self.third.name])

    def start_with_cold_keys(self, **environment: str) -> None:
        self.start(ANNULUS_CACHE_BYTES="1MiB", ANNULUS_OVERLAY_MAX_AGE="1s", **environment)
        for number in range(COLD_KEYS):
            self.third.send("POST /v3/kv/put", {"key": cold_key(number), "value": "x" * 4000}, timeout_s=10)
        until("the keys are on the disk", lambda: metric(self.members, "lane_overlay_bytes") == 0)

    def test_gets_leave_a_member_with_slow_reads(self) -> None:
        self.start_with_cold_keys()
        with faults.slow_reads(self.faulty, 150):
            self.assert_served(after(15, run_load(self.members, get_cold_key, 25)))
            self.assert_reported("slow_reads", self.faulty)
            self.assertEqual(self.faulty.status()["leaders"], 0, "without probes, its probation would be over")

    def test_no_leader_changes_if_all_disks_read_slowly(self) -> None:
        self.start_with_cold_keys()
        with self.leaders_stay_during(lambda member: faults.slow_reads(member, 60)):
            numbers = itertools.count()

            def has_probed() -> bool:
                get_cold_key(self.third, next(numbers))
                return metric([self.second], "disk_read_seconds_count") >= reads + 20

            reads = metric([self.second], "disk_read_seconds_count")
            until("a follower has probed its disk for longer than a fault needs", has_probed)

    def test_no_leader_changes_if_reads_exceed_the_limit_of_a_volume(self) -> None:
        self.start_with_cold_keys()
        numbers, deadline = itertools.count(), time.monotonic() + 60

        def read(count: int, delay_us: int) -> None:
            with faults.uncached_reads(self.faulty, delay_us):
                reads = metric([self.faulty], "disk_read_seconds_count") + count
                while metric([self.faulty], "disk_read_seconds_count") < reads:
                    self.assertLess(time.monotonic(), deadline, "the gets don't read from the disk")
                    page = [{"request_range": {"key": cold_key(next(numbers) * 7)}} for _ in range(count // 10)]
                    self.third.send("POST /v3/kv/txn", {"success": page}, timeout_s=10)

        # A volume at its limit lets reads pass in bursts. Only the leader reads enough to reach the limit.
        with self.leaders_stay_during(lambda _: nullcontext()):
            for _ in range(BURSTS):
                read(300, delay_us=200)
                read(12, delay_us=60_000)

    def test_a_thread_that_a_read_blocks_loses_its_connections_and_the_disk_is_reported(self) -> None:
        # With one core, a member has one I/O thread, which also runs the links.
        cores = os.sched_getaffinity(0)
        self.addCleanup(os.sched_setaffinity, 0, cores)
        os.sched_setaffinity(0, {min(cores)})
        certs = self.enterContext(tempfile.TemporaryDirectory(prefix="annulus-"))
        command = [os.environ["ANNULUS_BIN"], "certs", "--dir", certs, "--hosts", ",".join(IPS)]
        subprocess.run(command, capture_output=True, check=True, timeout=60)
        files = {"CERT": "member.crt", "KEY": "member.key", "CA": "ca.crt"}
        self.start_with_cold_keys(**{f"ANNULUS_TLS_{name}": f"{certs}/{file}" for name, file in files.items()})
        tls = ssl.create_default_context(cafile=f"{certs}/ca.crt")
        idle = [
            http.client.HTTPConnection(self.faulty.ip, CLIENT_PORT, timeout=1),
            http.client.HTTPSConnection(self.faulty.ip, CLIENT_PORT, timeout=1, context=tls),
        ]
        for connection in idle:
            self.enterContext(closing(connection)).request("GET", "/healthz")
            connection.getresponse().read()
        with faults.delayed_calls(self.faulty, "pread64", faults.HUNG_MS, threads=[self.faulty.pid]):
            run_load([self.third], put, 1)
            # Only an entry of a lane that is not cold waits for its read.
            run_load([self.third], copy_cold_key, 3)
            until("the connections are closed", lambda: b"closing its connections" in b"".join(self.faulty.log), 20)
            self.assertEqual([connection.sock.recv(1) for connection in idle], [b"", b""])
            self.assertRaisesRegex(RequestError, "ConnectionReset|RemoteDisconnected", self.faulty.send, "GET /readyz")
            self.assert_reported("hung_disk", self.faulty)
            self.assertNotIn(f"Start {self.faulty.name}", self.status())
        until("the member is ready", self.faulty.is_ready)

    def test_gets_leave_a_member_whose_reads_hang(self) -> None:
        self.start_with_cold_keys()
        with faults.slow_reads(self.faulty, faults.HUNG_MS):
            self.assert_served(after(7, run_load(self.members, get_cold_key, 11)))
            self.assertFalse(self.faulty.is_ready())
            self.assert_reported("hung_disk", self.faulty)
        until("the member has a probation", lambda: b"probation_ms" in self.faulty.send("GET /v1/ring"), 10)

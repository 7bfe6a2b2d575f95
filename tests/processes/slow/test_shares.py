"""One client's load, or its wait for the disk, must not delay the others."""

import unittest
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus

import slow_faults as faults
from slow_load import Result, overload, percentile_s, run_load
from slow_store import Member, annulus, metric, until
from test_overload import COUNT, encoded, puts

LOAD_S = 8
CLIENTS = 300
RECOVERY_S = 5
# Without shares, a request waits for seconds.
QUICK_S = 0.5
READ_MS = 20
COLD_KEYS = 600
LONG_RANGE_BATCHES = 200
LEASES = 3000
EXPIRY_S = 10


def renew(member: Member, _: int) -> None:
    if b"TTL" not in member.send("POST /v3/lease/keepalive", {"ID": 1}):
        raise AssertionError("the lease has ended")


class Shares(unittest.TestCase):
    def start_with_many_keys(self) -> list[Member]:
        members = self.enterContext(annulus())
        run_load(members, lambda member, number: member.send("POST /v3/kv/txn", {"success": puts(number)}, timeout_s=10), 4)
        return members

    def assert_quick(self, results: list[Result]) -> None:
        self.assertEqual([result.error for result in results if result.error], [])
        self.assertLess(percentile_s(0.75, results), QUICK_S)

    def assert_others_are_served(self, txn: object) -> None:
        members = self.start_with_many_keys()
        members[0].send("POST /v3/lease/grant", {"ID": 1, "TTL": 3})
        with ThreadPoolExecutor() as threads:
            load = threads.submit(overload, members, lambda _: ("POST /v3/kv/txn", txn), CLIENTS, LOAD_S)
            others = threads.submit(run_load, members, lambda member, number: member.send(f"PUT /v1/kv/key-{number}", ""), LOAD_S)
            self.assert_quick(run_load(members, renew, LOAD_S))
            self.assert_quick(others.result())
        self.assertGreater(load.result()[HTTPStatus.OK], 0)
        until("the store recovers", lambda: members[1].send("POST /v3/kv/txn", txn, timeout_s=1), RECOVERY_S)

    def test_expensive_reads_delay_no_renewal_of_their_keyspace(self) -> None:
        self.assert_others_are_served({"success": [COUNT]})

    def test_expensive_entries_delay_no_renewal_of_their_keyspace(self) -> None:
        all_exist = {"key": encoded("key/"), "range_end": encoded("key0"), "target": "VERSION", "result": "GREATER", "version": 0}
        self.assert_others_are_served({"compare": [all_exist], "success": puts(0)[:1]})

    def test_a_follower_rejects_the_long_ranges_that_it_has_no_time_for(self) -> None:
        leader, follower, _ = self.enterContext(annulus())
        for batch in range(LONG_RANGE_BATCHES):
            leader.send("POST /v3/kv/txn", {"success": puts(batch)}, timeout_s=10)
        # A request is rejected after it has waited for 2 s. With 16 counts in each, most requests wait that long, also on a fast machine.
        statuses = overload([follower], lambda _: ("POST /v3/kv/txn", {"success": [COUNT] * 16}), 2 * CLIENTS, 2 * LOAD_S)
        self.assertEqual(set(statuses), {HTTPStatus.OK, HTTPStatus.TOO_MANY_REQUESTS})
        self.assertGreater(statuses[HTTPStatus.TOO_MANY_REQUESTS], 4 * CLIENTS)
        until("the store recovers", lambda: follower.send("POST /v3/kv/txn", {"success": [COUNT]}, timeout_s=1), RECOVERY_S)

    def test_a_mass_expiry_finishes_during_an_overload(self) -> None:
        members = self.start_with_many_keys()

        def add(number: int) -> None:
            members[0].send("POST /v3/lease/grant", {"ID": number, "TTL": EXPIRY_S}, timeout_s=10)
            members[0].send("POST /v3/kv/put", {"key": encoded(f"leased/{number}"), "lease": number}, timeout_s=10)

        keys = int(members[0].json("POST /v3/kv/range", {"key": "AA==", "range_end": "AA==", "count_only": True})["count"])
        with ThreadPoolExecutor(16) as threads:
            list(threads.map(add, range(1, LEASES + 1)))
            threads.submit(overload, members, lambda _: ("POST /v3/kv/txn", {"success": [COUNT]}), CLIENTS, EXPIRY_S + RECOVERY_S)
            until("the keys have expired", lambda: metric(members, "keyspace_keys") == keys, EXPIRY_S + RECOVERY_S)

    def test_cold_gets_and_puts_block_no_round(self) -> None:
        members = self.enterContext(annulus(ANNULUS_CACHE_BYTES="1MiB", ANNULUS_OVERLAY_MAX_AGE="1s"))
        for number in range(COLD_KEYS):
            members[0].send(f"PUT /v1/kv/cold-{number}", "x" * 7000, timeout_s=10)
        until("the keys are on the disk", lambda: metric(members, "lane_overlay_bytes") == 0)
        for member in members:
            self.enterContext(faults.slow_reads(member, READ_MS))

        def get(member: Member, number: int) -> None:
            member.send(f"GET /v1/kv/cold-{number}", timeout_s=10)

        def get_or_put(member: Member, number: int) -> None:
            member.send(f"{'GET' if number % 8 else 'PUT'} /v1/kv/cold-{100 + number}", timeout_s=10)

        run_load(members, get, 2)
        blocking_reads = metric(members, "lane_blocking_reads")
        with ThreadPoolExecutor() as threads:
            cold = threads.submit(run_load, members, get_or_put, LOAD_S)
            self.assert_quick(run_load(members, lambda member, _: get(member, 0), LOAD_S))
        self.assertEqual([result.error for result in cold.result() if result.error], [])
        self.assertGreater(percentile_s(0.5, cold.result()), READ_MS / 1000)
        self.assertEqual(metric(members, "lane_blocking_reads"), blocking_reads)

"""More requests than a store can serve must cause no election. Each test delays the heartbeats in another place."""

import base64
import statistics
import timeit
import unittest
from collections.abc import Callable
from http import HTTPStatus

import slow_faults as faults
from slow_load import overload, run_load
from slow_store import annulus, metric, until

LOAD_S = 8
RECOVERY_S = 15
LONG_ROUND_S = 2
MAX_OPERATIONS = 128


def encoded(key: str) -> str:
    return base64.b64encode(key.encode()).decode()


def puts(batch: int) -> list[object]:
    return [{"request_put": {"key": encoded(f"key/{batch}/{number}")}} for number in range(MAX_OPERATIONS)]


COUNT = {"request_range": {"key": encoded("key/"), "range_end": encoded("key0"), "count_only": True}}


class Overload(unittest.TestCase):
    """All members get the load."""

    def setUp(self) -> None:
        self.members = self.enterContext(annulus())
        run_load(self.members, lambda member, number: member.send("POST /v3/kv/txn", {"success": puts(number)}, timeout_s=10), 4)

    def assert_leaders_stay(self, request: Callable[[int], tuple[str, object]], clients: int) -> None:
        elections = metric(self.members, "elections_total")
        statuses = overload(self.members, request, clients, LOAD_S)
        until("the store recovers", lambda: all(it.send("POST /v3/kv/put", {"key": "AA=="}) for it in self.members), RECOVERY_S)
        self.assertEqual(until("the members respond", lambda: metric(self.members, "elections_total")), elections, statuses)
        self.assertGreater(statuses[HTTPStatus.OK] + statuses[HTTPStatus.CREATED], 0, statuses)

    def test_clients_that_occupy_the_threads_of_the_links(self) -> None:
        for member in self.members:
            self.enterContext(faults.delayed_calls(member, "writev", 10))
        self.assert_leaders_stay(lambda number: (f"PUT /v1/kv/key-{number}", number), clients=750)

    def test_a_burst_of_new_connections(self) -> None:
        for member in self.members:
            self.enterContext(faults.delayed_calls(member, "accept4", 12))
        self.assert_leaders_stay(lambda number: (f"PUT /v1/kv/key-{number}", number), clients=900)

    def test_large_values(self) -> None:
        self.assert_leaders_stay(lambda number: (f"PUT /v1/kv/key-{number}", "x" * 500_000), clients=300)

    def test_expensive_reads(self) -> None:
        self.assert_leaders_stay(lambda _: ("POST /v3/kv/txn", {"success": [COUNT]}), clients=900)

    def test_entries_that_are_expensive_to_apply(self) -> None:
        changes = [puts(0)[0], {"request_delete_range": {"key": encoded("missing")}}]
        self.assert_leaders_stay(lambda number: ("POST /v3/kv/txn", {"success": [changes[number % 2], COUNT]}), clients=300)

    def test_single_requests_that_make_a_round_long(self) -> None:
        times = timeit.repeat(lambda: self.members[0].send("POST /v3/kv/txn", {"success": [COUNT]}, timeout_s=10), number=1, repeat=20)
        counts = min(int(LONG_ROUND_S / statistics.median(times)), MAX_OPERATIONS)
        self.assert_leaders_stay(lambda _: ("POST /v3/kv/txn", {"success": [COUNT] * counts}), clients=1)

"""The requests and retries of batches, with prepared responses."""

import threading
import time
from collections.abc import Iterable, Iterator
from typing import Any

from drivers import WITHOUT_RUST
from fake_members import HANG, LOST, NO_LEADER, Reply, Request, key_in, lines, ok, problem
from fake_scenario import FakeScenarios, FakeUser, fake_scenario
from waiting import PATIENCE_SECONDS, PROMPT_SECONDS, throughout, until

NO_BATCHES = problem(404, "unknown-path")


def puts(keys: Iterable[str], value: str = "x") -> list[dict[str, str]]:
    return [{"op": "put", "key": key, "value": value} for key in keys]


def versions(*numbers: int) -> list[dict[str, int]]:
    return [{"ok": number} for number in numbers]


def written(index: int, version: int = 1) -> dict[str, int]:
    return {"index": index, "status": 204, "version": version}


def items_of(requests: list[Request]) -> list[Any]:
    return [item["put"] for request in requests for item in request.json["items"]]


class FakeBatches(FakeScenarios):
    # Go runs each item as a single call, and combines concurrent calls. Its own tests cover that.
    clients = WITHOUT_RUST - {"go"}

    @fake_scenario
    def test_an_omitted_value_is_read_alone(self, user: FakeUser) -> None:
        omitted = {"index": 0, "status": 200, "version": 3, "value_omitted": True}
        client, _ = user.serve(Reply(200, lines(omitted, written(1))), Reply(200, b"large", {"ETag": '"3"'}))
        results = client.call("batch", items=[{"op": "get", "key": "a"}, *puts("b")])
        self.assertEqual(results, [{"ok": {"value": "large", "version": 3}}, {"ok": 1}])

    @fake_scenario
    def test_items_go_to_their_leaders_in_limited_requests(self, user: FakeUser) -> None:
        client, store = user.routed(has_batches=True)
        items = puts([key_in(1)] * 300) + puts([key_in(1)], "x" * 20_000) + puts([key_in(2)] * 40, "x" * 10_000)
        self.assertEqual(client.call("batch", items=items), versions(2) * 301 + versions(3) * 40)
        counts = [sorted(len(request.json["items"]) for request in member.requests("/v1/batch")) for member in store.members]
        self.assertEqual(counts, [[], [44, 256], [13, 27]])

    @fake_scenario
    def test_an_older_store_gets_a_limited_number_of_single_requests(self, user: FakeUser) -> None:
        (client, store), may_respond = user.routed(), threading.Event()
        leader = store.members[1]
        before, leader.answers = len(leader.requests("/v1/kv")), {"/v1/kv": lambda _: ok() if may_respond.wait(PATIENCE_SECONDS) else LOST}
        call = client.start("batch", items=puts([key_in(1)] * 50))
        until("32 requests have arrived", lambda: len(leader.requests("/v1/kv")) >= before + 32)
        throughout("the other items wait", lambda: len(leader.requests("/v1/kv")) == before + 32, 0.3)
        may_respond.set()
        self.assertEqual((call.result(), leader.requests("/v1/batch")), (versions(1) * 50, []))

    @fake_scenario
    def test_a_rejected_batch_is_sent_as_single_requests(self, user: FakeUser) -> None:
        client, script = user.serve(NO_BATCHES, ok(5))
        self.assertEqual(client.call("batch", items=puts("abc")), versions(5, 5, 5))
        self.assertEqual([request.method for request in script.requests], ["POST", "PUT", "PUT", "PUT"])

    @fake_scenario
    def test_a_blocked_key_in_each_request_holds_back_no_other_item(self, user: FakeUser) -> None:
        def first_line_last(request: Request) -> Iterator[bytes]:
            yield lines(*map(written, range(1, len(request.json["items"]))))
            until("all items have arrived", lambda: len(items_of(script.requests)) == 1000, 2 * PROMPT_SECONDS)
            yield from (lines(written(0)), b"")

        client, script = user.serve(lambda request: Reply(200, chunks=first_line_last(request)), timeout_ms=200_000)
        self.assertEqual(client.call("batch", items=puts(map(str, range(1000)))), versions(1) * 1000)

    @fake_scenario
    def test_items_leave_a_member_that_freezes_during_its_response(self, user: FakeUser) -> None:
        client, store = user.routed(has_batches=True)
        store.members[1].answers = {"/v1/batch": Reply(200, chunks=[lines(written(0, 7))], hangs=True), "/": HANG}
        results = client.start("batch", items=puts([key_in(1)] * 3)).result(PROMPT_SECONDS)
        self.assertIn(results, [versions(7, 1, 1), versions(7, 3, 3)])

    @fake_scenario
    def test_an_item_without_a_line_is_retried_with_its_key_and_age(self, user: FakeUser) -> None:
        truncated = lines(written(1, 7)) + b'{"index":0,"sta'
        for reply in (Reply(200, truncated), Reply(200, chunks=[truncated])):
            client, script = user.serve(reply, ok(8))
            self.assertEqual(client.call("batch", items=puts("ab")), versions(8, 7))
            first, retry = script.requests
            self.assertEqual(retry.headers["idempotency-key"], items_of([first])[0]["idempotency_key"])
            self.assertRegex(retry.headers["idempotency-age"], "^[0-9]+ms$")

    @fake_scenario
    def test_retries_share_requests_and_have_an_age(self, user: FakeUser) -> None:
        client, store = user.routed(has_batches=True)
        store.members[1].answers = {"/": LOST}
        self.assertTrue(all("ok" in result for result in client.call("batch", items=puts([key_in(1)] * 200))))
        before, first, after = (items_of(member.requests("/v1/batch")) for member in store.members)
        retries = before + after
        # A retry that is due alone gets a single request.
        self.assertGreater(len(retries), 100)
        self.assertLessEqual({item["idempotency_key"] for item in retries}, {item["idempotency_key"] for item in first})
        self.assertEqual([item.get("idempotency_age_ms", 0) > 0 for item in first + retries], [False] * 200 + [True] * len(retries))

    @fake_scenario
    def test_temporary_results_are_retried(self, user: FakeUser) -> None:
        limited = {"index": 0, "status": 429, "problem": problem(429, "rate-limited").body}
        client, _ = user.serve(Reply(200, lines(limited, written(1))), NO_LEADER, ok(2))
        self.assertEqual(client.call("batch", items=puts("ab")), versions(2, 1))

    @fake_scenario
    def test_a_rejected_retry_leaves_the_outcome_unknown(self, user: FakeUser) -> None:
        for rejection in (problem(403, "forbidden"), problem(409, "idempotency-forgotten"), problem(413, "value-too-large")):
            client, _ = user.serve(LOST, NO_BATCHES, rejection)
            self.assertEqual(client.call("batch", items=puts("ab")), [{"error": "outcome-unknown"}] * 2)

    @fake_scenario
    def test_a_silent_store_costs_one_timeout(self, user: FakeUser) -> None:
        (client, _), start = user.serve(HANG, timeout_ms=int(PROMPT_SECONDS * 1000)), time.monotonic()
        results = client.call("batch", items=puts(map(str, range(3000))))
        self.assertLess(time.monotonic() - start, 1.9 * PROMPT_SECONDS)
        self.assertEqual((results[0], results[-1]), ({"error": "outcome-unknown"}, {"error": "unavailable"}))

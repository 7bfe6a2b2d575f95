"""Batches, against servers that give prepared responses."""

import asyncio
import threading
import time
import unittest
from collections.abc import Iterator
from typing import Any
from unittest import mock

from annulus import AsyncClient, Cancelled, Client, ConditionFailed, InvalidRequest, Item, LockLost, OutcomeUnknown, Unavailable

from .both import User, both, until
from .fake import HANG, LOST, TEST_TIMEOUT, Fake, Received, Reply, events, granted, lines, ok, problem
from .fake_store import FakeStore, key_in


def written(index: int, version: int = 1) -> dict[str, Any]:
    return {"index": index, "status": 204, "version": version}


def failed(index: int, status: int, name: str, **fields: Any) -> dict[str, Any]:
    return {"index": index, "status": status, "problem": problem(status, name, **fields).body}


def results(*each: dict[str, Any]) -> Reply:
    return Reply(200, lines(*each))


def puts(store: Any, keys: Any, value: str = "x") -> Any:
    batch = store.batch()
    for key in keys:
        batch.put(str(key), value)
    return batch


async def routed(user: User, store: FakeStore) -> Any:
    client = user.connect(store.endpoints[0], timeout=60)
    while not all(member.accepted for member in store.members):
        for partition in range(3):
            await user.call(client.put, key_in(partition), "x")
    for member in store.members:
        member.accepted.clear()
    return client


class BlockedKey(Fake):
    """Sends the first line of each response only after it has received `count` items."""

    def __init__(self, count: int) -> None:
        self.count_left = count
        self.has_all = threading.Event()
        super().__init__()

    def reply_to(self, received: Received) -> Reply:
        keys = [item["put"]["key"] for item in received.json["items"]]
        with self._turn:
            self.count_left -= len(keys)
            if not self.count_left:
                self.has_all.set()

        def parts() -> Iterator[bytes]:
            yield lines(*map(written, range(1, len(keys))))
            yield lines(written(0, int(self.has_all.wait(TEST_TIMEOUT))))
            yield b""

        return Reply(200, headers={"Connection": "close"}, parts=parts())


class Items(unittest.TestCase):
    @both
    async def test_items_have_the_options_and_results_of_single_calls(self, user: User) -> None:
        read = {"index": 0, "status": 200, "version": 3, "value_base64": "AA==", "ttl_ms": 1500}
        reply = results(failed(3, 404, "key-not-found"), failed(2, 412, "condition-failed", current_version=9), written(1, 4), read)
        with Fake(reply) as fake:
            batch = user.connect(fake.endpoint, fence="job=7").batch().get("a").put(b"\xff", b"\xfe", ttl=2, if_absent=True)
            item, version, error, existed = await user.call(batch.put("c", "1", ttl="keep", if_version=5).delete("d").run)
            self.assertEqual((item, version, existed), (Item("a", b"\0", 3, 1.5), 4, False))
            self.assertEqual((type(error), error.version), (ConditionFailed, 9))
            write = {"timeout_ms": mock.ANY, "fence": "job=7", "idempotency_key": mock.ANY}
            expected = [
                {"get": {"key": "a", "timeout_ms": mock.ANY, "max_value_bytes": 16384}},
                {"put": {"key_base64": "/w==", "value_base64": "/g==", "ttl_ms": 2000, "if_exists": False, **write}},
                {"put": {"key": "c", "value": "1", "ttl": "keep", "if_version": 5, **write}},
                {"delete": {"key": "d", **write}},
            ]
            self.assertEqual(fake.next().json, {"items": expected})

    @both
    async def test_wrong_arguments_are_errors_before_a_request(self, user: User) -> None:
        with Fake(ok()) as fake:
            batch = user.connect(fake.endpoint).batch()
            self.assertRaises(TypeError, batch.get, 7)
            self.assertRaises(InvalidRequest, batch.delete, "")
            self.assertRaises(InvalidRequest, batch.put, "a", "x", if_version=5, if_absent=True)
            self.assertEqual(await user.call(batch.run), [])
            with self.assertRaises(InvalidRequest):
                await user.call(batch.get("a").run, timeout=0)
            self.assertEqual(fake.count(), 0)

    @both
    async def test_each_write_of_each_run_has_its_own_idempotency_key(self, user: User) -> None:
        with Fake(results(written(0), written(1))) as fake:
            batch = puts(user.connect(fake.endpoint), "ab")
            await user.call(batch.run)
            await user.call(batch.run)
            self.assertEqual(len({item["put"]["idempotency_key"] for _ in range(2) for item in fake.next().json["items"]}), 4)

    @both
    async def test_an_omitted_value_is_read_alone(self, user: User) -> None:
        omitted = {"index": 0, "status": 200, "version": 3, "value_omitted": True}
        with Fake(results(omitted, written(1)), Reply(200, b"large", {"ETag": '"3"'})) as fake:
            self.assertEqual(await user.call(user.connect(fake.endpoint).batch().get("a").put("b", "x").run), [Item("a", b"large", 3), 1])

    @both
    async def test_a_rejected_fence_ends_the_lease(self, user: User) -> None:
        with Fake(granted(), results(written(0), failed(1, 409, "stale-token"))) as fake:
            lock = await user.call(user.connect(fake.endpoint).lock("job").acquire)
            self.assertEqual([type(each) for each in await user.call(puts(lock, "ab").run)], [int, LockLost])
            self.assertEqual([type(each) for each in await user.call(puts(lock, "ab").run)], [LockLost, LockLost])
            self.assertEqual((lock.held, fake.count()), (False, 2))


class Routing(unittest.TestCase):
    @both
    async def test_items_go_to_their_leaders_in_limited_requests(self, user: User) -> None:
        store = FakeStore(user.cleanup)
        store.has_batches = True
        batch = puts(await routed(user, store), [key_in(1)] * 300).put(key_in(1), "x" * 20_000)
        for _ in range(40):
            batch.put(key_in(2), "x" * 10_000)
        self.assertEqual(await user.call(batch.run), [1] * 341)
        counts = [sorted(len(each.json["items"]) if each.method == "POST" else 1 for each in member.accepted) for member in store.members]
        self.assertEqual(counts, [[], [1, 44, 256], [13, 27]])

    @both
    async def test_an_older_store_gets_a_limited_number_of_single_requests(self, user: User) -> None:
        store = FakeStore(user.cleanup)
        client, leader = await routed(user, store), store.members[1]
        leader.gate.clear()
        running = user.start(puts(client, [key_in(1)] * 50).run)
        await until(lambda: len(leader.accepted) >= 32)
        self.assertEqual(len(leader.accepted), 32)
        leader.gate.set()
        self.assertEqual(await running, [1] * 50)
        self.assertEqual({each.method for each in leader.accepted}, {"PUT"})

    @both
    async def test_a_rejected_batch_is_sent_as_single_requests(self, user: User) -> None:
        with Fake(problem(404, "unknown-path"), ok(5)) as fake:
            self.assertEqual(await user.call(puts(user.connect(fake.endpoint), "abc").run), [5, 5, 5])
            self.assertEqual([fake.next().method for _ in range(fake.count())], ["POST", "PUT", "PUT", "PUT"])

    @both
    async def test_a_blocked_key_in_each_request_holds_back_no_other_item(self, user: User) -> None:
        with BlockedKey(1000) as fake:
            self.assertEqual(await user.call(puts(user.connect(fake.endpoint, timeout=200), range(1000)).run), [1] * 1000)

    @both
    async def test_items_leave_a_member_that_freezes_during_its_response(self, user: User) -> None:
        store = FakeStore(user.cleanup)
        store.has_batches = True
        client, began = await routed(user, store), time.monotonic()
        store.members[1].replies = {"/v1/batch": events(lines(written(0, 7)), hang=True), "/healthz": HANG, "/v1/ring": HANG}
        self.assertEqual(await user.call(puts(client, [key_in(1)] * 3).run), [7, 1, 1])
        self.assertLess(time.monotonic() - began, 10)

    def test_a_process_without_further_threads_can_run_a_batch(self) -> None:
        no_threads = mock.patch("annulus._sync.runtime.Threads.spawn", side_effect=RuntimeError("can't start new thread"))
        with Fake(results(written(0), written(1))) as fake, Client(fake.endpoint) as client, no_threads:
            self.assertEqual(puts(client, "ab").run(), [1, 1])


class Retries(unittest.TestCase):
    @both
    async def test_an_item_without_a_line_is_retried_with_its_key_and_age(self, user: User) -> None:
        truncated = lines(written(1, 7)) + b'{"index":0,"sta'
        for reply in (Reply(200, truncated), events(truncated)):
            with Fake(reply, ok(8)) as fake:
                self.assertEqual(await user.call(puts(user.connect(fake.endpoint), "ab").run), [8, 7])
                first, second = fake.next().json["items"][0]["put"], fake.next().headers
                self.assertEqual(second["idempotency-key"], first["idempotency_key"])
                self.assertRegex(second["idempotency-age"], "^[0-9]+ms$")

    @both
    async def test_retries_share_requests_and_have_an_age(self, user: User) -> None:
        store = FakeStore(user.cleanup)
        store.has_batches = True
        client = await routed(user, store)
        store.members[1].replies["/v1/batch"] = LOST
        self.assertEqual(await user.call(puts(client, [key_in(1)] * 200).run), [1] * 200)
        batches = [[each for each in member.accepted if each.method == "POST"] for member in store.members]
        first = [item["put"] for item in batches[1][0].json["items"]]
        retry = (batches[0] + batches[2])[0].json["items"][0]["put"]
        self.assertIn(retry["idempotency_key"], [item["idempotency_key"] for item in first])
        self.assertEqual(("idempotency_age_ms" in first[0], retry["idempotency_age_ms"] > 0), (False, True))

    @both
    async def test_a_rejected_retry_leaves_the_outcome_unknown(self, user: User) -> None:
        for status, name in ((403, "forbidden"), (409, "idempotency-forgotten"), (413, "value-too-large")):
            with Fake(LOST, problem(404, "unknown-path"), problem(status, name)) as fake:
                errors = await user.call(puts(user.connect(fake.endpoint), "ab").run)
                self.assertEqual([type(error) for error in errors], [OutcomeUnknown] * 2)

    @both
    async def test_temporary_results_are_retried(self, user: User) -> None:
        with Fake(results(failed(0, 429, "rate-limited"), written(1)), problem(503, "no-leader"), ok(2)) as fake:
            self.assertEqual(await user.call(puts(user.connect(fake.endpoint), "ab").run), [2, 1])

    @both
    async def test_a_silent_store_costs_one_timeout(self, user: User) -> None:
        with Fake(HANG) as fake:
            began = time.monotonic()
            errors = await user.call(puts(user.connect(fake.endpoint), range(3000)).run, timeout=2)
            self.assertLess(time.monotonic() - began, 3.8)
            self.assertEqual((type(errors[0]), type(errors[-1])), (OutcomeUnknown, Unavailable))

    @both
    async def test_closing_the_client_ends_the_retries(self, user: User) -> None:
        with Fake(problem(503, "no-leader", {"Retry-After": "100"})) as fake:
            client = user.connect(fake.endpoint, timeout=600)
            running = user.start(puts(client, "ab").run)
            await until(fake.count)
            await user.call(client.close)
            self.assertEqual([type(error) for error in await running], [Cancelled] * 2)

    def test_a_cancelled_batch_leaves_no_tasks(self) -> None:
        async def cancel(fake: Fake) -> None:
            running = asyncio.create_task(puts(AsyncClient(fake.endpoint, timeout=600), range(1000)).run())
            await until(fake.count)
            running.cancel()
            _, pending = await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task() or running}, timeout=TEST_TIMEOUT / 2)
            self.assertEqual((running.cancelled(), pending, fake.count()), (True, set(), 1))

        with Fake(HANG) as fake:
            asyncio.run(cancel(fake))

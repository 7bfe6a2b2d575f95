"""Batches, against servers that give prepared responses."""

import asyncio
import unittest
from typing import Any
from unittest import mock

from annulus import AsyncClient, Cancelled, Client, ConditionFailed, InvalidRequest, Item, LockLost

from .both import User, both, until
from .fake import HANG, TEST_TIMEOUT, Fake, Reply, granted, lines, ok, problem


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
    async def test_a_rejected_fence_ends_the_lease(self, user: User) -> None:
        with Fake(granted(), results(written(0), failed(1, 409, "stale-token"))) as fake:
            lock = await user.call(user.connect(fake.endpoint).lock("job").acquire)
            self.assertEqual([type(each) for each in await user.call(puts(lock, "ab").run)], [int, LockLost])
            self.assertEqual([type(each) for each in await user.call(puts(lock, "ab").run)], [LockLost, LockLost])
            self.assertEqual((lock.held, fake.count()), (False, 2))


class ThreadsAndTasks(unittest.TestCase):
    def test_a_process_without_further_threads_can_run_a_batch(self) -> None:
        no_threads = mock.patch("annulus._sync.runtime.Threads.spawn", side_effect=RuntimeError("can't start new thread"))
        with Fake(results(written(0), written(1))) as fake, Client(fake.endpoint) as client, no_threads:
            self.assertEqual(puts(client, "ab").run(), [1, 1])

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

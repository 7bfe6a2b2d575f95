"""A lock belongs to the code that acquired it, and each wait can be ended."""

import asyncio
import gc
import threading
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from annulus import Cancelled, Client, LockLost, OutcomeUnknown

from .both import User, both, until
from .fake import HANG, LOST, Fake, granted, ok, problem
from .fake_store import FakeStore


class Sharing(unittest.TestCase):
    @both
    async def test_an_object_rejects_a_second_holder_while_it_waits_holds_or_has_lost(self, user: User) -> None:
        (member,) = FakeStore(user.cleanup, 1).members
        member.replies["/v1/kv/a"] = problem(409, "stale-token")
        member.gate.clear()
        lock = user.connect(member.endpoint).lock("job", wait=60, shared=True)

        async def check_rejection() -> None:
            with self.assertRaisesRegex(RuntimeError, "for each thread or task"):
                await user.call(lock.acquire)

        first = user.start(lock.acquire)
        await until(lambda: member.accepted)
        await check_rejection()
        member.gate.set()
        await first
        await check_rejection()
        with self.assertRaises(LockLost):
            await user.call(lock.put, "a", "1")
        await check_rejection()

    def test_other_threads_can_use_and_release_a_lock(self) -> None:
        with Fake(granted(), ok()) as fake, Client(fake.endpoint) as store, ThreadPoolExecutor() as first, ThreadPoolExecutor() as second:
            lock = first.submit(store.lock("job", ttl=600).acquire).result()
            lock.put("a", "1")
            second.submit(lock.release).result()
            self.assertEqual([fake.next().method for _ in range(3)], ["POST", "PUT", "DELETE"])

    def test_a_block_whose_lock_was_released_does_not_share_the_next_token(self) -> None:
        with Fake(granted()) as fake, Client(fake.endpoint) as store, ThreadPoolExecutor() as pool, store.lock("job") as lock:
            lock.release()
            self.assertRaises(RuntimeError, pool.submit(lock.__enter__).result)
            lock.acquire()

    @both
    async def test_a_transaction_does_not_get_the_token_of_a_later_holder(self, user: User) -> None:
        with Fake(granted(token=7), ok(), granted(token=8), ok()) as fake:
            lock = await user.call(user.connect(fake.endpoint).lock("job", ttl=600).acquire)
            transaction = lock.transaction().put("a", "1")
            await user.call(lock.release)
            await user.call(lock.acquire)
            with self.assertRaises(LockLost):
                await user.call(transaction.run)
            await user.call(lock.release)


class Cancelling(unittest.TestCase):
    @both
    async def test_an_ended_wait_leaves_the_queue_and_releases_a_late_grant(self, user: User) -> None:
        for method in ("cancel", "release", "close"):
            with Fake(HANG, granted(), ok()) as fake:
                client = user.connect(fake.endpoint)
                lock = client.lock("job", wait=600)
                waiting = user.start(lock.acquire)
                await until(fake.count)
                await user.call(getattr(client if method == "close" else lock, method))
                with self.assertRaises(Cancelled):
                    await waiting
                await until(lambda: fake.count() >= 3)
                wait, leave, release = fake.next(), fake.next(), fake.next()
                self.assertEqual((leave.headers["idempotency-key"], leave.json["wait_ms"]), (wait.headers["idempotency-key"], 0))
                self.assertEqual((release.method, lock.held, lock.cancel()), ("DELETE", False, False))

    @both
    async def test_closing_the_client_ends_retries_and_keeps_an_unknown_outcome(self, user: User) -> None:
        busy = problem(503, "no-leader", {"Retry-After": "100"})
        for replies, expected in (([busy], Cancelled), ([LOST, busy], OutcomeUnknown)):
            with Fake(*replies) as fake:
                client = user.connect(fake.endpoint, timeout=600)
                put = user.start(client.put, "a", "1")
                await until(lambda: fake.count() == len(replies))
                await user.call(client.close)
                with self.assertRaises(expected):
                    await put

    @both
    async def test_a_lock_is_renewed_after_its_client_is_closed(self, user: User) -> None:
        with Fake(granted()) as fake:
            client = user.connect(fake.endpoint)
            lock = await user.call(client.lock("job", ttl=0.3).acquire)
            await user.call(client.close)
            await until(lambda: fake.count() >= 4)
            await user.call(lock.release)


class Reachability(unittest.TestCase):
    @both
    async def test_a_lock_without_a_reference_is_neither_renewed_nor_released(self, user: User) -> None:
        (member,) = FakeStore(user.cleanup, 1).members
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            await user.call(user.connect(member.endpoint).lock("forgotten", ttl=0.3).acquire)
            await until(lambda: gc.collect() >= 0 and any("'forgotten' expires" in str(each.message) for each in caught))
        self.assertEqual(member.count_of("DELETE", "/v1/locks/forgotten"), 0)

    @both
    async def test_an_event_a_callback_and_a_transaction_keep_a_lock(self, user: User) -> None:
        (member,) = FakeStore(user.cleanup, 1).members
        client, called = user.connect(member.endpoint), threading.Event()

        async def acquire(name: str, **options: Any) -> Any:
            return await user.call(client.lock(name, ttl=0.3, **options).acquire)

        lost, transaction = (await acquire("event")).lost, (await acquire("transaction")).transaction()
        await acquire("callback", on_lost=lambda _: called.set())
        gc.collect()
        paths = [f"/v1/locks/{name}/renew" for name in ("event", "transaction", "callback")]
        await until(lambda: all(member.count_of("POST", path) >= 4 for path in paths))
        member.replies = dict.fromkeys(paths, problem(409, "lock-not-held"))
        member.replies["/v1/txn"] = problem(409, "stale-token")
        await asyncio.gather(user.call(lost.wait), until(called.is_set))
        with self.assertRaises(LockLost):
            await user.call(transaction.put("a", "1").run)

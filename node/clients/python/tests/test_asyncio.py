"""The behaviour that only `AsyncClient` has."""

import asyncio
import contextlib
import gc
import inspect
import itertools
import threading
import unittest
from collections.abc import Awaitable, Callable, Iterator
from typing import Any
from unittest import mock

import annulus
from annulus import AsyncClient, LockLost

from .both import until
from .fake import HANG, TEST_TIMEOUT, Fake, Reply, event, granted, ok, problem
from .fake_store import FakeStore


async def is_cancelled_after(steps: int, operation: Awaitable[object]) -> bool:
    """Cancels an operation after some steps of the event loop. Returns false if it has ended before."""
    task = asyncio.ensure_future(operation)
    for _ in range(steps):
        await asyncio.sleep(0.0001)
    was_running = task.cancel()
    await asyncio.wait([task])
    assert task.cancelled() == was_running, "the cancellation was lost"
    return was_running


class Interface(unittest.TestCase):
    def test_both_clients_have_the_same_methods_and_arguments(self) -> None:
        def methods(kind: type) -> dict[str, Any]:
            public = (pair for pair in inspect.getmembers(kind, inspect.isfunction) if pair[0] == "__init__" or pair[0][0] != "_")
            return {name: list(inspect.signature(method).parameters.values()) for name, method in public if name != "aclose"}

        self.assertEqual(methods(annulus.Client), methods(AsyncClient))
        for name in ("Lock", "Transaction", "Moment", "Watch", "Follower"):
            self.assertEqual(methods(getattr(annulus, name)).keys(), methods(getattr(annulus, f"Async{name}")).keys())

    def test_a_client_can_be_created_before_its_event_loop(self) -> None:
        async def put() -> int:
            async with client:
                return await client.put("a", "1")

        with Fake(ok(3)) as fake:
            client = AsyncClient(fake.endpoint)
            self.assertEqual([asyncio.run(put()) for _ in range(2)], [3, 3])


class Cancellation(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        cleanup = contextlib.AsyncExitStack()
        self.addAsyncCleanup(cleanup.aclose)
        (self.member,) = FakeStore(cleanup, 1).members

    async def cancel_at_each_step(self, use: Callable[[AsyncClient], Awaitable[object]], check: Callable[[], None] = lambda: None) -> None:
        for steps in itertools.chain(range(30), (2**power for power in range(5, 15))):
            async with AsyncClient(self.member.endpoint) as client:
                was_cancelled = await is_cancelled_after(steps, use(client))
                await client.put("a", "1")
            check()
            if not was_cancelled:
                return

    async def test_calls_and_watches_can_be_cancelled_at_each_step(self) -> None:
        async def watch(client: AsyncClient) -> None:
            async with client.watch() as events:
                await events.__anext__()

        await self.cancel_at_each_step(lambda client: client.put("a", "1"))
        await self.cancel_at_each_step(watch)

    async def test_a_block_that_is_cancelled_at_any_step_releases_its_lock(self) -> None:
        names = (f"job{number}" for number in itertools.count())

        async def hold(client: AsyncClient) -> None:
            async with client.lock(next(names), wait=60):
                await asyncio.sleep(0)

        def check() -> None:
            acquired, released = ({each.path for each in self.member.accepted if each.method == method} for method in ("POST", "DELETE"))
            self.assertEqual(acquired, released)

        with mock.patch("annulus._lock.LEAVE_TIMEOUT", TEST_TIMEOUT):
            await self.cancel_at_each_step(hold, check)

    async def test_a_release_continues_after_repeated_cancellations(self) -> None:
        with Fake(HANG, problem(503, "no-leader"), granted(), ok()) as fake, mock.patch("annulus._lock.LEAVE_TIMEOUT", TEST_TIMEOUT):
            async with AsyncClient(fake.endpoint) as client:
                waiting = asyncio.create_task(client.lock("job", wait=600).acquire())
                await until(fake.count)
                while waiting.cancel():
                    await asyncio.sleep(0)
            self.assertEqual([fake.next().method for _ in range(fake.count())], ["POST", "POST", "POST", "DELETE"])

    async def test_a_cancelled_read_keeps_the_connection_and_loses_no_event(self) -> None:
        def parts() -> Iterator[bytes]:
            yield event("progress", "0")
            was_cancelled.wait(TEST_TIMEOUT)
            yield event("progress", "1") + event("progress", "2")

        was_cancelled = threading.Event()
        with Fake(Reply(200, parts=parts(), hang=True)) as fake, mock.patch("annulus._watch.LONGEST_SILENCE", TEST_TIMEOUT):
            async with AsyncClient(fake.endpoint) as client, client.watch() as watch:
                await watch.__anext__()
                for steps in range(5):
                    self.assertTrue(await is_cancelled_after(steps, watch.__anext__()))
                was_cancelled.set()
                self.assertEqual(sorted(each.id for each in await asyncio.gather(watch.__anext__(), watch.__anext__())), ["1", "2"])
            self.assertEqual(fake.count(), 1)

    async def test_a_watch_can_be_opened_by_a_loop(self) -> None:
        async with AsyncClient(self.member.endpoint) as client:
            async for first in client.watch():
                self.assertEqual(first.id, "p")
                await client.close()

    async def test_the_client_starts_no_thread(self) -> None:
        start = threading.Thread.start

        def start_elsewhere(thread: threading.Thread) -> None:
            self.assertIsNot(threading.current_thread(), threading.main_thread())
            start(thread)

        with mock.patch.object(threading.Thread, "start", start_elsewhere):
            async with AsyncClient(self.member.endpoint) as client, client.lock("job") as lock, client.watch():
                await lock.put("a", "1")

    async def test_a_coroutine_and_a_task_without_a_reference_learn_of_a_loss(self) -> None:
        errors: asyncio.Queue[object] = asyncio.Queue()

        async def hold() -> None:
            await errors.put(await (await client.lock("b", ttl=0.3).acquire()).lost.wait())

        async with AsyncClient(self.member.endpoint) as client:
            await client.lock("a", ttl=0.3, on_lost=errors.put).acquire()
            asyncio.ensure_future(hold())
            await until(lambda: gc.collect() >= 0 and self.member.count_of("POST", "/v1/locks/b/renew") >= 3)
            self.member.replies = dict.fromkeys(("/v1/locks/a/renew", "/v1/locks/b/renew"), problem(409, "lock-not-held"))
            self.assertEqual({type(await asyncio.wait_for(errors.get(), TEST_TIMEOUT)) for _ in range(2)}, {LockLost, bool})

"""Runs one test with both clients."""

import asyncio
import contextlib
import functools
import inspect
import unittest
from collections.abc import Awaitable, Callable
from typing import Any
from unittest import mock

from annulus import AsyncClient, Client

from .fake import TEST_TIMEOUT, wait_for


class User:
    """Creates clients of one class, and calls their methods from a task."""

    def __init__(self, kind: type[Client] | type[AsyncClient], cleanup: contextlib.AsyncExitStack) -> None:
        self.kind = kind
        self.cleanup = cleanup

    def connect(self, *endpoints: Any, **options: Any) -> Any:
        """Returns a client that begins with the first endpoint, and is closed after the test."""
        with mock.patch("random.randrange", return_value=0):
            client = self.kind(*endpoints, **options)
        self.cleanup.push_async_callback(self.call, client.close)
        return client

    async def call(self, function: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
        if self.kind is Client:
            return await asyncio.to_thread(function, *arguments, **named)
        result = function(*arguments, **named)
        return await result if inspect.isawaitable(result) else result

    def start(self, function: Callable[..., Any], *arguments: Any, **named: Any) -> asyncio.Task[Any]:
        return asyncio.create_task(self.call(function, *arguments, **named))

    async def next(self, iterator: Any) -> Any:
        """Returns the next value, or `None` at the end."""
        if self.kind is Client:
            return await self.call(next, iterator, None)
        with contextlib.suppress(StopAsyncIteration):
            return await iterator.__anext__()

    async def all(self, iterator: Any) -> Any:
        return await self.call(list, iterator) if self.kind is Client else [each async for each in iterator]


async def until(condition: Callable[[], object]) -> None:
    await asyncio.to_thread(wait_for, condition)


def both[Case: unittest.TestCase](steps: Callable[[Case, User], Awaitable[None]]) -> Callable[[Case], None]:
    """Converts a coroutine into a test of `Client` and of `AsyncClient`."""

    async def run(case: Case, kind: type[Client] | type[AsyncClient]) -> None:
        async with contextlib.AsyncExitStack() as cleanup:
            await asyncio.wait_for(steps(case, User(kind, cleanup)), 4 * TEST_TIMEOUT)

    @functools.wraps(steps)
    def test(case: Case) -> None:
        for kind in (Client, AsyncClient):
            with case.subTest(kind.__name__):
                asyncio.run(run(case, kind))

    return test

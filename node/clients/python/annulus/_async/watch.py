"""Asynchronous iterators over changes."""

import asyncio
from collections.abc import AsyncIterator
from types import TracebackType
from typing import Self

from .._events import Event
from .._source import Source
from .._wire import Item
from .opening import Opening
from .runtime import Tasks


class _Changes[T]:
    """Reads each value in a task of its own. If the reader is cancelled, that task continues, and the next read gets its value."""

    def __init__(self, source: Source[T], tasks: Tasks) -> None:
        self._source = source
        self._tasks = tasks
        self._reading: asyncio.Task[T | None] | None = None

    async def close(self) -> None:
        """Ends the iteration, also while another task waits."""
        self._source.close()
        if self._reading is not None:
            await asyncio.wait([self._reading])

    aclose = close

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        while True:
            reading = self._reading = self._reading or self._tasks.start(self._source.next(), "annulus-watch")
            await asyncio.wait([reading])
            # Otherwise another reader has taken the value.
            if self._reading is reading:
                break
        self._reading = None
        value = reading.result()
        if value is None or self._source.closed.is_set:
            raise StopAsyncIteration
        return value

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        await self.close()

    def __del__(self) -> None:
        self._source.close()


class AsyncWatch(_Changes[Event]):
    """The changes of keys and locks, for `async for`. `AsyncClient.watch` opens one. A cancelled read loses no event. See `Watch`."""


class AsyncFollower(_Changes[dict[str, Item]]):
    """The states of the keys with a prefix, for `async for`. `AsyncClient.follow` creates one. See `Follower`."""


class OpeningWatch(Opening[AsyncWatch]):
    """Opens a watch with `await`, `async with` or `async for`."""

    async def __aiter__(self) -> AsyncIterator[Event]:
        async with self as watch:
            async for event in watch:
                yield event

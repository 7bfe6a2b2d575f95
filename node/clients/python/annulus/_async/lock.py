"""Locks for tasks."""

import asyncio
from collections.abc import Callable
from types import TracebackType
from typing import Literal

from .._lease import LONGEST_SLEEP, Lease
from .._lock import LockView
from .._writes import Writer
from .writes import AsyncWrites


class AsyncLost(asyncio.Event):
    """Is set at the end of the lease, even if the event loop was blocked and no task has noticed the end yet."""

    def __init__(self, lease: Lease) -> None:
        super().__init__()
        self._lease = lease

    def is_set(self) -> bool:
        return bool(self._lease.loss()) or super().is_set()

    async def wait(self) -> Literal[True]:
        # The timer keeps the waiting task alive, and with it the lock, even if the program has no reference to the task.
        while not await self._lease.ends_within(LONGEST_SLEEP):
            pass
        return await super().wait()


class AsyncLock(LockView[asyncio.Event], AsyncWrites):
    """A lock that one client holds at a time. `AsyncClient.lock` creates one. Use it with `async with`. See `Lock`.

    A task renews the lock. So the program loses it if it blocks the event loop for longer than the lease.
    """

    async def acquire(self) -> AsyncLock:
        """Waits until the lock is held. A cancelled task leaves the queue, and releases a lock that was granted meanwhile."""
        await self._state.acquire()
        return self

    async def release(self) -> None:
        """Releases the lock, even if the task is cancelled meanwhile. Raises `LockLost` if the lock was lost before."""
        await self._state.release()

    async def __aenter__(self) -> AsyncLock:
        await self._state.acquire(for_block=True)
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        await self._state.end_block(error)

    def _writer(self) -> Writer:
        return self._state.grant()

    def _later_writer(self) -> Callable[[], Writer]:
        return self._state.bound_grant()

"""The read operations of `AsyncClient` and `AsyncMoment`."""

from collections.abc import AsyncIterator
from types import TracebackType

from .._moment import Snapshot
from .._reads import Pages, Reads
from .._wire import Data, Item


class AsyncReadable:
    """Operations that read."""

    _reads: Reads

    async def get(self, key: Data, *, timeout: float | None = None) -> Item | None:
        """Returns a key with its value, or `None` if it does not exist."""
        return await self._reads.get(key, timeout)

    def scan(
        self, prefix: Data = "", *, start: Data | None = None, timeout: float | None = None, snapshot: bool = True
    ) -> AsyncIterator[Item]:
        """Yields the keys that begin with `prefix` with their values, for `async for`. See `Client.scan`."""
        return _items(self._reads.pages(prefix, start, True, timeout, snapshot))

    def keys(
        self, prefix: Data = "", *, start: Data | None = None, timeout: float | None = None, snapshot: bool = True
    ) -> AsyncIterator[str]:
        """Yields the keys that begin with `prefix` without their values. Otherwise it is like `scan`."""
        return (item.key async for item in _items(self._reads.pages(prefix, start, False, timeout, snapshot)))


class AsyncMoment(AsyncReadable):
    """A snapshot of all keys. `AsyncClient.moment` creates one, and an `async with` block ends it. See `Moment`."""

    def __init__(self, snapshot: Snapshot) -> None:
        self.id = snapshot.id
        self._snapshot = snapshot
        self._reads = snapshot.reads

    async def end(self, *, timeout: float | None = None) -> None:
        """Ends the moment for all clients, which frees its disk space."""
        await self._snapshot.end(timeout)

    async def __aenter__(self) -> AsyncMoment:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        await self._snapshot.end_or_expire()


async def _items(pages: Pages) -> AsyncIterator[Item]:
    while page := await pages.next():
        for item in page.items:
            yield item

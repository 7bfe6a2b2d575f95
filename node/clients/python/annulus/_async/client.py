"""The client of a store for asyncio."""

from collections.abc import Callable
from types import TracebackType

from .._calls import Calls
from .._credentials import File
from .._errors import LockLost
from .._follow import StateSource
from .._lock import LockOptions, LockState
from .._moment import Snapshot
from .._reads import Reads
from .._watch import EventSource, Names, watch_query
from .._wire import Data, Listing
from .._writes import Writer
from .lock import AsyncLock, AsyncLost
from .opening import Opening
from .reads import AsyncMoment, AsyncReadable
from .runtime import Tasks
from .watch import AsyncFollower, AsyncWatch, OpeningWatch
from .writes import AsyncWrites


class AsyncClient(AsyncReadable, AsyncWrites):
    """A client of one store for asyncio, with the arguments and operations of `Client`. The tasks of one event loop can share it.

    A task can be cancelled at any `await`. Use the client with `async with`, or await `close`.
    """

    def __init__(
        self,
        *endpoints: str,
        timeout: float = 10.0,
        fence: str | None = None,
        ca: File = None,
        token_file: File = None,
        cert: File = None,
        cert_key: File = None,
        discover: bool = True,
    ) -> None:
        self._tasks = Tasks()
        self._calls = Calls(
            self._tasks, endpoints, timeout=timeout, discover=discover, ca=ca, token_file=token_file, cert=cert, cert_key=cert_key
        )
        self._reads = Reads(self._calls)
        self._writes = Writer(self._calls, fence)

    async def listing(self, prefix: Data = "", *, values: bool = True, timeout: float | None = None) -> Listing:
        """Returns all keys that begin with `prefix`, and an id for a watch. See `Client.listing`."""
        return await self._reads.listing(prefix, values, timeout)

    def watch(
        self,
        prefix: Names = None,
        *,
        key: Names = None,
        lock: Names = None,
        lock_prefix: Names = None,
        values: bool = False,
        current: bool = False,
        after: str | None = None,
        timeout: float | None = None,
    ) -> OpeningWatch:
        """Opens a watch with `async with`, `await` or `async for`. It receives every change after that. See `Client.watch`."""
        query = watch_query(prefix, key, lock, lock_prefix, values=values, current=current)

        async def open_watch() -> AsyncWatch:
            source = EventSource(self._calls, query, after)
            await source.open(timeout)
            return AsyncWatch(source, self._tasks)

        return OpeningWatch(open_watch)

    def follow(self, prefix: Data, *, interval: float | None = None) -> AsyncFollower:
        """Yields all keys that begin with `prefix`, now and after each change, for `async for`. See `Client.follow`."""
        return AsyncFollower(StateSource(self._calls, prefix, interval), self._tasks)

    async def touch(self, key: Data, *, ttl: float | None, timeout: float | None = None) -> bool:
        """Sets the remaining time of a key, and returns whether the key exists. See `Client.touch`."""
        return await self._writes.touch(key, ttl, timeout)

    def moment(self, *, keep: float = 300.0, timeout: float | None = None) -> Opening[AsyncMoment]:
        """Creates a snapshot with `async with` or `await`. See `Client.moment`."""

        async def create() -> AsyncMoment:
            return AsyncMoment(await Snapshot.create(self._calls, keep, timeout))

        return Opening(create)

    def open_moment(self, id: str) -> AsyncMoment:
        """Returns the moment with this id, without a request."""
        return AsyncMoment(Snapshot(self._calls, id))

    def lock(
        self,
        name: Data,
        *,
        ttl: float = 10.0,
        wait: float = 0.0,
        shared: bool = False,
        owner: str | None = None,
        description: str = "",
        on_lost: Callable[[LockLost], object] | None = None,
        timeout: float | None = None,
    ) -> AsyncLock:
        """Returns a lock that is not acquired yet, for `async with`. See `Client.lock`.

        `on_lost` runs in a task of its own, and can be a coroutine function.
        """
        return AsyncLock(LockState(self._calls, LockOptions(name, ttl, wait, shared, owner, description, on_lost), timeout, AsyncLost))

    async def close(self) -> None:
        """Closes the client as `Client.close` does, and waits for the releases that are in progress."""
        self._calls.close()
        await self._tasks.join()

    aclose = close

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        await self.close()

    def _writer(self) -> Writer:
        return self._writes

"""The synchronous client of a store."""

import inspect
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
from .lock import Lock, Lost
from .reads import Moment, Readable
from .runtime import Threads, run
from .watch import Follower, Watch
from .writes import Writes


class Client(Readable, Writes):
    """A client of one store. Threads can share it, and it works after a `fork`.

    `endpoints` are addresses of members or of a sidecar, such as `127.0.0.1:7070`. Without any, `$ANNULUS_ENDPOINT` has them, separated by
    commas, and the default is `127.0.0.1:7070`. The client discovers the other members, and sends each request to its leader if it can
    reach that. With `discover=False`, it uses only the endpoints.

    `timeout` is the time in seconds that each call may take with all its retries. Each method can set another one.

    `fence` makes all writes depend on a lock that another process holds. It has the form of `Lock.fence` and of `$ANNULUS_FENCE`, which
    `annulus lock` sets for its command. The store rejects `touch` then, because a remaining time cannot depend on a lock.

    `ca` is the CA bundle that verifies members, in place of the system's root certificates. `token_file`, or `cert` with `cert_key`,
    identifies this client. All four are paths of files, which are read again when they change. The defaults are `$ANNULUS_CA`,
    `$ANNULUS_TOKEN_FILE`, `$ANNULUS_CERT` and `$ANNULUS_CERT_KEY`; an empty path turns off the default. With any of these files, or with an
    `https://` endpoint, all endpoints use TLS.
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
        self._calls = Calls(
            Threads(), endpoints, timeout=timeout, discover=discover, ca=ca, token_file=token_file, cert=cert, cert_key=cert_key
        )
        self._reads = Reads(self._calls)
        self._writes = Writer(self._calls, fence)

    def listing(self, prefix: Data = "", *, values: bool = True, timeout: float | None = None) -> Listing:
        """Returns all keys that begin with `prefix`, and an id from which a watch receives every later change.

        `timeout` applies to each request. With more than one page of keys, the watch can repeat changes that the listing already shows.
        """
        return run(self._reads.listing(prefix, values, timeout))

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
    ) -> Watch:
        """Opens a watch, which receives every change after this call has returned. Use it with `with`.

        `prefix`, `key`, `lock` and `lock_prefix` each take one name or a list, up to 64 in total. Without any, the watch covers all keys.
        With `values`, each `PutEvent` has its value.

        `after` is the id of an event or of a listing, after which the watch continues. Without it, the watch starts now. With `current`, it
        then sends a `ResetEvent` and the current state first.

        `timeout` applies only to this call. If members of an older release are in the store, it raises `InvalidRequest` with the problem
        `update-unfinished`.
        """
        source = EventSource(self._calls, watch_query(prefix, key, lock, lock_prefix, values=values, current=current), after)
        run(source.open(timeout))
        return Watch(source)

    def follow(self, prefix: Data, *, interval: float | None = None) -> Follower:
        """Yields all keys that begin with `prefix`: first as they are now, then after each change.

        A watch reports the changes. If several changes happen between two listings, it yields the last state. `interval` is the shortest
        time in seconds between two listings. The default is 0.05, or 1 if the store has no watches and the client must poll.

        While the store is unavailable, it waits. It ends when it or the client is closed.
        """
        return Follower(StateSource(self._calls, prefix, interval))

    def touch(self, key: Data, *, ttl: float | None, timeout: float | None = None) -> bool:
        """Sets the remaining time of a key in seconds, without a new version. With `None`, the key no longer expires.

        Returns whether the key exists.
        """
        return run(self._writes.touch(key, ttl, timeout))

    def moment(self, *, keep: float = 300.0, timeout: float | None = None) -> Moment:
        """Creates a snapshot with all acknowledged writes, and with each transaction completely or not at all. Use it with `with`.

        The store keeps it for `keep` seconds, or until it is ended.
        """
        return Moment(run(Snapshot.create(self._calls, keep, timeout)))

    def open_moment(self, id: str) -> Moment:
        """Returns the moment with this id, without a request."""
        return Moment(Snapshot(self._calls, id))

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
    ) -> Lock:
        """Returns a lock that is not acquired yet. Use it with `with`.

        `ttl` is the lease in seconds: if this process ends without a release, other clients get the lock after that time. `wait` is the
        time to wait for the lock; `math.inf` means no limit. `timeout` is the time for the response in addition to the wait.

        With `shared`, several clients can hold the lock if all of them set this option.

        `owner` and `description` are shown in lock listings. The default owner is the name of the host and the process id.
        `on_lost` is called in another thread if the lock is lost.
        """
        if inspect.iscoroutinefunction(on_lost):
            raise TypeError("`on_lost` must be a plain function; a coroutine function needs `AsyncClient`")
        return Lock(LockState(self._calls, LockOptions(name, ttl, wait, shared, owner, description, on_lost), timeout, Lost))

    def close(self) -> None:
        """Closes the connections, and ends watches, followers, retries and waits for locks.

        Locks that are held stay held, and later calls still work.
        """
        self._calls.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        self.close()

    def _writer(self) -> Writer:
        return self._writes

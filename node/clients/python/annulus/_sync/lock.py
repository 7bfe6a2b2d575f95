"""Locks for threads."""

import threading
from collections.abc import Callable
from types import TracebackType

from .._lease import Lease
from .._lock import LockView
from .._writes import Writer
from .runtime import run
from .writes import Writes


class Lost(threading.Event):
    """Is set at the end of the lease, even if the process was paused and no thread has noticed the end yet."""

    def __init__(self, lease: Lease) -> None:
        super().__init__()
        self._lease = lease

    def is_set(self) -> bool:
        return bool(self._lease.loss()) or super().is_set()


class Lock(LockView[threading.Event], Writes):
    """A lock that one client holds at a time. `Client.lock` creates one.

    Use it with `with`, or call `acquire` and `release`. While it is held, a thread renews it, and its methods `put`, `delete`,
    `delete_prefix`, `increment`, `transaction` and `batch` write only if the lock is still held.

    The object serves one holder at a time, which can use and release it in any thread. It is no longer renewed once the program has no
    reference to it or to `lost`, unless it has `on_lost`.
    """

    def acquire(self) -> Lock:
        """Waits until the lock is held.

        Raises `LockHeld` if another client still holds it when the wait is over, and `RuntimeError` if this object is in use.
        """
        run(self._state.acquire())
        return self

    def release(self) -> None:
        """Releases the lock, so that the next client can get it at once. If `acquire` still waits, it is like `cancel`.

        If the store does not respond, the lock is free when its lease has expired. Raises `LockLost` if the lock was lost before.
        """
        run(self._state.release())

    def __enter__(self) -> Lock:
        run(self._state.acquire(for_block=True))
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        run(self._state.end_block(error))

    def _writer(self) -> Writer:
        return self._state.grant()

    def _later_writer(self) -> Callable[[], Writer]:
        return self._state.bound_grant()

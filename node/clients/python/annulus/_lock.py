"""Locks: a lease that a background thread renews.

```text
 acquire ──▶ held ──release──▶ free for the next client
              │ renewed at a third of the lease
              └──the lease is over, or the store reports that it is not held──▶ lost, permanently
```

The lease counts from the moment when the request was sent, which is before the store starts to count. A hundredth of it is left out, for
clocks that run at different rates. So the lock counts as lost here before another client can get it.
"""

from __future__ import annotations

import contextlib
import json
import os
import socket
import threading
from collections.abc import Callable
from types import TracebackType
from typing import Any, TypeVar

from . import _clock
from ._calls import Again, Calls, Effect, Request, random_name
from ._errors import AnnulusError, LockHeld, LockLost, OutcomeUnknown, Unavailable
from ._transport import Response
from ._wire import Data, segment, to_bytes, to_ms, to_text
from ._writes import Writes

T = TypeVar("T")

LONGEST_WAIT_MS = 86_400_000
LEAVE_TIMEOUT = 2.0
"""Time in seconds for leaving the queue of a lock after the program interrupts the wait."""
LONGEST_SLEEP = 1.0
"""The timers of threads stop while the machine is suspended, so the lease is checked at least this often."""


class _Lease:
    """The lease of a lock. Once expired, it never becomes valid again."""

    def __init__(self, token: int, ends: float) -> None:
        self.token = token
        self.lost = _Lost(self)
        self.changed = threading.Condition()
        self.released = False
        self._process = os.getpid()
        self._ends = ends
        self._loss = ""
        self._last_error = ""

    def loss(self) -> str:
        """Returns why the lock is lost, or an empty string."""
        # Another thread may have owned the condition at the moment of the fork.
        if self.is_inherited():
            return "the lock belongs to the parent process"
        with self.changed:
            if not self._loss and not self.released and self.left() <= 0:
                self._lose(f"its lease has expired{self._last_error}")
            return self._loss

    def is_inherited(self) -> bool:
        """Returns whether this is a forked process, which has no threads that renew the lease."""
        return os.getpid() != self._process

    def left(self) -> float:
        """Returns the remaining time in seconds."""
        return self._ends - _clock.now()

    def lose(self, reason: str) -> None:
        """The store reports that the lock is not held."""
        with self.changed:
            if not self._loss and not self.released:
                self._lose(reason)

    def extend(self, ends: float) -> None:
        """A renewal succeeded."""
        if not self.loss():
            with self.changed:
                self._ends, self._last_error = max(self._ends, ends), ""

    def note(self, last_error: str) -> None:
        """A renewal failed, which may explain the loss later."""
        self._last_error = f": {last_error}"

    def release(self) -> None:
        """Ends the renewals."""
        with self.changed:
            self.released = True
            self.changed.notify_all()

    def _lose(self, reason: str) -> None:
        self._loss = reason
        self.lost.set()
        self.changed.notify_all()


class _Lost(threading.Event):
    """Is set at the end of the lease, even if the process was paused and no thread has noticed the end yet."""

    def __init__(self, lease: _Lease) -> None:
        super().__init__()
        self._lease = lease

    def is_set(self) -> bool:
        return bool(self._lease.loss()) or super().is_set()


class Lock(Writes):
    """A lock that one client holds at a time. `Client.lock` creates one.

    Use it with `with`, or call `acquire` and `release`. While it is held, a thread renews it, and its methods `put`, `delete`,
    `delete_prefix`, `increment` and `transaction` write only if the lock is still held.
    """

    def __init__(
        self,
        calls: Calls,
        name: Data,
        *,
        ttl: float,
        wait: float,
        shared: bool,
        owner: str | None,
        description: str,
        on_lost: Callable[[LockLost], object] | None,
        timeout: float | None,
    ) -> None:
        self.name = to_text(to_bytes(name))
        self._calls = calls
        self._timeout = timeout
        self._ttl = ttl
        self._wait = wait
        self._mode = "shared" if shared else "exclusive"
        self._owner = owner
        self._description = description
        self._on_lost = on_lost
        self._path = f"/v1/locks/{segment(to_bytes(name))}"
        self._lease: _Lease | None = None

    @property
    def token(self) -> int:
        """The number of this lease. A later holder of the lock has a higher one."""
        return self._held().token

    @property
    def fence(self) -> str:
        """The lock and its token, as `Client(fence=…)` and `annulus put --fence` take it."""
        return f"{segment(to_bytes(self.name))}={self.token}"

    @property
    def lost(self) -> threading.Event:
        """An event that is set when the lock is lost."""
        return self._held().lost

    @property
    def held(self) -> bool:
        """Returns whether the lock is held now."""
        return self._lease is not None and not self._lease.loss()

    def acquire(self) -> Lock:
        """Waits until the lock is held.

        Raises `LockHeld` if another client still holds it when the wait is over.
        """
        if self._lease is not None:
            raise RuntimeError("the lock was acquired already")
        headers = {"Idempotency-Key": random_name()}
        until = _clock.now() + self._wait
        while self._lease is None:
            try:
                lease = self._calls.call(self._acquire_request(headers, until), self._read_grant, self._timeout)
            except LockHeld:
                # The store limits a wait to a day.
                if until - _clock.now() <= 0:
                    raise
            except AnnulusError:
                raise
            except BaseException:
                with contextlib.suppress(AnnulusError):
                    self._leave(headers)
                raise
            else:
                self._lease = lease
        for work in (self._renew, self._watch):
            threading.Thread(target=work, args=(self._lease,), name=f"annulus-lock{work.__name__}", daemon=True).start()
        return self

    def release(self) -> None:
        """Releases the lock, so that the next client can get it at once.

        If the store does not respond, the lock is free when its lease has expired. Raises `LockLost` if the lock was lost before.
        """
        lease = self._held()
        self._lease = None
        if lease.is_inherited():
            return
        loss = lease.loss()
        lease.release()
        if loss:
            raise LockLost(f"the lock was lost before its release: {loss}")
        with contextlib.suppress(Unavailable, OutcomeUnknown):
            self._free(lease.token, max(min(lease.left(), self._calls.timeout), 0.1))

    def __enter__(self) -> Lock:
        return self.acquire()

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        try:
            self.release()
        except LockLost:
            # The error that ended the block is more important.
            if error is None:
                raise

    def _held(self) -> _Lease:
        if self._lease is None:
            raise RuntimeError("the lock is not acquired")
        return self._lease

    def _call(self, request: Request, read: Callable[[Response], T], timeout: float | None) -> T:
        lease = self._held()
        loss = lease.loss()
        if loss:
            raise LockLost(f"the lock is lost: {loss}; nothing was changed")
        if request.effect is not Effect.READ:
            request.headers["Annulus-Fence"] = self.fence
        try:
            return self._calls.call(request, read, timeout)
        except LockLost as error:
            lease.lose(str(error))
            raise

    def _acquire_request(self, headers: dict[str, str], until: float) -> Request:
        params: dict[str, Any] = {
            "owner": self._owner or f"{socket.gethostname()}/{os.getpid()}",
            "description": self._description,
            "mode": self._mode,
            "ttl_ms": to_ms(self._ttl),
        }

        def waiting() -> tuple[bytes, float]:
            wait = max(until - _clock.now(), 0)
            return json.dumps({**params, "wait_ms": int(min(wait * 1000, LONGEST_WAIT_MS))}).encode(), wait

        return Request("POST", self._path, Effect.WRITE, headers=headers, waiting=waiting)

    def _read_grant(self, response: Response) -> _Lease:
        granted = json.loads(response.body)
        lease = _Lease(int(granted["token"]), _ends(response, granted))
        if lease.left() <= 0:
            raise Again("the response came after the end of the lease")
        return lease

    def _leave(self, headers: dict[str, str]) -> None:
        """Gives up the place in the queue, or the lock if it was already granted."""
        with contextlib.suppress(LockHeld):
            lease = self._calls.call(self._acquire_request(headers, 0), self._read_grant, LEAVE_TIMEOUT)
            self._free(lease.token, LEAVE_TIMEOUT)

    def _free(self, token: int, timeout: float) -> None:
        # A retry succeeds for two minutes, but members of older releases reject it. So if it is rejected, the lock was not lost.
        request = Request("DELETE", self._path, Effect.TRANSACTION, f"token={token}")
        self._calls.call(request, lambda _: None, timeout)

    def _renew(self, lease: _Lease) -> None:
        """Renews the lease until it is over. One call retries the request until then."""
        body = json.dumps({"token": lease.token, "ttl_ms": to_ms(self._ttl)}).encode()
        pause = self._ttl / 3
        while not _ended(lease, pause):
            request = Request("POST", f"{self._path}/renew", Effect.WRITE, body=body)
            try:
                lease.extend(self._calls.call(request, lambda it: _ends(it, json.loads(it.body)), max(lease.left(), 0.01)))
                pause = self._ttl / 3
            except LockLost as error:
                lease.lose(str(error))
            except AnnulusError as error:
                lease.note(str(error))
                pause = self._ttl / 50

    def _watch(self, lease: _Lease) -> None:
        """Reports the loss of the lock at once, even while a renewal waits for its response."""
        while not _ended(lease, min(lease.left(), LONGEST_SLEEP)):
            pass
        if lease.loss() and self._on_lost is not None:
            self._on_lost(LockLost(f"the lock is lost: {lease.loss()}"))


def _ended(lease: _Lease, after: float) -> bool:
    """Waits, and returns whether the lock was released or lost by then."""
    with lease.changed:
        lease.changed.wait_for(lambda: lease.released or lease.loss(), max(after, 0))
    return lease.released or bool(lease.loss())


def _ends(response: Response, granted: dict[str, Any]) -> float:
    return response.sent + int(granted["valid_ms"]) / 1000 * 0.99

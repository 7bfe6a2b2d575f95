"""The lease of an acquired lock, and its renewals in the background.

```text
 acquire ──▶ held ──release──▶ free for the next client
              │ renewed at a third of the lease, while the program can reach the lock
              └──the lease is over, or the store reports that it is not held──▶ lost, permanently
```

The lease counts from the moment when the request was sent, which is before the store starts to count. A hundredth of it is left out, for
clocks that run at different rates. So the lock counts as lost here before another client can get it.
"""

import json
import os
import threading
import warnings
import weakref
from collections.abc import Callable
from typing import Protocol

from . import _clock
from ._calls import Calls
from ._errors import AnnulusError, LockLost
from ._http import Response
from ._retry import Effect, Request
from ._runtime import Flag
from ._wire import segment, to_text

LONGEST_SLEEP = 1.0
"""Timers stop while the machine is suspended, so the lease is checked at least this often."""

OnLost = Callable[[LockLost], object]


class LossEvent(Protocol):
    """The event `lost` of a lock."""

    def set(self) -> None:
        """Reports the loss."""


class Lease:
    """The lease of a lock. Once expired, it never becomes valid again."""

    def __init__(self, token: int, ends: float, ended: Flag) -> None:
        self.token = token
        self.ended = ended
        """Is set when the lock is released or lost."""
        self.event: Callable[[], LossEvent | None] = lambda: None
        """Weak reference to the event `lost`. The lock object owns that event, so the program can reach the lock while the event exists."""
        self._guard = threading.RLock()
        self._process = os.getpid()
        self._ends = ends
        self._loss = ""
        self._last_error = ""

    def report_to(self, event: LossEvent) -> None:
        """Sets the event that reports the loss."""
        self.event = weakref.ref(event)

    def loss(self) -> str:
        """Returns why the lock is lost, or an empty string."""
        # Another thread may have owned the guard at the moment of the fork.
        if self.is_inherited():
            return "the lock belongs to the parent process"
        with self._guard:
            if self.left() <= 0:
                self.lose(f"its lease has expired{self._last_error}")
            return self._loss

    def is_inherited(self) -> bool:
        """Returns whether this is a forked process, which does not renew the lease."""
        return os.getpid() != self._process

    def left(self) -> float:
        """Returns the remaining time in seconds."""
        return self._ends - _clock.now()

    def lose(self, reason: str) -> None:
        """Records the loss of a lock that is still held."""
        with self._guard:
            if self.ended.is_set:
                return
            self._loss = reason
            self.ended.set()
        event = self.event()
        if event is not None:
            event.set()

    def extend(self, ends: float) -> None:
        """Records a successful renewal."""
        with self._guard:
            if not self.loss():
                self._ends, self._last_error = max(self._ends, ends), ""

    def note(self, last_error: str) -> None:
        """Records a failed renewal, which may explain the loss later."""
        self._last_error = f": {last_error}"

    def release(self) -> str:
        """Ends the renewals. Returns why the lock was lost before, or an empty string."""
        with self._guard:
            loss = self.loss()
            self.ended.set()
            return loss

    async def ends_within(self, seconds: float) -> bool:
        """Waits, and returns whether the lock was released or lost by then."""
        await self.ended.wait(max(seconds, 0))
        return bool(self.loss()) or self.ended.is_set


class Keeper:
    """The background work for one lease. It has no reference to the lock object."""

    def __init__(self, calls: Calls, name: bytes, lease: Lease, ttl_ms: int, on_lost: OnLost | None) -> None:
        self._calls = calls
        self._name = name
        self._lease = lease
        self._ttl_ms = ttl_ms
        self._on_lost = on_lost

    def start(self) -> None:
        """Starts the work, which ends with the lease."""
        self._calls.runtime.spawn(self._renew, "annulus-lock-renew", outlives_client=True)
        self._calls.runtime.spawn(self._report_loss, "annulus-lock-loss", outlives_client=True)

    async def _renew(self) -> None:
        """Renews the lease until it is over. One call retries the request until then."""
        lease, ttl = self._lease, self._ttl_ms / 1000
        path, body = f"{lock_path(self._name)}/renew", json.dumps({"token": lease.token, "ttl_ms": self._ttl_ms}).encode()
        pause = ttl / 3
        while not await lease.ends_within(pause):
            if self._on_lost is None and lease.event() is None:
                text = f"the lock {to_text(self._name)!r} expires, because the program has no reference to it; keep one, or release it"
                warnings.warn(text, RuntimeWarning, stacklevel=1)
                return
            request = Request("POST", path, Effect.WRITE, body=body, key=self._name, stop=lease.ended, longest_pause=ttl / 20)
            try:
                lease.extend(await self._calls.call(request, end_of_lease, max(lease.left(), 0.01)))
                pause = ttl / 3
            except LockLost as error:
                lease.lose(str(error))
            except AnnulusError as error:
                lease.note(str(error))
                pause = ttl / 50

    async def _report_loss(self) -> None:
        """Reports the loss of the lock at once, even while a renewal waits for its response."""
        while not await self._lease.ends_within(min(self._lease.left(), LONGEST_SLEEP)):
            pass
        if self._lease.loss() and self._on_lost is not None:
            await self._calls.runtime.notify(self._on_lost, LockLost(f"the lock is lost: {self._lease.loss()}"))


def lock_path(name: bytes) -> str:
    """Returns the path of a lock."""
    return f"/v1/locks/{segment(name)}"


def end_of_lease(response: Response) -> float:
    """Returns the time of `_clock` until which a grant or a renewal is valid."""
    return response.sent + int(json.loads(response.body)["valid_ms"]) / 1000 * 0.99

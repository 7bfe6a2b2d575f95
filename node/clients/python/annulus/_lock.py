"""Acquires and releases a lock.

```text
 idle ──acquire──▶ waiting ──granted──▶ acquired ──release──▶ idle
                      └──rejected, cancelled or interrupted──▶ idle
```

A lock object has one wait or one lease at a time, and rejects a second `acquire`. So its token never changes while a holder uses it, and
any thread or task can use or release it. A lost lease stays with the object until its release.
"""

import contextlib
import functools
import json
import os
import socket
import threading
from collections.abc import Callable
from typing import NamedTuple

from . import _arguments, _clock
from ._calls import Calls
from ._errors import AnnulusError, Cancelled, LockHeld, LockLost, OutcomeUnknown, Unavailable
from ._http import Response
from ._lease import Keeper, Lease, LossEvent, OnLost, end_of_lease, lock_path
from ._responses import FailedAttempt
from ._retry import Effect, Request, random_name
from ._runtime import Flag
from ._wire import Data, segment, to_text
from ._writes import Writer

LONGEST_WAIT_MS = 86_400_000
LEAVE_TIMEOUT = 2.0
"""Time in seconds for leaving the queue of a lock after the program has ended the wait."""
LEAVE_PATIENCE = 0.5
"""Time in seconds that a cancelled task spends on leaving the queue. The rest happens in the background."""
IN_USE = "the lock was acquired already, or is being acquired; call `lock(…)` of the client for each thread or task that needs the lock"


class LockOptions:
    """The checked arguments of `Client.lock`."""

    def __init__(
        self, name: Data, ttl: float, wait: float, shared: bool, owner: str | None, description: str, on_lost: OnLost | None
    ) -> None:
        if on_lost is not None and not callable(on_lost):
            raise _arguments.wrong_type("on_lost", on_lost, "a function")
        self.name = _arguments.filled("name", name)
        self.ttl_ms = _arguments.milliseconds("ttl", ttl)
        self.wait = _arguments.seconds("wait", wait, can_be_infinite=True)
        self.mode = "shared" if _arguments.flag("shared", shared) else "exclusive"
        self.owner = None if owner is None else _arguments.text("owner", owner)
        self.description = "" if description is None else _arguments.text("description", description)
        self.on_lost = on_lost


class _Wait(NamedTuple):
    """One wait for the lock. The idempotency key identifies its place in the queue."""

    idempotency_key: str
    stop: Flag


class Grant[E: LossEvent](Writer):
    """One acquisition of a lock. It writes with its own token only."""

    def __init__(self, calls: Calls, name: bytes, lease: Lease, lost: E) -> None:
        super().__init__(calls, f"{segment(name)}={lease.token}")
        self.lease = lease
        self.lost = lost
        lease.report_to(lost)

    def admit(self, request: Request) -> None:
        """Raises `LockLost` unless the lock is still held."""
        loss = self.lease.loss() or ("it was released" if self.lease.ended.is_set else "")
        if loss:
            raise LockLost(f"the lock is lost: {loss}; nothing was changed")
        super().admit(request)

    def note_error(self, error: AnnulusError) -> None:
        """Ends the lease if the store has rejected its token."""
        if isinstance(error, LockLost):
            self.lease.lose(str(error))


class LockState[E: LossEvent]:
    """The state of one lock object. `new_event` creates the event `lost` for each lease."""

    def __init__(self, calls: Calls, options: LockOptions, timeout: float | None, new_event: Callable[[Lease], E]) -> None:
        self.name = to_text(options.name)
        self._calls = calls
        self._options = options
        self._timeout = calls.time_limit(timeout)
        self._new_event = new_event
        self._guard = threading.RLock()
        self._wait: _Wait | None = None
        self._grant: Grant[E] | None = None
        self._is_in_block = False

    def grant(self) -> Grant[E]:
        """Returns the current acquisition."""
        grant = self._grant
        if grant is None:
            raise RuntimeError("the lock is not acquired, or is already released")
        return grant

    def bound_grant(self) -> Callable[[], Grant[E]]:
        """Returns a function for a later write, which must not get the token of a later acquisition than the current one."""
        first = self._grant

        def grant() -> Grant[E]:
            current = self.grant()
            return first or current

        return grant

    def is_held(self) -> bool:
        """Returns whether the lock is held now."""
        grant = self._grant
        return grant is not None and not grant.lease.loss()

    async def acquire(self, *, for_block: bool = False) -> None:
        """Waits until the lock is held."""
        wait = _Wait(random_name(), self._calls.runtime.flag())
        with self._guard:
            if self._wait or self._grant or (for_block and self._is_in_block):
                raise RuntimeError(IN_USE)
            self._wait = wait
        try:
            self._calls.waits.add(self)
            self._accept(wait, await self._wait_for_lease(wait), for_block)
        except BaseException as error:
            self._end_wait(wait)
            if isinstance(error, Cancelled) or not isinstance(error, (AnnulusError, GeneratorExit)):
                await self._calls.runtime.finish(functools.partial(self._leave, wait), LEAVE_PATIENCE)
            raise

    def cancel(self) -> bool:
        """Ends the current wait. Returns whether there was one."""
        wait = self._wait
        return wait is not None and self._end_wait(wait)

    def close(self) -> None:
        """Ends the current wait, because the client is closed."""
        self.cancel()

    async def release(self) -> None:
        """Releases the lock, or ends the wait for it."""
        if self.cancel():
            return
        with self._guard:
            lease, self._grant = self.grant().lease, None
        if lease.is_inherited():
            return
        loss = lease.release()
        if loss:
            raise LockLost(f"the lock was lost before its release: {loss}")
        await self._calls.runtime.finish(functools.partial(self._free, lease, max(min(lease.left(), self._calls.timeout), 0.1)))

    async def end_block(self, error: BaseException | None) -> None:
        """Releases the lock at the end of a `with` block."""
        self._is_in_block = False
        try:
            await self.release()
        except LockLost:
            # The error that ended the block is more important.
            if error is None:
                raise

    def _end_wait(self, wait: _Wait) -> bool:
        with self._guard:
            if self._wait is not wait:
                return False
            self._wait = None
        wait.stop.set()
        return True

    def _accept(self, wait: _Wait, lease: Lease, for_block: bool) -> None:
        options, grant = self._options, Grant(self._calls, self._options.name, lease, self._new_event(lease))
        try:
            Keeper(self._calls, options.name, lease, options.ttl_ms, options.on_lost).start()
            with self._guard:
                if self._wait is not wait:
                    raise Cancelled("the wait was cancelled, or the client was closed")
                self._wait, self._grant, self._is_in_block = None, grant, self._is_in_block or for_block
        except BaseException:
            lease.release()
            raise

    async def _wait_for_lease(self, wait: _Wait) -> Lease:
        until = _clock.now() + self._options.wait
        while True:
            try:
                return await self._calls.call(self._request(wait, until), self._read_lease, self._timeout)
            except LockHeld:
                # The store limits a wait to a day.
                if until <= _clock.now():
                    raise

    def _request(self, wait: _Wait, until: float) -> Request:
        options = self._options
        owner = options.owner or f"{socket.gethostname()}/{os.getpid()}"
        fields = {"owner": owner, "description": options.description, "mode": options.mode, "ttl_ms": options.ttl_ms}

        def waiting() -> tuple[bytes, float]:
            left = max(until - _clock.now(), 0)
            return json.dumps({**fields, "wait_ms": int(min(left * 1000, LONGEST_WAIT_MS))}).encode(), left

        # Without the preference, a sidecar would keep the lock after this process has died.
        headers = {"Idempotency-Key": wait.idempotency_key, "Prefer": "renewal=client"}
        return Request("POST", lock_path(options.name), Effect.WRITE, headers=headers, key=options.name, waiting=waiting, stop=wait.stop)

    def _read_lease(self, response: Response) -> Lease:
        lease = Lease(int(json.loads(response.body)["token"]), end_of_lease(response), self._calls.runtime.flag())
        if lease.left() <= 0:
            raise FailedAttempt("the response came after the end of the lease", pause=0)
        return lease

    async def _leave(self, wait: _Wait) -> None:
        """Gives up the place in the queue, or the lock if it was already granted."""
        request = self._request(wait._replace(stop=self._calls.runtime.flag()), 0)
        with contextlib.suppress(AnnulusError):
            await self._free(await self._calls.call(request, self._read_lease, LEAVE_TIMEOUT), LEAVE_TIMEOUT)

    async def _free(self, lease: Lease, timeout: float) -> None:
        """Frees the lock, also while the client is being closed. Without a response, the lease expires."""
        name, never = self._options.name, self._calls.runtime.flag()
        # A retry succeeds for two minutes, but members of older releases reject it. So if it is rejected, the lock was not lost.
        request = Request("DELETE", lock_path(name), Effect.TRANSACTION, f"token={lease.token}", key=name, stop=never)
        with contextlib.suppress(Unavailable, OutcomeUnknown):
            await self._calls.call(request, lambda _: None, timeout)


class LockView[E: LossEvent]:
    """The properties that `Lock` and `AsyncLock` share."""

    def __init__(self, state: LockState[E]) -> None:
        self.name = state.name
        self._state = state

    @property
    def token(self) -> int:
        """The number of this lease. A later holder of the lock has a higher one."""
        return self._state.grant().lease.token

    @property
    def fence(self) -> str:
        """The lock and its token, as `Client(fence=…)` and `annulus put --fence` take it."""
        return str(self._state.grant().fence)

    @property
    def lost(self) -> E:
        """An event that is set when the lock is lost. The lock is renewed while the program has this event."""
        return self._state.grant().lost

    @property
    def held(self) -> bool:
        """Returns whether the lock is held now."""
        return self._state.is_held()

    def cancel(self) -> bool:
        """Ends the wait of `acquire`, which then raises `Cancelled`. Returns whether there was a wait. A lock that is held stays held."""
        return self._state.cancel()

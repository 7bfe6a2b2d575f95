"""Runs the items of a batch. Each has the `Retry` of a single call, and attempts for the same address share a request.

```text
 queue of first attempts ──▶ request ──▶ result or final error
                             ▲     │
       queue of retries ─────┘     ▼
              ▲───────────────── pause
```

Each queue has its own limits, so retries never hold back first attempts. Only the caller's thread or task changes this state. The requests
run in the background, and send it events.
"""

import functools
import heapq
import math
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from ._batch_flight import Entry, Flight, Resend
from ._batch_wire import MAX_SHARED_BYTES
from ._calls import note_unknown_outcome
from ._endpoint import Endpoint
from ._errors import AnnulusError, InvalidRequest
from ._responses import FailedAttempt
from ._retry import Effect, Retry
from ._signals import raise_if_from_handler
from ._writes import Writer

MAX_ITEMS = 256
FULL_BYTES = 256 * 1024
"""A request with keys and values of this size gets no further items. JSON can need six times as much."""
MAX_REQUESTS = 32
"""A queue starts no items while it has this many requests."""
WINDOW = 768
"""A queue starts up to this many items whenever fewer are running."""
ENDPOINT_WINDOW = 128
"""The same number without known members. A sidecar counts each item toward its limit on requests."""
MAX_THROTTLED = 32
"""No first attempt starts while this many items have got the status 429. They would all time out otherwise."""
PAUSE_STEP = 0.05
"""Pauses end at multiples of this many seconds, so that retries share requests too."""


@dataclass
class _Queue:
    waiting: deque[Entry] = field(default_factory=deque)
    running_items: int = 0
    requests: int = 0


@dataclass
class _Group:
    to: Endpoint
    items: list[tuple[Entry, Retry]] = field(default_factory=list)
    size: int = 0


class Schedule:
    """One run of a batch."""

    def __init__(self, writer: Writer, entries: list[Entry], timeout: float | None) -> None:
        self._writer = writer
        self._calls = writer.calls
        self._directory = writer.calls.members.directory
        self._timeout = writer.calls.time_limit(timeout)
        self._entries = entries
        self._results: dict[int, Any] = {}
        self._started: dict[Entry, Retry] = {}
        self._first, self._retries = _Queue(deque(entries)), _Queue()
        self._paused: list[tuple[float, int]] = []
        """A heap with the end of each pause, and the index of its item."""
        self._throttled: set[Entry] = set()
        self._without_batches: set[Endpoint] = set()
        self._responded = time.monotonic()
        """Time of the last result from the store. The timeout of the next item begins there, so an outage costs only one timeout."""
        self._events: deque[Callable[[], None]] = deque()
        self._changed, self._stop = self._calls.runtime.flag(), self._calls.runtime.flag()
        self._is_closed = False

    async def run(self) -> list[Any]:
        """Returns the result or the error of each item."""
        self._calls.waits.add(self)
        try:
            while await self._step():
                pass
        except BaseException as interruption:
            if any(entry.request.effect is not Effect.READ for entry in self._entries):
                note_unknown_outcome(interruption)
            raise
        finally:
            self._stop.set()
        return [self._results[entry.index] for entry in self._entries]

    def close(self) -> None:
        """Starts no further attempts, because the client is closed."""
        self._is_closed = True
        self._changed.set()

    async def _step(self) -> bool:
        """Handles the events, starts the attempts that are due, and waits for a change. Returns false at the end."""
        self._changed = self._calls.runtime.flag()
        while self._events:
            self._events.popleft()()
        while self._paused and (self._is_closed or self._paused[0][0] <= time.monotonic()):
            self._retries.waiting.append(self._entries[heapq.heappop(self._paused)[1]])
        await self._start(self._retries)
        if len(self._throttled) < MAX_THROTTLED:
            await self._start(self._first)
        if not (self._first.requests or self._retries.requests or self._paused):
            return len(self._results) < len(self._entries)
        await self._changed.wait(max(self._paused[0][0] - time.monotonic(), 0) if self._paused else self._timeout)
        return True

    async def _start(self, queue: _Queue) -> None:
        window = WINDOW if self._directory.has_members() else ENDPOINT_WINDOW
        while queue.waiting and queue.running_items < window and queue.requests < MAX_REQUESTS:
            for group in self._take(queue, window):
                queue.running_items += len(group.items)
                queue.requests += 1
                job = functools.partial(self._fly, queue, group)
                try:
                    self._calls.runtime.spawn(job, "annulus-batch", outlives_client=True)
                except RuntimeError as error:
                    raise_if_from_handler(error)
                    # A process that cannot start a thread can still make calls.
                    await job()

    def _take(self, queue: _Queue, count: int) -> list[_Group]:
        """Removes up to `count` items from a queue, and groups them into requests."""
        full: list[_Group] = []
        filling: dict[Endpoint, _Group] = {}
        while count and queue.waiting and queue.requests + len(full) < MAX_REQUESTS:
            entry, now, count = queue.waiting.popleft(), time.monotonic(), count - 1
            try:
                retry = self._admit(entry, now)
            except AnnulusError as error:
                self._finish(entry, error)
                continue
            to, size = retry.choose(now), len(entry.request.key or b"") + len(entry.request.body)
            if entry.is_large or size > MAX_SHARED_BYTES or to in self._without_batches or not self._directory.may_have_batches():
                full.append(_Group(to, [(entry, retry)]))
                continue
            group = filling.setdefault(to, _Group(to))
            group.items.append((entry, retry))
            group.size += size
            if len(group.items) == MAX_ITEMS or group.size >= FULL_BYTES:
                full.append(filling.pop(to))
        return [*full, *filling.values()]

    def _admit(self, entry: Entry, now: float) -> Retry:
        """Returns the retry state of an item. Raises its final error if it gets no further attempt."""
        if entry not in self._started:
            self._writer.admit(entry.request)
            self._started[entry] = Retry(entry.request, self._directory, self._timeout, now, spent=now - self._responded)
        retry = self._started[entry]
        if self._is_closed:
            raise retry.stopped()
        retry.check_time(now)
        return retry

    async def _fly(self, queue: _Queue, group: _Group) -> None:
        """Makes a request in the background."""
        crash = None
        try:
            if not self._stop.is_set:
                report = functools.partial(self._post, self._note_attempt, queue, group.to)
                await Flight(self._calls, group.to, group.items, report).run(self._stop)
        except BaseException as error:
            crash = error
        self._post(self._note_request_end, queue, crash)

    def _post(self, handler: Callable[..., None], *arguments: object) -> None:
        self._events.append(functools.partial(handler, *arguments))
        self._changed.set()

    def _note_request_end(self, queue: _Queue, crash: BaseException | None) -> None:
        queue.requests -= 1
        if crash is not None:
            raise crash

    def _note_attempt(self, queue: _Queue, to: Endpoint, entry: Entry, status: int, result: Any) -> None:
        queue.running_items -= 1
        if isinstance(result, Resend):
            self._resend(queue, to, entry, result)
        elif isinstance(result, FailedAttempt):
            if status == 429:
                self._throttled.add(entry)
            self._pause(to, entry, result)
        else:
            self._responded = time.monotonic()
            if isinstance(result, AnnulusError):
                self._writer.note_error(result)
                # A member checks the arguments before it looks for an earlier attempt.
                result = self._started[entry].rejected(result, is_unrelated=isinstance(result, InvalidRequest))
            self._finish(entry, result)

    def _resend(self, queue: _Queue, to: Endpoint, entry: Entry, reason: Resend) -> None:
        if reason is Resend.NO_BATCHES:
            self._without_batches.add(to)
        else:
            entry.is_large = True
        # No attempt has failed, so the time in the queue must not count toward its timeout.
        if queue is self._first:
            del self._started[entry]
        queue.waiting.appendleft(entry)

    def _pause(self, to: Endpoint, entry: Entry, failure: FailedAttempt) -> None:
        now = time.monotonic()
        try:
            pause = self._started[entry].after(to, failure, now)
        except AnnulusError as error:
            self._finish(entry, error)
        else:
            heapq.heappush(self._paused, (math.ceil((now + pause) / PAUSE_STEP) * PAUSE_STEP if pause else now, entry.index))

    def _finish(self, entry: Entry, result: object) -> None:
        self._results[entry.index] = result
        self._started.pop(entry, None)
        self._throttled.discard(entry)

"""Follows the keys with a prefix. A watch reports that something has changed, and a listing then provides the content.

A page of a listing shows all changes of a transaction or none, which the events of a watch do not. Without a watch, the follower polls.
"""

import contextlib
import dataclasses
import math
import os
import time

from . import _arguments
from ._calls import Calls
from ._errors import InvalidRequest, Unavailable
from ._events import ProgressEvent, ResetEvent
from ._reads import Page, Reads
from ._source import Source
from ._watch import EventSource, watch_query
from ._wire import Data, Item

SHORTEST_GAP = 0.05
"""Default for the seconds between two listings while there is a watch."""
POLL_INTERVAL = 1.0
OPEN_TIMEOUT = 4.0
REOPEN_AFTER = 15.0
"""The follower polls for this many seconds after a watch was rejected."""


class StateSource(Source[dict[str, Item]]):
    """The keys with a prefix: first as they are now, then after each change."""

    def __init__(self, calls: Calls, prefix: Data, interval: float | None) -> None:
        self._listing = Reads(calls).pages(prefix, None, True, None)
        self._query = watch_query(prefix)
        self._interval = None if interval is None else _arguments.seconds("interval", interval)
        self._watch: EventSource | None = None
        super().__init__(calls)
        self._pages: list[Page] = []
        self._returned: dict[str, tuple[int, bytes]] | None = None
        self._listed = -math.inf
        self._open_at = -math.inf
        self._is_outdated = False
        self._is_in_reset = False
        self._is_for_closed_client = calls.was_closed

    def close(self) -> None:
        """Ends the follower, also while a reader waits for its watch."""
        super().close()
        watch = self._watch
        if watch is not None:
            watch.close()

    def _check_process(self) -> None:
        """Continues with a new watch in a forked process."""
        if os.getpid() != self._process:
            self._process, self._watch = os.getpid(), None

    async def _produce(self) -> dict[str, Item] | None:
        if self._returned is None:
            await self._refresh()
        elif self._is_for_closed_client:
            self.closed.set()
        while not self.closed.is_set:
            items = {item.key: item for page in self._pages for item in page.items}
            # A store that has replaced another one can repeat its versions.
            state = {key: (item.version, item.value) for key, item in items.items()}
            if state != self._returned:
                self._returned = state
                return items
            await self._wait_for_change()
            with contextlib.suppress(Unavailable):
                await self._refresh()
        return None

    async def _refresh(self) -> None:
        """Requests the pages that have changed."""
        pages: list[Page] = []
        known = iter(self._pages)
        position: str | None = ""
        try:
            while position is not None:
                pages.append(await self._listing.fetch(position, next(known, None), self.closed))
                position = pages[-1].next
        finally:
            self._listed = time.monotonic()
        self._pages, self._is_outdated = pages, False

    async def _wait_for_change(self) -> None:
        """Returns when the next listing is due."""
        try:
            await self._open_watch()
            while self._watch is not None and not self._is_outdated and not self.closed.is_set:
                await self._read_events(self._watch)
        except InvalidRequest, Unavailable:
            # The next listing raises the error if it also applies to reads.
            self._disconnect()
            self._open_at = time.monotonic() + REOPEN_AFTER
        default = SHORTEST_GAP if self._watch else POLL_INTERVAL
        await self.closed.wait(max(self._listed + (default if self._interval is None else self._interval) - time.monotonic(), 0))

    async def _open_watch(self) -> None:
        after = self._pages[0].id
        if self._watch is None and after is not None and time.monotonic() >= self._open_at:
            self._watch = EventSource(self._calls, self._query, after)
            # `close` may have looked for a watch before this one existed.
            if not self.closed.is_set:
                await self._watch.open(OPEN_TIMEOUT)

    async def _read_events(self, watch: EventSource) -> None:
        first = await watch.next()
        if first is None:
            self.closed.set()
            return
        for event in (first, *watch.backlog()):
            is_progress = isinstance(event, ProgressEvent)
            # A key that is deleted during a reset has no event, so the end of the reset needs a listing too.
            self._is_outdated = self._is_outdated or self._is_in_reset or not is_progress
            self._is_in_reset = isinstance(event, ResetEvent) or (self._is_in_reset and not is_progress)
            if isinstance(event, ResetEvent):
                # The tags may be from another store.
                self._pages = [dataclasses.replace(page, tag=None) for page in self._pages]

    def _disconnect(self) -> None:
        watch, self._watch = self._watch, None
        if watch is not None:
            watch.close()

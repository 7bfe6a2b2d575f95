"""One request with the attempts of some items of a batch. It reports each attempt once, as soon as that has ended, and never retries."""

import enum
import functools
import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from ._batch_wire import read_line, to_item
from ._calls import Calls
from ._endpoint import Endpoint
from ._errors import AnnulusError
from ._http import Message, Response
from ._responses import FailedAttempt, Reader, read_response
from ._retry import Request, Retry
from ._runtime import Flag


@dataclass(eq=False)
class Entry:
    """An item of a running batch."""

    index: int
    request: Request
    read: Reader[Any]
    is_large: bool = False
    """Whether the store has omitted its value."""


class Resend(enum.Enum):
    """Reason why an attempt has changed nothing, and needs a single request."""

    LARGE_VALUE = enum.auto()
    NO_BATCHES = enum.auto()


Report = Callable[[Entry, int, Any], None]
"""Gets an item, its HTTP status or 0, and its result, `AnnulusError`, `FailedAttempt` or `Resend`."""


class Flight:
    """Sends items to one address. Only one item is sent as a single request."""

    def __init__(self, calls: Calls, to: Endpoint, items: list[tuple[Entry, Retry]], report: Report) -> None:
        self._calls = calls
        self._to = to
        self._items = items
        self._report = report
        self._open = {place: entry for place, (entry, _) in enumerate(items)}
        """The items that were not reported yet, by their index in the request."""
        self._unread = b""

    async def run(self, stop: Flag) -> None:
        """Makes the request. `stop` ends it at once."""
        try:
            await self._send(stop)
            self._end_all(FailedAttempt("the response to a batch has no result for this item", unknown=True))
        except (FailedAttempt, AnnulusError) as error:
            self._end_all(error)

    async def _send(self, stop: Flag) -> None:
        members, send, now = self._calls.members, self._calls.transport.send, time.monotonic()
        messages, limits = zip(*(retry.prepare(self._to, now) for _, retry in self._items), strict=True)
        limit = max(limits, key=lambda each: each.until)
        limit.stop = stop
        if len(messages) == 1:
            return self._end(0, await members.attempt(self._to, self._open[0].request.key, messages[0], limit, send))
        items = [to_item(entry.request.key or b"", message) for entry, message in zip(self._open.values(), messages, strict=True)]
        batch = Message("POST", "/v1/batch", {}, json.dumps({"items": items}).encode())
        response = await members.attempt(self._to, None, batch, limit, functools.partial(send, on_part=self._read_lines))
        if response.status in (401, 408, 421, 429) or response.status >= 500:
            for place in list(self._open):
                self._end(place, response)
        elif response.status >= 300:
            self._end_all(Resend.NO_BATCHES)

    def _read_lines(self, part: bytes) -> None:
        *lines, self._unread = (self._unread + part).split(b"\n")
        members = self._calls.members
        route = members.directory.route(self._to)
        for line in lines:
            try:
                place, response = read_line(line)
                entry = self._open[place]
            except ValueError, KeyError, TypeError, AttributeError:
                # An invalid line counts as a missing one.
                continue
            if response is None:
                self._report(self._open.pop(place), 200, Resend.LARGE_VALUE)
            else:
                members.note_response(route, entry.request.key, response)
                self._end(place, response)

    def _end(self, place: int, response: Response) -> None:
        entry = self._open.pop(place)
        try:
            result = read_response(response, entry.read)
        except (FailedAttempt, AnnulusError) as error:
            result = error
        self._report(entry, response.status, result)

    def _end_all(self, result: Exception | Resend) -> None:
        for place in list(self._open):
            self._report(self._open.pop(place), 0, result)

"""Watches: a stream of events that continues at another member after a failure.

```text
 open ──has an id──▶ reading ──close, or a permanent error──▶ closed
                      │   ▲
   the connection ends,   │ the next address accepts the last id
   `error`, or silence▼   │
                   reconnecting
```

A watch reads only while the program waits for an event, so the time between two events never counts as silence. The id advances only with
a complete event. The remaining bytes of a failed connection are dropped, because the next member sends them again.
"""

import contextlib
import random
import time
from collections import deque
from collections.abc import Iterable

from . import _arguments, _events
from ._calls import Calls
from ._endpoint import Endpoint
from ._errors import InvalidRequest
from ._events import ID, Event, Parser, ResetEvent, read_event
from ._http import Message, Response
from ._responses import FailedAttempt, read_response
from ._retry import Request, tls_rejection
from ._runtime import Flag, Limit
from ._source import Source
from ._transport import Exchange, NotSent, ResponseLost
from ._wire import Data, segment

PATH = "/v1/watch"
PROGRESS = "2s"
LONGEST_SILENCE = 5.0
"""A member counts as failed if it sends nothing for this many seconds. It sends an event at least once in `PROGRESS`."""
RECONNECT_TIMEOUT = "4s"
"""Shorter than `LONGEST_SILENCE`, so that a member can report why the watch did not start."""
STABLE_AFTER = 1.0
"""A connection ends the backoff if it still has events after this many seconds. One event is not enough: each attempt could send one."""
FIRST_PAUSE = 0.05
LONGEST_PAUSE = 2.0
LONGEST_RETRY_AFTER = 30.0

Names = Data | Iterable[Data] | None
"""One key, prefix or lock name, or several."""


def watch_query(prefix: Names, key: Names = None, lock: Names = None, lock_prefix: Names = None, **flags: bool) -> str:
    """Returns the query that selects keys and locks, with the flags that are true."""
    selection = {"prefix": prefix, "key": key, "lock": lock, "lock_prefix": lock_prefix}
    given = {argument: names for argument, names in selection.items() if names is not None}
    query = []
    for argument, names in given.items():
        is_list = isinstance(names, Iterable) and not isinstance(names, (str, bytes, bytearray, memoryview))
        check = _arguments.data if argument.endswith("prefix") else _arguments.filled
        for name in names if is_list else [names]:
            query.append(f"{'locks' if argument == 'lock' else argument}={segment(check(argument, name))}")
    if given and not query:
        raise InvalidRequest("the watch selects nothing; name at least one prefix, key or lock")
    query += [f"{flag}=true" for flag, value in flags.items() if _arguments.flag(flag, value)]
    return "&".join([*query, f"progress={PROGRESS}"])


class EventSource(Source[Event]):
    """The events of one watch. It reconnects without a time limit."""

    def __init__(self, calls: Calls, query: str, after: str | None) -> None:
        self._exchange: Exchange | None = None
        self._parser = Parser()
        self._messages: deque[_events.Message] = deque()
        self._id = "" if after is None else _arguments.matching("after", after, ID, "the id of an event or of a listing")
        super().__init__(calls)
        self._query = query
        self._first: Event | None = None
        """The event that established the watch, until the program reads it."""
        self._has_seen_reset = False
        """Only a reader that has received the start of a reset can continue it. For any other, the reset starts again."""
        self._endpoint = Endpoint("", 0)
        self._connected = 0.0
        self._backoff = _Backoff(self.closed)

    async def open(self, timeout: float | None) -> None:
        """Makes the first connection. Afterwards, the watch has an id."""
        with self._using():
            try:
                await self._calls.call(Request("GET", PATH, query=self._query, stop=self.closed), _check_response, timeout, self._send)
            except BaseException:
                self.closed.set()
                raise

    def backlog(self) -> list[Event]:
        """Returns the events that have already arrived."""
        events = []
        with self._using():
            while self._messages and self._messages[0].kind != "error":
                events.append(self._handle(self._messages.popleft()))
        return [event for event in events if event is not None]

    async def _produce(self) -> Event | None:
        event, self._first = self._first, None
        while event is None and not self.closed.is_set:
            try:
                if self._exchange is None:
                    await self._reconnect()
                else:
                    event = await self._receive(self._exchange)
            except FailedAttempt as failure:
                self._disconnect()
                self._backoff.note(self._endpoint, failure)
        return event

    async def _receive(self, exchange: Exchange) -> Event | None:
        """Reads more bytes, or handles one message. Raises `FailedAttempt` if the member no longer serves the watch."""
        members = self._calls.members
        if self._messages:
            return self._handle(self._messages.popleft())
        if not members.directory.knows(self._endpoint):
            raise FailedAttempt("the member no longer belongs to the store")
        try:
            await self._read(exchange, Limit(time.monotonic() + LONGEST_SILENCE, self.closed))
        except (NotSent, ResponseLost) as error:
            members.note_down(self._endpoint)
            raise FailedAttempt(str(error)) from error
        finally:
            members.maintain()
        return None

    async def _read(self, exchange: Exchange, limit: Limit) -> None:
        self._messages.extend(self._parser.feed(await exchange.read(limit)))

    def _handle(self, message: _events.Message) -> Event | None:
        if message.kind == "error":
            raise FailedAttempt(f"the member ended the watch: {message.data[:500].decode('utf-8', 'replace')}")
        event = read_event(message)
        if time.monotonic() - self._connected >= STABLE_AFTER:
            self._backoff.reset()
        self._id = message.id or self._id
        self._has_seen_reset = self._has_seen_reset or isinstance(event, ResetEvent)
        return event

    async def _reconnect(self) -> None:
        members = self._calls.members
        await self._backoff.wait(members.directory.candidates(None, time.monotonic()))
        now = time.monotonic()
        to = min(members.directory.candidates(None, now), key=lambda each: (self._backoff.has_failed(each), each == self._endpoint))
        self._endpoint = to
        message = Message("GET", f"{PATH}?{self._query}&timeout={RECONNECT_TIMEOUT}", {})
        read_response(await members.attempt(to, None, message, Limit(now + LONGEST_SILENCE, self.closed), self._send), _check_response)

    async def _send(self, to: Endpoint, message: Message, limit: Limit) -> Response:
        """Replaces the connection. Like `Transport.send`, but a successful response stays open, and the watch then has an id."""
        self._disconnect()
        self._endpoint = to
        headers = {"Accept": "text/event-stream", **({"Last-Event-ID": self._id} if self._id else {})}
        if self._has_seen_reset:
            headers["Prefer"] = "continue-reset"
        self._exchange = exchange = await self._calls.transport.open(to, message.with_headers(headers), limit, reuse=False)
        self._connected, response = time.monotonic(), exchange.head()
        if not response.has_events:
            return await exchange.complete(limit)
        if "retry-after" in response.headers:
            return await self._read_rejection(exchange, limit)
        # Without an id, a new connection would start later than this one, and miss the changes in between.
        while not self._id:
            if self._messages:
                self._first = self._handle(self._messages.popleft())
            else:
                await self._read(exchange, limit)
        return response

    async def _read_rejection(self, exchange: Exchange, limit: Limit) -> Response:
        """Returns the 503 that a stream with `Retry-After` replaces. Its `error` event has the problem."""
        with contextlib.suppress(ResponseLost):
            while not any(message.kind == "error" for message in self._messages):
                await self._read(exchange, limit)
        head = exchange.head()
        return Response(503, head.headers, next((message.data for message in self._messages if message.kind == "error"), b""), head.sent)

    def _disconnect(self) -> None:
        exchange, self._exchange = self._exchange, None
        self._parser = Parser()
        self._messages.clear()
        if exchange is not None:
            exchange.connection.close()


class _Backoff:
    """Pauses between reconnects. After the loss of a stable connection, each address is tried once before the first pause."""

    def __init__(self, closed: Flag) -> None:
        self._closed = closed
        self.reset()

    def reset(self) -> None:
        self._is_first_failure = True
        self._round: dict[Endpoint, FailedAttempt] = {}
        self._pause = FIRST_PAUSE

    def note(self, endpoint: Endpoint, failure: FailedAttempt) -> None:
        if not self._is_first_failure:
            self._round[endpoint] = failure
        self._is_first_failure = False

    def has_failed(self, endpoint: Endpoint) -> bool:
        return endpoint in self._round

    async def wait(self, candidates: list[Endpoint]) -> None:
        """Pauses if all candidates have failed. Raises `AccessDenied` if a handshake was rejected, and no other address was reached."""
        if not all(map(self.has_failed, candidates)):
            return
        failures, self._round = self._round, {}
        rejection = tls_rejection(failures)
        if rejection is not None:
            raise rejection
        requested = max(failure.pause or 0 for failure in failures.values())
        await self._closed.wait(min(requested, LONGEST_RETRY_AFTER) + self._pause * random.uniform(0.5, 1))
        self._pause = min(self._pause * 2, LONGEST_PAUSE)


def _check_response(response: Response) -> None:
    if not response.has_events:
        raise ValueError("the response has no events")

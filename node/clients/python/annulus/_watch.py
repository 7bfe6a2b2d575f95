"""Watches: a stream of events that continues at another member after a failure.

```text
 open ──has an id──▶ reading ──close, or a permanent error──▶ closed
                      │   ▲
   the connection ends,   │ the next endpoint accepts the last id
   `error`, or silence▼   │
                   reconnecting
```

A watch has no thread. It reads only while the program waits for an event, so the time between two events never counts as silence. The id
advances only with a complete event. The remaining bytes of a failed connection are dropped, because the next member sends them again.
"""

from __future__ import annotations

import os
import random
import threading
import time
from collections import deque
from collections.abc import Iterable
from types import TracebackType
from typing import Union

from ._calls import Calls, FailedAttempt, Request, read_response
from ._errors import AccessDenied, InvalidRequest
from ._events import ID, Event, Message, Parser, read_event
from ._transport import Endpoint, NotSent, Response, ResponseLost, Stream, TlsRejected
from ._wire import Data, segment, to_bytes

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

Names = Union[Data, Iterable[Data], None]
"""One key, prefix or lock name, or several."""


def selection_query(**selection: Names) -> list[str]:
    """Returns the parameters of a query that select keys and locks."""
    given = {parameter: names for parameter, names in selection.items() if names is not None}
    query = []
    for parameter, names in given.items():
        for name in [names] if isinstance(names, (str, bytes, bytearray, memoryview)) else names:
            query.append(f"{parameter}={segment(to_bytes(name))}")
    if given and not query:
        raise InvalidRequest("the watch selects nothing; name at least one prefix, key or lock")
    return query


class Watch:
    """An iterator over the changes of keys and locks. `Client.watch` opens one. Use it with `with`, or call `close`.

    The iterator waits for the next event, and reconnects without a time limit. It ends when the watch or its client is closed. It raises
    permanent errors, such as `AccessDenied`, and is closed then. A forked process must open its own watch.
    """

    def __init__(self, calls: Calls, query: list[str], after: str | None, timeout: float | None) -> None:
        self._calls = calls
        self._query = "&".join([*query, f"progress={PROGRESS}"])
        self._id = after or ""
        self._process = os.getpid()
        self._closed = threading.Event()
        self._reading = threading.Lock()
        """Only the owner of this lock reads or closes the stream."""
        self._stream: Stream | None = None
        self._parser = Parser()
        self._messages: deque[Message] = deque()
        self._first: Event | None = None
        """The event that established the watch, until the program reads it."""
        self._endpoint = calls.endpoints[0]
        self._connected = 0.0
        self._backoff = _Backoff(len(calls.endpoints), self._closed)
        if after is not None and not ID.fullmatch(after):
            raise InvalidRequest("`after` is invalid: it must be the id of an event or of a listing")
        try:
            calls.call(Request("GET", PATH, query=self._query), _check_response, timeout, self._send)
        except BaseException:
            self._disconnect()
            raise

    def close(self) -> None:
        """Ends the watch. Any thread can call it, also while another one waits for an event."""
        # The parent process still uses the connection.
        if os.getpid() != self._process:
            return
        self._closed.set()
        stream = self._stream
        if stream is not None:
            stream.interrupt()
        if self._reading.acquire(blocking=False):
            try:
                self._disconnect()
            finally:
                self._reading.release()

    def __iter__(self) -> Watch:
        return self

    def __next__(self) -> Event:
        if os.getpid() != self._process:
            raise RuntimeError("the watch belongs to the parent process; open a new one")
        try:
            with self._reading:
                return self._wait_for_event()
        except Exception:
            self._closed.set()
            raise
        finally:
            if self._closed.is_set():
                self.close()

    def __enter__(self) -> Watch:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()

    def _wait_for_event(self) -> Event:
        event, self._first = self._first, None
        while not self._closed.is_set():
            if event is not None:
                return event
            try:
                if self._stream is None:
                    self._reconnect()
                else:
                    event = self._receive(self._stream, LONGEST_SILENCE)
            except (FailedAttempt, NotSent, ResponseLost) as error:
                self._disconnect()
                self._backoff.note(self._endpoint, error)
            except BaseException:
                # After `KeyboardInterrupt`, bytes may be missing from the parser.
                self._disconnect()
                raise
        raise StopIteration

    def _receive(self, stream: Stream, timeout: float) -> Event | None:
        """Reads more bytes, or handles one complete message. Raises `ResponseLost` if the member no longer serves the watch."""
        if not self._messages:
            self._messages.extend(self._parser.feed(stream.read(timeout)))
            return None
        message = self._messages.popleft()
        if message.kind == "error":
            raise ResponseLost(f"the member ended the watch: {message.data[:500].decode('utf-8', 'replace')}")
        event = read_event(message)
        if time.monotonic() - self._connected >= STABLE_AFTER:
            self._backoff.reset()
        self._id = message.id or self._id
        return event

    def _reconnect(self) -> None:
        self._backoff.wait()
        endpoints = self._calls.endpoints
        to = endpoints[(endpoints.index(self._endpoint) + 1) % len(endpoints)]
        until = time.monotonic() + LONGEST_SILENCE
        response = self._send(to, "GET", f"{PATH}?{self._query}&timeout={RECONNECT_TIMEOUT}", {}, b"", until, until)
        read_response(response, _check_response)

    def _send(
        self, to: Endpoint, method: str, path: str, headers: dict[str, str], body: bytes, until: float, body_until: float
    ) -> Response:
        """Replaces the stream. Like `Transport.send`, but a successful response stays open, and the watch then has an id."""
        self._disconnect()
        self._endpoint = to
        self._stream = stream = self._calls.transport.stream(to)
        # `close` may have looked for a stream before this one existed.
        if self._closed.is_set():
            raise NotSent("the watch is closed")
        response = stream.open(path, {"Last-Event-ID": self._id} if self._id else {}, until)
        self._connected = time.monotonic()
        # Without an id, a new connection would start later than this one, and miss the changes in between.
        while response.has_events and not self._id:
            left = until - time.monotonic()
            if left <= 0:
                raise ResponseLost("no event in time")
            self._first = self._receive(stream, left)
        return response

    def _disconnect(self) -> None:
        stream, self._stream = self._stream, None
        self._parser = Parser()
        self._messages.clear()
        if stream is not None:
            stream.close()


class _Backoff:
    """Pauses between reconnects. After the loss of a stable connection, each endpoint is tried once before the first pause."""

    def __init__(self, endpoints: int, closed: threading.Event) -> None:
        self._endpoints = endpoints
        self._closed = closed
        self.reset()

    def reset(self) -> None:
        self._is_first_failure = True
        self._round: dict[Endpoint, Exception] = {}
        self._pause = FIRST_PAUSE

    def note(self, endpoint: Endpoint, failure: Exception) -> None:
        if not self._is_first_failure:
            self._round[endpoint] = failure
        self._is_first_failure = False

    def wait(self) -> None:
        """Pauses if all endpoints have failed. Raises `AccessDenied` if a handshake was rejected, and no other endpoint was reached."""
        if len(self._round) < self._endpoints:
            return
        failures, self._round = self._round, {}
        rejections = [f"{endpoint}: {failure}" for endpoint, failure in failures.items() if isinstance(failure, TlsRejected)]
        if rejections and all(isinstance(failure, NotSent) for failure in failures.values()):
            raise AccessDenied(rejections[0])
        requested = max((failure.pause or 0 for failure in failures.values() if isinstance(failure, FailedAttempt)), default=0)
        self._closed.wait(min(requested, LONGEST_RETRY_AFTER) + self._pause * random.uniform(0.5, 1))
        self._pause = min(self._pause * 2, LONGEST_PAUSE)


def _check_response(response: Response) -> None:
    if not response.has_events:
        raise ValueError("the response has no events")

"""Runs calls: repeats the attempts of a request until it succeeds, is rejected, or times out."""

import contextlib
import time
import weakref
from collections.abc import Sequence
from typing import Protocol

from . import _arguments
from ._credentials import Credentials, File
from ._directory import Directory
from ._endpoint import Endpoint, named_endpoints
from ._errors import AnnulusError, Cancelled
from ._members import Members, Send
from ._responses import FailedAttempt, Reader, read_response
from ._retry import Effect, Request, Retry
from ._runtime import Runtime
from ._transport import Transport


class Wait(Protocol):
    """A watch, a follower, a batch, or the wait for a lock."""

    def close(self) -> None:
        """Ends the wait."""


def note_unknown_outcome(interruption: BaseException) -> None:
    """Adds a note. The exception belongs to the program, so its class must stay."""
    interruption.add_note("annulus: the outcome of the interrupted write is unknown")


class Calls:
    """Sends requests to the members of one store."""

    def __init__(
        self,
        runtime: Runtime,
        endpoints: Sequence[str],
        *,
        timeout: float,
        discover: bool,
        ca: File,
        token_file: File,
        cert: File,
        cert_key: File,
    ) -> None:
        named = named_endpoints(endpoints)
        directory = Directory([Endpoint.parse(text) for text in named])
        self.runtime = runtime
        self.timeout = _arguments.timeout(timeout)
        self.transport = Transport(runtime, Credentials(named, ca, token_file, cert, cert_key))
        self.members = Members(runtime, self.transport, directory, _arguments.flag("discover", discover))
        self.waits: weakref.WeakSet[Wait] = weakref.WeakSet()
        """The waits that `close` ends."""
        self.was_closed = False
        self._closing = runtime.flag()

    def close(self) -> None:
        """Ends the current waits and retries, and closes the connections. Later calls still work."""
        self.was_closed = True
        closing, self._closing = self._closing, self.runtime.flag()
        closing.set()
        # An iteration over the set would fail if another thread opened a watch.
        with contextlib.suppress(KeyError):
            while True:
                self.waits.pop().close()
        self.members.close()
        self.transport.close()

    def time_limit(self, timeout: float | None) -> float:
        """Checks the argument `timeout` of a call, and applies its default."""
        return self.timeout if timeout is None else _arguments.timeout(timeout)

    async def call[T](self, request: Request, read: Reader[T], timeout: float | None = None, send: Send | None = None) -> T:
        """Sends a request and returns the response as parsed by `read`. `send` replaces `Transport.send`."""
        retry = Retry(request, self.members.directory, self.time_limit(timeout), time.monotonic())
        try:
            return await self._repeat(request, retry, read, send or self.transport.send)
        except AnnulusError:
            raise
        except BaseException as interruption:
            if request.effect is not Effect.READ and not request.waiting:
                note_unknown_outcome(interruption)
            raise

    async def _repeat[T](self, request: Request, retry: Retry, read: Reader[T], send: Send) -> T:
        stop = request.stop or self._closing
        while not stop.is_set:
            now = time.monotonic()
            endpoint = retry.choose(now)
            message, limit = retry.prepare(endpoint, now)
            try:
                response = await self.members.attempt(endpoint, request.key, message, limit, send)
                return read_response(response, read)
            except FailedAttempt as failure:
                pause = retry.after(endpoint, failure, time.monotonic())
            except Cancelled:
                raise
            except AnnulusError as error:
                final = retry.rejected(error)
                if final is error:
                    raise
                raise final from error
            await stop.wait(pause)
        raise retry.stopped()

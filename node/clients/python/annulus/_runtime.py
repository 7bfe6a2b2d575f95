"""The interface between the logic that both clients share and their I/O.

The shared logic consists of coroutines that wait only through a `Runtime`. With asyncio, these waits suspend the task. The synchronous
runtime blocks instead, so a coroutine runs to its end in one step, without an event loop.
"""

import socket
import ssl
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from ._endpoint import Endpoint
from ._errors import Cancelled

type Job[T] = Callable[[], Coroutine[Any, Any, T]]
Address = tuple[socket.AddressFamily, socket.SocketKind, int, str, Any]
"""An entry of `socket.getaddrinfo`."""

READ_BYTES = 64 * 1024
SEND_BYTES = 64 * 1024
LONGEST_STALL = 5.0
"""A transfer has failed if it makes no progress for this many seconds."""


class Broken(Exception):
    """An operation of a connection has failed. `error` is the error of the system, or `None` if a `Limit` has ended the operation."""

    def __init__(self, reason: str, error: OSError | None = None) -> None:
        super().__init__(reason)
        self.error = error

    @classmethod
    def of(cls, error: OSError) -> Broken:
        """Wraps an error of the system."""
        return cls(str(error) or type(error).__name__, error)


class Flag(ABC):
    """An event that is set once."""

    is_set = False

    @abstractmethod
    def set(self) -> None:
        """Sets the flag, and ends all waits for it."""

    @abstractmethod
    async def wait(self, seconds: float) -> None:
        """Waits until the flag is set, for up to `seconds`."""


class Limit:
    """Decides how long the operations of one attempt may wait. Times are those of `time.monotonic`.

    The attempt ends at `until`, or when `stop` is set. Progress extends it up to `latest`. It must have a connection by `connect_by`.
    """

    def __init__(self, until: float, stop: Flag | None, *, latest: float = 0, connect_by: float | None = None) -> None:
        self.until = until
        self.stop = stop
        self.connect_by = until if connect_by is None else connect_by
        self.is_routine = False
        """Whether a healthy member can take longer than the limit, so that its end is no sign of a failure."""
        self.supervise: Callable[[float], float] | None = None
        """Gets the time of the last progress. Returns the seconds until its next call, or raises `Broken`."""
        self._latest = latest
        self._progressed = time.monotonic()

    def part(self, until: float) -> Limit:
        """Returns the limit for a step that must end earlier."""
        part = Limit(min(until, self.until), self.stop)
        part.supervise, part._progressed = self.supervise, self._progressed
        return part

    def note_progress(self) -> None:
        """Records that the other side has sent or accepted bytes."""
        self._progressed = time.monotonic()
        self.until = max(self.until, min(self._progressed + LONGEST_STALL, self._latest))

    def next_wait(self) -> float:
        """Returns the seconds to wait before the next call. Raises `Cancelled` or `Broken` if the attempt must end."""
        if self.stop is not None and self.stop.is_set:
            raise Cancelled("the wait was cancelled, or the client was closed")
        left = self.until - time.monotonic()
        if left <= 0:
            raise Broken("no response in time")
        return min(left, self.supervise(self._progressed)) if self.supervise else left


class Connection(ABC):
    """A TCP connection. Its operations raise `Broken` for errors of their own I/O. All other exceptions pass unchanged."""

    context: ssl.SSLContext | None = None

    @abstractmethod
    async def connect(self, address: Address, limit: Limit) -> None:
        """Opens the connection."""

    @abstractmethod
    async def start(self, host: str, limit: Limit) -> None:
        """Prepares the open connection for requests. With a `context`, it makes the TLS handshake."""

    @abstractmethod
    async def send(self, data: bytes, limit: Limit) -> None:
        """Sends all bytes."""

    @abstractmethod
    async def receive(self, limit: Limit) -> bytes:
        """Returns the next bytes, or none at the end of the connection."""

    @abstractmethod
    def is_usable(self) -> bool:
        """Returns whether the other side has kept the idle connection open."""

    @abstractmethod
    def close(self) -> None:
        """Closes the connection at once."""

    @abstractmethod
    def abandon(self) -> None:
        """Drops the connection in a forked process, without an effect on the parent process."""


class Runtime(ABC):
    """Creates connections, flags and background work."""

    @abstractmethod
    def connection(self) -> Connection:
        """Returns a connection that is not open yet."""

    @abstractmethod
    def flag(self) -> Flag:
        """Returns a flag that is not set."""

    @abstractmethod
    async def resolve(self, to: Endpoint, limit: Limit) -> Sequence[Address]:
        """Returns the addresses of a host name. Raises `Broken`."""

    @abstractmethod
    def spawn(self, job: Job[None], name: str, *, outlives_client: bool = False) -> None:
        """Runs a job in the background. It does not keep the process alive. Raises `RuntimeError` if it cannot start."""

    @abstractmethod
    async def finish(self, job: Job[None], patience: float | None = None) -> None:
        """Runs a job to its end, even if the caller's task is cancelled. A task waits for it for up to `patience` seconds."""

    @abstractmethod
    async def notify[T](self, callback: Callable[[T], object], argument: T) -> None:
        """Calls a function of the program."""

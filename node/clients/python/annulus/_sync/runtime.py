"""I/O that blocks the calling thread.

The sockets themselves never block. All waiting happens in `_is_ready` and in flags, outside any handler for errors. So an exception that
a signal handler raises during a wait always reaches the program.
"""

import contextlib
import errno
import functools
import os
import select
import socket
import ssl
import threading
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, cast

from .._endpoint import Endpoint
from .._runtime import READ_BYTES, SEND_BYTES, Address, Broken, Connection, Flag, Job, Limit, Runtime
from .._signals import raise_if_from_handler

LONGEST_POLL = 0.1
"""A thread that waits for a socket notices within this many seconds that another thread has cancelled the wait."""


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine of the shared logic to its end."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast("T", end.value)
    raise AssertionError("the synchronous runtime never suspends a coroutine")


class ThreadFlag(Flag):
    """A flag for threads. Unlike `threading.Event`, a signal handler can set it without a deadlock."""

    def __init__(self) -> None:
        self._gate = threading.Lock()
        self._gate.acquire()

    def set(self) -> None:
        self.is_set = True
        self._open_gate()

    async def wait(self, seconds: float) -> None:
        if not self.is_set and self._gate.acquire(timeout=min(seconds, threading.TIMEOUT_MAX)):
            self._open_gate()

    def _open_gate(self) -> None:
        with contextlib.suppress(RuntimeError):
            self._gate.release()


class SocketConnection(Connection):
    """A connection with a socket."""

    sock: socket.socket

    async def connect(self, address: Address, limit: Limit) -> None:
        family, kind, protocol, _, target = address
        with _own_errors():
            self.sock = socket.socket(family, kind, protocol)
            self.sock.setblocking(False)
            self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            code = self.sock.connect_ex(target)
        if code in (errno.EINPROGRESS, errno.EWOULDBLOCK, errno.EINTR):
            self._wait(limit, to_write=True)
            code = self.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            raise Broken.of(OSError(code, os.strerror(code)))

    async def start(self, host: str, limit: Limit) -> None:
        if self.context is not None:
            with _own_errors():
                self.sock = secured = self.context.wrap_socket(self.sock, server_hostname=host, do_handshake_on_connect=False)
            self._complete(secured.do_handshake, limit)

    async def send(self, data: bytes, limit: Limit) -> None:
        rest = memoryview(data)
        while rest := rest[self._complete(functools.partial(self.sock.send, rest[:SEND_BYTES]), limit, to_write=True) :]:
            limit.note_progress()

    async def receive(self, limit: Limit) -> bytes:
        return self._complete(functools.partial(self.sock.recv, READ_BYTES), limit)

    def is_usable(self) -> bool:
        try:
            self.sock.recv(1)
        except OSError as error:
            raise_if_from_handler(error)
            return isinstance(error, (BlockingIOError, ssl.SSLWantReadError))
        return False

    def close(self) -> None:
        if hasattr(self, "sock"):
            self.sock.close()

    def abandon(self) -> None:
        self.close()

    def _complete[T](self, operation: Callable[[], T], limit: Limit, *, to_write: bool = False) -> T:
        """Repeats an operation until the socket is ready for it."""
        while True:
            with _own_errors():
                try:
                    return operation()
                except BlockingIOError:
                    needs_write = to_write
                except (ssl.SSLWantReadError, ssl.SSLWantWriteError) as want:
                    needs_write = isinstance(want, ssl.SSLWantWriteError)
            self._wait(limit, to_write=needs_write)

    def _wait(self, limit: Limit, *, to_write: bool) -> None:
        while not _is_ready(self.sock, to_write, min(limit.next_wait(), LONGEST_POLL if limit.stop else 60)):
            pass


class Threads(Runtime):
    """Blocks the calling thread, and runs background work in daemon threads."""

    def connection(self) -> Connection:
        return SocketConnection()

    def flag(self) -> Flag:
        return ThreadFlag()

    async def resolve(self, to: Endpoint, limit: Limit) -> Sequence[Address]:
        with _own_errors():
            return socket.getaddrinfo(to.host, to.port, type=socket.SOCK_STREAM)

    def spawn(self, job: Job[None], name: str, *, outlives_client: bool = False) -> None:
        threading.Thread(target=lambda: run(job()), name=name, daemon=True).start()

    async def finish(self, job: Job[None], patience: float | None = None) -> None:
        await job()

    async def notify[T](self, callback: Callable[[T], object], argument: T) -> None:
        callback(argument)


def _is_ready(sock: socket.socket, to_write: bool, seconds: float) -> bool:
    # `select` rejects high descriptors, but Windows has no `poll`.
    if not hasattr(select, "poll"):
        return any(select.select([] if to_write else [sock], [sock] if to_write else [], [sock], seconds))
    poll = select.poll()
    poll.register(sock, select.POLLOUT if to_write else select.POLLIN)
    return bool(poll.poll(seconds * 1000))


@contextlib.contextmanager
def _own_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise_if_from_handler(error)
        raise Broken.of(error) from error

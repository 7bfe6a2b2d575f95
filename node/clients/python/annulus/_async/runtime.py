"""I/O with the streams and tasks of asyncio.

A client can be created without an event loop.
"""

import asyncio
import contextlib
import functools
import inspect
import socket
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

from .._endpoint import Endpoint
from .._runtime import READ_BYTES, SEND_BYTES, Address, Broken, Connection, Flag, Job, Limit, Runtime
from .._signals import raise_if_from_handler

_TASKS: set[asyncio.Task[Any]] = set()
"""The event loop has only weak references to tasks."""
_INHERITED: list[asyncio.StreamWriter] = []
"""Connections of the parent process. Closing one would remove it from the parent's selector."""


class TaskFlag(Flag):
    """A flag for tasks."""

    def __init__(self) -> None:
        self.waiters: set[asyncio.Future[None]] = set()

    def set(self) -> None:
        self.is_set = True
        for waiter in list(self.waiters):
            # The loop is closed if the garbage collector closes a watch after the end of the program.
            if not waiter.get_loop().is_closed():
                _wake(waiter)

    async def wait(self, seconds: float) -> None:
        if not self.is_set:
            await _sleep(seconds, self)


class StreamConnection(Connection):
    """A connection with a pair of streams."""

    _reader: asyncio.StreamReader
    _writer: asyncio.StreamWriter

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._socket: socket.socket | None = None
        """The socket, until the streams own it."""

    async def connect(self, address: Address, limit: Limit) -> None:
        await _complete(self._connect(address), limit)

    async def start(self, host: str, limit: Limit) -> None:
        await _complete(self._start(host), limit)

    async def send(self, data: bytes, limit: Limit) -> None:
        for first in range(0, len(data), SEND_BYTES):
            if first:
                await _complete(self._writer.drain(), limit)
                limit.note_progress()
            if not self._writer.is_closing():
                self._writer.write(data[first : first + SEND_BYTES])

    async def receive(self, limit: Limit) -> bytes:
        return await _complete(self._reader.read(READ_BYTES), limit)

    def is_usable(self) -> bool:
        return self._loop is asyncio.get_running_loop() and not self._writer.is_closing() and not self._reader.at_eof()

    def close(self) -> None:
        unowned, self._socket = self._socket, None
        if unowned is not None:
            unowned.close()
        if hasattr(self, "_writer") and not self._loop.is_closed():
            self._writer.transport.abort()

    def abandon(self) -> None:
        _INHERITED.append(self._writer)

    async def _connect(self, address: Address) -> None:
        family, kind, protocol, _, target = address
        connecting = socket.socket(family, kind, protocol)
        try:
            connecting.setblocking(False)
            connecting.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            await self._loop.sock_connect(connecting, target)
        except BaseException:
            connecting.close()
            raise
        self._socket = connecting

    async def _start(self, host: str) -> None:
        connected, self._socket = self._socket, None
        name = host if self.context else None
        self._reader, self._writer = await asyncio.open_connection(sock=connected, ssl=self.context, server_hostname=name)


class Tasks(Runtime):
    """Suspends the calling task, and runs background work in other tasks."""

    def __init__(self) -> None:
        self._ending: set[asyncio.Task[Any]] = set()
        """The tasks that end soon after the client is closed."""

    def connection(self) -> Connection:
        return StreamConnection()

    def flag(self) -> Flag:
        return TaskFlag()

    async def resolve(self, to: Endpoint, limit: Limit) -> Sequence[Address]:
        return await _complete(asyncio.get_running_loop().getaddrinfo(to.host, to.port, type=socket.SOCK_STREAM), limit)

    def spawn(self, job: Job[None], name: str, *, outlives_client: bool = False) -> None:
        _start_task(job(), name, _TASKS if outlives_client else self._ending)

    async def finish(self, job: Job[None], patience: float | None = None) -> None:
        task = self.start(job(), "annulus-cleanup")
        await asyncio.wait([task], timeout=patience)
        if task.done():
            task.result()

    async def notify[T](self, callback: Callable[[T], object], argument: T) -> None:
        result = callback(argument)
        if inspect.isawaitable(result):
            await result

    def start[T](self, coroutine: Coroutine[Any, Any, T], name: str) -> asyncio.Task[T]:
        """Starts a task whose result the caller may never take."""
        task = _start_task(coroutine, name, self._ending)
        task.add_done_callback(_ignore_error)
        return task

    async def join(self) -> None:
        """Waits for the tasks that end with the client."""
        loop = asyncio.get_running_loop()
        while running := [task for task in self._ending if task.get_loop() is loop and not task.done()]:
            await asyncio.wait(running)
        # A transport closes its socket in the next step of the loop.
        await asyncio.sleep(0)


def _start_task[T](coroutine: Coroutine[Any, Any, T], name: str, group: set[asyncio.Task[Any]]) -> asyncio.Task[T]:
    task = asyncio.get_running_loop().create_task(coroutine, name=name)
    for tasks in (_TASKS, group):
        tasks.add(task)
        task.add_done_callback(tasks.discard)
    return task


async def _complete[T](operation: Awaitable[T], limit: Limit) -> T:
    """Waits for an operation while the limit allows it."""
    task = asyncio.ensure_future(operation)
    try:
        while not task.done():
            await _sleep(limit.next_wait(), limit.stop, task)
    finally:
        task.cancel()
        task.add_done_callback(_ignore_error)
    try:
        return task.result()
    except OSError as error:
        raise_if_from_handler(error)
        raise Broken.of(error) from error


async def _sleep(seconds: float, flag: Flag | None, task: asyncio.Future[Any] | None = None) -> None:
    """Waits until the time is over, the flag is set, or the task is done."""
    loop = asyncio.get_running_loop()
    waiter: asyncio.Future[None] = loop.create_future()
    with contextlib.ExitStack() as cleanup:
        cleanup.callback(loop.call_later(seconds, _wake, waiter).cancel)
        if isinstance(flag, TaskFlag):
            flag.waiters.add(waiter)
            cleanup.callback(flag.waiters.discard, waiter)
        if task is not None:
            wake = functools.partial(_wake, waiter)
            task.add_done_callback(wake)
            cleanup.callback(task.remove_done_callback, wake)
        await waiter


def _wake(waiter: asyncio.Future[None], _cause: object = None) -> None:
    if not waiter.done():
        waiter.set_result(None)


def _ignore_error(task: asyncio.Future[Any]) -> None:
    if not task.cancelled():
        task.exception()

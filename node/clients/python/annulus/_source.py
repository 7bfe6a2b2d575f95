"""The life cycle that watches and followers share: one reader at a time, and a `close` that any thread or signal handler can call."""

import contextlib
import os
import threading
from abc import ABC, abstractmethod
from collections.abc import Iterator

from ._calls import Calls
from ._errors import AnnulusError, Cancelled


class Source[T](ABC):
    """Produces values until it is closed, or until a permanent error closes it."""

    def __init__(self, calls: Calls) -> None:
        self.closed = calls.runtime.flag()
        self._calls = calls
        self._process = os.getpid()
        self._user = threading.Lock()
        """Only the owner of this lock uses or closes the connection."""
        calls.waits.add(self)

    async def next(self) -> T | None:
        """Waits for the next value. Returns `None` if the source is closed."""
        with self._using(), contextlib.suppress(Cancelled):
            value = None if self.closed.is_set else await self._produce()
            if not self.closed.is_set:
                return value
        return None

    def close(self) -> None:
        """Ends the source, also while a reader waits."""
        # The parent process still uses the connection.
        if os.getpid() != self._process:
            return
        self.closed.set()
        if self._user.acquire(blocking=False):
            try:
                self._disconnect()
            finally:
                self._user.release()

    def _check_process(self) -> None:
        if os.getpid() != self._process:
            raise RuntimeError("the watch belongs to the parent process; open a new one")

    @contextlib.contextmanager
    def _using(self) -> Iterator[None]:
        self._check_process()
        try:
            with self._user:
                try:
                    yield
                except BaseException as error:
                    # After an exception of the program, bytes may be missing. The next read continues on a new connection.
                    self._disconnect()
                    if isinstance(error, AnnulusError):
                        self.closed.set()
                    raise
        finally:
            if self.closed.is_set:
                self.close()

    @abstractmethod
    async def _produce(self) -> T | None:
        """Waits for the next value. If the source is closed, it returns `None` or raises `Cancelled`."""

    @abstractmethod
    def _disconnect(self) -> None:
        """Closes the connection, if there is one."""

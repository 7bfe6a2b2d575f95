"""Iterators over changes."""

from types import TracebackType
from typing import Self

from .._events import Event
from .._source import Source
from .._wire import Item
from .runtime import run


class _Changes[T]:
    def __init__(self, source: Source[T]) -> None:
        self._source = source
        self._closed = source.closed

    def close(self) -> None:
        """Ends the iteration. Any thread can call it, also while another one waits."""
        if not self._closed.is_set:
            self._source.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        value = run(self._source.next())
        if value is None:
            raise StopIteration
        return value

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()


class Watch(_Changes[Event]):
    """An iterator over the changes of keys and locks. `Client.watch` opens one. Use it with `with`, or call `close`.

    The iterator waits for the next event, and reconnects without a time limit. It ends when the watch or its client is closed. It raises
    permanent errors, such as `AccessDenied`, and is closed then. A forked process must open its own watch.
    """


class Follower(_Changes[dict[str, Item]]):
    """An iterator over the states of the keys with a prefix. `Client.follow` creates one. It ends when it or its client is closed."""

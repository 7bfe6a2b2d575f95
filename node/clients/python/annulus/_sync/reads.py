"""The read operations of `Client` and `Moment`."""

from collections.abc import Iterator
from types import TracebackType

from .._moment import Snapshot
from .._reads import Pages, Reads
from .._wire import Data, Item
from .runtime import run


class Readable:
    """Operations that read."""

    _reads: Reads

    def get(self, key: Data, *, timeout: float | None = None) -> Item | None:
        """Returns a key with its value, or `None` if it does not exist."""
        return run(self._reads.get(key, timeout))

    def scan(self, prefix: Data = "", *, start: Data | None = None, timeout: float | None = None, snapshot: bool = True) -> Iterator[Item]:
        """Yields the keys that begin with `prefix`, in the order of their bytes, with their values.

        `start` is the first key, or the next one if it does not exist. More keys are requested as needed, and `timeout` applies to each
        request. All keys are from one snapshot. With `snapshot=False`, each request reads at its own time, and a pause has no limit.
        """
        return _items(self._reads.pages(prefix, start, True, timeout, snapshot))

    def keys(self, prefix: Data = "", *, start: Data | None = None, timeout: float | None = None, snapshot: bool = True) -> Iterator[str]:
        """Yields the keys that begin with `prefix` without their values. Otherwise it is like `scan`."""
        return (item.key for item in _items(self._reads.pages(prefix, start, False, timeout, snapshot)))


class Moment(Readable):
    """A snapshot of all keys. `Client.moment` creates one, and a `with` block ends it.

    Other clients can read it with its `id`. After its end, reads raise `InvalidRequest` with the problem `moment-ended`.
    """

    def __init__(self, snapshot: Snapshot) -> None:
        self.id = snapshot.id
        self._snapshot = snapshot
        self._reads = snapshot.reads

    def end(self, *, timeout: float | None = None) -> None:
        """Ends the moment for all clients, which frees its disk space."""
        run(self._snapshot.end(timeout))

    def __enter__(self) -> Moment:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        run(self._snapshot.end_or_expire())


def _items(pages: Pages) -> Iterator[Item]:
    while page := run(pages.next()):
        yield from page.items

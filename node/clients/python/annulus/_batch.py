"""Batches: independent gets, puts and deletes that share requests."""

import dataclasses
import functools
from collections.abc import Callable
from typing import Any, Self

from . import _arguments
from ._arguments import Ttl
from ._batch_flight import Entry
from ._batch_schedule import Schedule
from ._reads import read_key
from ._responses import Reader, version_of
from ._retry import Effect, Request, random_name
from ._wire import Data, key_path
from ._writes import Writer, delete_request, has_existed, put_request


class BatchBuilder:
    """Builds a batch. Each method returns the batch itself."""

    def __init__(self, writer: Callable[[], Writer]) -> None:
        self._writer = writer
        self._items: list[tuple[Request, Reader[Any]]] = []

    def get(self, key: Data) -> Self:
        """Reads a key, as `Client.get`."""
        raw = _arguments.filled("key", key)
        self._items.append((Request("GET", key_path(raw), key=raw), functools.partial(read_key, raw)))
        return self

    def put(self, key: Data, value: Data, *, ttl: Ttl = None, if_version: int | None = None, if_absent: bool = False) -> Self:
        """Writes a key, as `Client.put`."""
        self._items.append((put_request(key, value, ttl, if_version, if_absent), version_of))
        return self

    def delete(self, key: Data, *, if_version: int | None = None) -> Self:
        """Deletes a key, as `Client.delete`."""
        self._items.append((delete_request(key, if_version), has_existed))
        return self

    async def _run(self, timeout: float | None) -> list[Any]:
        entries = [Entry(index, _renewed(request), read) for index, (request, read) in enumerate(self._items)]
        return await Schedule(self._writer(), entries, timeout).run()


def _renewed(request: Request) -> Request:
    """Returns a copy with its own idempotency key. The key of an earlier run would need the age of that run."""
    if request.effect is Effect.READ:
        return request
    return dataclasses.replace(request, headers={**request.headers, "Idempotency-Key": random_name()})

"""The write operations of `AsyncClient` and `AsyncLock`."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from .._arguments import Ttl
from .._batch import BatchBuilder
from .._transaction import Outcome, TransactionBuilder
from .._wire import Data
from .._writes import Writer


class AsyncTransaction(TransactionBuilder):
    """Builds a transaction. Each method returns the transaction itself, and `run` sends it."""

    def __init__(self, writer: Callable[[], Writer], id: str | None) -> None:
        super().__init__(id)
        self._writer = writer

    async def run(self, *, timeout: float | None = None) -> Outcome:
        """Sends the transaction. It is applied once, so it can be run again after `OutcomeUnknown` or a cancellation."""
        return await self._writer().run(self, timeout)


class AsyncBatch(BatchBuilder):
    """Builds a batch. Each method returns the batch itself, and `run` sends it."""

    async def run(self, *, timeout: float | None = None) -> list[Any]:
        """Sends the items, and returns a result or an `AnnulusError` for each, in their order. See `Batch.run`."""
        return await self._run(timeout)


class AsyncWrites(ABC):
    """Operations that write. If their task is cancelled, the write may or may not be applied."""

    @abstractmethod
    def _writer(self) -> Writer:
        """Returns the writer for a write that is sent now."""

    def _later_writer(self) -> Callable[[], Writer]:
        return self._writer

    async def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: Ttl = None,
        if_version: int | None = None,
        if_absent: bool = False,
        timeout: float | None = None,
    ) -> int:
        """Writes a key and returns its new version. See `Client.put`."""
        return await self._writer().put(key, value, ttl, if_version, if_absent, timeout)

    async def delete(self, key: Data, *, if_version: int | None = None, timeout: float | None = None) -> bool:
        """Deletes a key and returns whether it existed. See `Client.delete`."""
        return await self._writer().delete(key, if_version, timeout)

    async def delete_prefix(self, prefix: Data, *, timeout: float | None = None) -> int:
        """Deletes all keys that begin with `prefix`, and returns how many there were. See `Client.delete_prefix`."""
        return await self._writer().delete_prefix(prefix, timeout)

    async def increment(self, key: Data, by: int = 1, *, timeout: float | None = None) -> int:
        """Adds `by` to a number and returns the sum. See `Client.increment`."""
        return await self._writer().increment(key, by, timeout)

    def transaction(self, id: str | None = None) -> AsyncTransaction:
        """Starts a transaction: operations that are applied atomically. See `Client.transaction`."""
        return AsyncTransaction(self._later_writer(), id)

    def batch(self) -> AsyncBatch:
        """Starts a batch: any number of independent gets, puts and deletes, which share requests. See `Client.batch`."""
        return AsyncBatch(self._later_writer())

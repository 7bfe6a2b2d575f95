"""The write operations of `Client` and `Lock`."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any

from .._arguments import Ttl
from .._batch import BatchBuilder
from .._transaction import Outcome, TransactionBuilder
from .._wire import Data
from .._writes import Writer
from .runtime import run


class Transaction(TransactionBuilder):
    """Builds a transaction. Each method returns the transaction itself, and `run` sends it."""

    def __init__(self, writer: Callable[[], Writer], id: str | None) -> None:
        super().__init__(id)
        self._writer = writer

    def run(self, *, timeout: float | None = None) -> Outcome:
        """Sends the transaction.

        A transaction that writes is applied once, however often it is run. So it can be run again after `OutcomeUnknown`.
        """
        return run(self._writer().run(self, timeout))


class Batch(BatchBuilder):
    """Builds a batch. Each method returns the batch itself, and `run` sends it."""

    def run(self, *, timeout: float | None = None) -> list[Any]:
        """Sends the items, and returns a result for each, in their order.

        A result is what the method of the same name of `Client` returns, or the `AnnulusError` that it raises. `timeout` applies to each
        item. If no item gets a result from the store for that time, the remaining ones are not sent, and get `Unavailable`.

        Each write is applied once. Another `run` makes new writes.
        """
        return run(self._run(timeout))


class Writes(ABC):
    """Operations that write.

    Each retries after member failures and lost responses, and writes only once. `timeout` is the time in seconds for all of that.
    """

    @abstractmethod
    def _writer(self) -> Writer:
        """Returns the writer for a write that is sent now."""

    def _later_writer(self) -> Callable[[], Writer]:
        return self._writer

    def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: Ttl = None,
        if_version: int | None = None,
        if_absent: bool = False,
        timeout: float | None = None,
    ) -> int:
        """Writes a key and returns its new version.

        `ttl` is the time in seconds after which the key expires. Without it, the key does not expire. With `"keep"`, its expiry time stays.

        Raises `ConditionFailed` if the key has a different version than `if_version`, or exists despite `if_absent`. Version 0 means that
        the key does not exist.
        """
        return run(self._writer().put(key, value, ttl, if_version, if_absent, timeout))

    def delete(self, key: Data, *, if_version: int | None = None, timeout: float | None = None) -> bool:
        """Deletes a key and returns whether it existed.

        Raises `ConditionFailed` if the key has a different version than `if_version`.
        """
        return run(self._writer().delete(key, if_version, timeout))

    def delete_prefix(self, prefix: Data, *, timeout: float | None = None) -> int:
        """Deletes all keys that begin with `prefix`, and returns how many there were.

        It deletes up to 1000 keys with each request, and `timeout` applies to each. After an error, some of the keys can be deleted. The
        number is too low if a response was lost.
        """
        return run(self._writer().delete_prefix(prefix, timeout))

    def increment(self, key: Data, by: int = 1, *, timeout: float | None = None) -> int:
        """Adds `by` to a number and returns the sum. `by` can be negative.

        The value is a decimal number as text. A key that does not exist counts as 0. The expiry time stays. Raises `InvalidRequest` if the
        value is not a whole number, or if the sum does not fit into 64 bits.
        """
        return run(self._writer().increment(key, by, timeout))

    def transaction(self, id: str | None = None) -> Transaction:
        """Starts a transaction: operations that are applied atomically.

        The store runs transactions with the same `id` only once, within ten minutes. Choose one if a restarted program must be able to
        repeat the transaction. It has 1 to 64 letters, digits and `._-`.
        """
        return Transaction(self._later_writer(), id)

    def batch(self) -> Batch:
        """Starts a batch: any number of independent gets, puts and deletes, which share requests.

        It is not atomic, and its items run in any order.
        """
        return Batch(self._later_writer())

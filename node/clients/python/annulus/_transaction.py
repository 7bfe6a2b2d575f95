"""Transactions: conditions and operations that the store applies atomically."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

from ._calls import Effect, Request, random_name
from ._errors import OutcomeUnknown
from ._transport import Response
from ._wire import Data, Item, pack, to_bytes, to_key, to_ms, to_text, unpack

if TYPE_CHECKING:
    from ._lock import Lock
    from ._writes import Writes


@dataclass(frozen=True)
class Outcome:
    """The outcome of a transaction."""

    committed: bool
    """Result of the conditions: whether all of them held, so that the operations ran. Otherwise those after `or_else` ran."""
    _results: list[Any] | None

    @property
    def results(self) -> list[Any]:
        """Results of the operations that ran, in their order.

        Each is what the method of the same name of `Client` returns: the version for `put`, the number for `increment`, whether the key
        existed for `delete`, and an `Item` or `None` for `get`.

        Raises `OutcomeUnknown` in a rare case: the response was lost, and the store did not keep the results for the retry.
        `committed` is still correct.
        """
        if self._results is None:
            raise OutcomeUnknown("the transaction is done, but its response was lost and the store has not kept the results")
        return self._results


class Transaction:
    """Builds a transaction. Each method returns the transaction itself, and `run` sends it.

    The keys can be in different partitions. A key can be in one operation before and one after `or_else`.
    """

    def __init__(self, store: Writes, id: str | None) -> None:
        self._store = store
        self._id = id
        self._new_id = f"txn-{random_name()}"
        self._conditions: list[dict[str, Any]] = []
        self._then: list[dict[str, dict[str, Any]]] = []
        self._else: list[dict[str, dict[str, Any]]] = []
        self._branch = self._then

    def if_value(self, key: Data, value: Data) -> Transaction:
        """Requires that the key has this value."""
        return self._if(key, pack("value", value))

    def if_version(self, key: Data, version: int) -> Transaction:
        """Requires that the key has this version. 0 means that it does not exist."""
        return self._if(key, {"version": version} if version else {"exists": False})

    def if_exists(self, key: Data) -> Transaction:
        """Requires that the key exists."""
        return self._if(key, {"exists": True})

    def if_absent(self, key: Data) -> Transaction:
        """Requires that the key does not exist."""
        return self._if(key, {"exists": False})

    def if_lock(self, lock: Lock) -> Transaction:
        """Requires that this lock is held at the moment of the transaction."""
        self._conditions.append({**pack("lock", lock.name), "token": lock.token})
        return self

    def put(self, key: Data, value: Data, *, ttl: float | Literal["keep"] | None = None) -> Transaction:
        """Writes a key, as `Client.put`."""
        time = {} if ttl is None else {"ttl": "keep"} if ttl == "keep" else {"ttl_ms": to_ms(ttl)}
        return self._do("put", key, {**pack("value", value), **time})

    def delete(self, key: Data) -> Transaction:
        """Deletes a key, as `Client.delete`."""
        return self._do("delete", key, {})

    def get(self, key: Data) -> Transaction:
        """Reads a key as it was before the transaction."""
        return self._do("get", key, {})

    def increment(self, key: Data, by: int = 1) -> Transaction:
        """Adds to a number, as `Client.increment`."""
        return self._do("increment", key, {"by": by})

    def or_else(self) -> Transaction:
        """Starts the operations that run if a condition does not hold."""
        self._branch = self._else
        return self

    def run(self, *, timeout: float | None = None) -> Outcome:
        """Sends the transaction.

        A transaction that writes is applied once, however often it is run. So it can be run again after `OutcomeUnknown`.
        """
        writes = any("get" not in operation for operation in self._then + self._else)
        body: dict[str, Any] = {"if": self._conditions, "then": self._then, "else": self._else}
        body = {name: part for name, part in body.items() if part}
        if self._id is not None or writes:
            body["id"] = self._id or self._new_id
        effect = Effect.TRANSACTION if writes else Effect.READ
        request = Request("POST", "/v1/txn", effect, body=json.dumps(body).encode())
        return self._store._call(request, self._read, timeout)

    def _if(self, key: Data, condition: dict[str, Any]) -> Transaction:
        self._conditions.append({**pack("key", to_key(key)), **condition})
        return self

    def _do(self, name: str, key: Data, fields: dict[str, Any]) -> Transaction:
        self._branch.append({name: {**pack("key", to_key(key)), **fields}})
        return self

    def _read(self, response: Response) -> Outcome:
        done = json.loads(response.body)
        if not isinstance(done["committed"], bool):
            raise ValueError("`committed` is neither true nor false")
        operations = self._then if done["committed"] else self._else
        if done["results"] is None:
            return Outcome(done["committed"], None if operations else [])
        if len(done["results"]) != len(operations):
            raise ValueError("the number of results is not that of the operations")
        results = [_result(*next(iter(each.items())), result) for each, result in zip(operations, done["results"])]
        return Outcome(done["committed"], results)


def _get_result(fields: dict[str, Any], result: dict[str, Any]) -> Item | None:
    if result["version"] is None:
        return None
    # A retry returns the results without the keys.
    key = to_bytes(unpack("key", fields) or b"")
    return Item(to_text(key), unpack("value", result) or b"", int(result["version"]))


_RESULTS: dict[str, Callable[[dict[str, Any], dict[str, Any]], Any]] = {
    "put": lambda _, result: int(result["version"]),
    "delete": lambda _, result: bool(result["deleted"]),
    "increment": lambda _, result: int(result["value"]),
    "get": _get_result,
}


def _result(name: str, fields: dict[str, Any], result: dict[str, Any]) -> Any:
    return _RESULTS[name](fields, result)

"""Transactions: conditions and operations that the store applies atomically."""

import json
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Protocol, Self

from . import _arguments
from ._arguments import Ttl
from ._errors import OutcomeUnknown
from ._http import Response
from ._retry import Effect, Request, random_name
from ._wire import Data, Item, pack, to_text, unpack


def _generate_id() -> str:
    """Returns an id that starts with the time, so that the store keeps recent outcomes together."""
    return f"txn-{int(time.time()) % 2**32:08x}{random_name()[8:]}"


class HeldLock(Protocol):
    """A `Lock` or an `AsyncLock`."""

    name: str

    @property
    def token(self) -> int:
        """The number of the lease."""


@dataclass(frozen=True)
class FailedCondition:
    """A condition that did not hold. `index` counts the conditions of the transaction from 0. It has either a `key` or a `lock`."""

    index: int
    key: str | None = None
    lock: str | None = None


@dataclass(frozen=True)
class Outcome:
    """The outcome of a transaction."""

    committed: bool
    """Result of the conditions: whether all of them held, so that the operations ran. Otherwise those after `or_else` ran."""
    _results: list[Any] | None
    failed_conditions: tuple[FailedCondition, ...] = field(default=(), compare=False)
    """The conditions that did not hold. It is empty if the store did not name them, as in older releases and after some retries."""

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


class TransactionBuilder:
    """Builds a transaction. Each method returns the transaction itself.

    The keys can be in different partitions. A key can be in one operation before and one after `or_else`.
    """

    def __init__(self, id: str | None) -> None:
        self._id = id if id is None else _arguments.matching("id", id, r"[0-9A-Za-z._-]{1,64}", "1 to 64 letters, digits and `._-`")
        self._first_key: bytes | None = None
        self._new_id = _generate_id()
        self._conditions: list[dict[str, Any]] = []
        self._then: list[dict[str, dict[str, Any]]] = []
        self._else: list[dict[str, dict[str, Any]]] = []
        self._branch = self._then

    def if_value(self, key: Data, value: Data) -> Self:
        """Requires that the key has this value."""
        return self._if(key, pack("value", _arguments.data("value", value)))

    def if_version(self, key: Data, version: int | None) -> Self:
        """Requires that the key has this version. 0 and `None` mean that it does not exist."""
        number = 0 if version is None else _arguments.version("version", version)
        return self._if(key, {"version": number} if number else {"exists": False})

    def if_exists(self, key: Data) -> Self:
        """Requires that the key exists."""
        return self._if(key, {"exists": True})

    def if_absent(self, key: Data) -> Self:
        """Requires that the key does not exist."""
        return self._if(key, {"exists": False})

    def if_lock(self, lock: HeldLock) -> Self:
        """Requires that this lock is held at the moment of the transaction."""
        if not hasattr(lock, "name") or not hasattr(lock, "token"):
            raise _arguments.wrong_type("lock", lock, "an acquired lock")
        token = _arguments.integer("lock.token", lock.token)
        self._conditions.append({**pack("lock", _arguments.filled("lock", lock.name)), "token": token})
        return self

    def put(self, key: Data, value: Data, *, ttl: Ttl = None) -> Self:
        """Writes a key, as `Client.put`."""
        time = {} if ttl is None else {"ttl": "keep"} if ttl == "keep" else {"ttl_ms": _arguments.milliseconds("ttl", ttl)}
        return self._do("put", key, {**pack("value", _arguments.data("value", value)), **time})

    def delete(self, key: Data) -> Self:
        """Deletes a key, as `Client.delete`."""
        return self._do("delete", key, {})

    def get(self, key: Data) -> Self:
        """Reads a key as it was before the transaction."""
        return self._do("get", key, {})

    def increment(self, key: Data, by: int = 1) -> Self:
        """Adds to a number, as `Client.increment`."""
        return self._do("increment", key, {"by": _arguments.summand("by", by)})

    def or_else(self) -> Self:
        """Starts the operations that run if a condition does not hold."""
        self._branch = self._else
        return self

    def _request(self) -> Request:
        writes = any("get" not in operation for operation in self._then + self._else)
        body: dict[str, Any] = {"if": self._conditions, "then": self._then, "else": self._else}
        body = {name: part for name, part in body.items() if part}
        if self._id is not None or writes:
            body["id"] = self._id or self._new_id
        effect = Effect.TRANSACTION if writes else Effect.READ
        return Request("POST", "/v1/txn", effect, body=json.dumps(body).encode(), key=self._first_key)

    def _key_field(self, key: Data) -> dict[str, Any]:
        raw = _arguments.filled("key", key)
        self._first_key = self._first_key or raw
        return pack("key", raw)

    def _if(self, key: Data, condition: dict[str, Any]) -> Self:
        self._conditions.append({**self._key_field(key), **condition})
        return self

    def _do(self, name: str, key: Data, fields: dict[str, Any]) -> Self:
        self._branch.append({name: {**self._key_field(key), **fields}})
        return self

    def _read(self, response: Response) -> Outcome:
        done = json.loads(response.body)
        if not isinstance(done["committed"], bool):
            raise ValueError("`committed` is neither true nor false")
        operations = self._then if done["committed"] else self._else
        failed = tuple(map(_read_failed_condition, done.get("failed_conditions") or ()))
        if done["results"] is None:
            return Outcome(done["committed"], None if operations else [], failed)
        if len(done["results"]) != len(operations):
            raise ValueError("the number of results is not that of the operations")
        results = [_result(*next(iter(each.items())), result) for each, result in zip(operations, done["results"], strict=True)]
        return Outcome(done["committed"], results, failed)


def _read_failed_condition(fields: dict[str, Any]) -> FailedCondition:
    names = (unpack("key", fields), unpack("lock", fields))
    return FailedCondition(int(fields["index"]), *(None if name is None else to_text(name) for name in names))


def _get_result(fields: dict[str, Any], result: dict[str, Any]) -> Item | None:
    if result["version"] is None:
        return None
    # A retry returns the results without the keys.
    key = unpack("key", fields) or b""
    return Item(to_text(key), unpack("value", result) or b"", int(result["version"]))


_RESULTS: dict[str, Callable[[dict[str, Any], dict[str, Any]], Any]] = {
    "put": lambda _, result: int(result["version"]),
    "delete": lambda _, result: bool(result["deleted"]),
    "increment": lambda _, result: int(result["value"]),
    "get": _get_result,
}


def _result(name: str, fields: dict[str, Any], result: dict[str, Any]) -> Any:
    return _RESULTS[name](fields, result)

"""Write operations, shared by clients and locks. A lock adds its fence."""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Literal, TypeVar

from ._calls import Effect, Request, random_name
from ._errors import AccessDenied, InvalidRequest, OutcomeUnknown, Unavailable
from ._transaction import Transaction
from ._transport import Response
from ._wire import Data, key_path, segment, to_bytes, to_ms

T = TypeVar("T")


class Writes(ABC):
    """Operations that write.

    Each retries after member failures and lost responses, and writes only once. `timeout` is the time in seconds for all of that.
    """

    @abstractmethod
    def _call(self, request: Request, read: Callable[[Response], T], timeout: float | None) -> T:
        """Sends a request."""

    def put(
        self,
        key: Data,
        value: Data,
        *,
        ttl: float | Literal["keep"] | None = None,
        if_version: int | None = None,
        if_absent: bool = False,
        timeout: float | None = None,
    ) -> int:
        """Writes a key and returns its new version.

        `ttl` is the time in seconds after which the key expires. Without it, the key does not expire. With `"keep"`, its expiry time stays.

        Raises `ConditionFailed` if the key has a different version than `if_version`, or exists despite `if_absent`. Version 0 means that
        the key does not exist.
        """
        query = "" if ttl is None else "ttl=keep" if ttl == "keep" else f"ttl={to_ms(ttl)}ms"
        headers = _headers(if_version, if_absent)
        request = Request("PUT", key_path(key), Effect.WRITE, query, headers, to_bytes(value))
        return self._call(request, version_of, timeout)

    def delete(self, key: Data, *, if_version: int | None = None, timeout: float | None = None) -> bool:
        """Deletes a key and returns whether it existed.

        Raises `ConditionFailed` if the key has a different version than `if_version`.
        """
        request = Request("DELETE", key_path(key), Effect.WRITE, headers=_headers(if_version, False))
        return self._call(request, lambda response: response.status != 404, timeout)

    def delete_prefix(self, prefix: Data, *, timeout: float | None = None) -> int:
        """Deletes all keys that begin with `prefix`, and returns how many there were.

        It deletes up to 1000 keys with each request, and `timeout` applies to each. After an error, some of the keys can be deleted. The
        number is too low if a response was lost.
        """
        if not to_bytes(prefix):
            raise InvalidRequest("the prefix is empty; nothing was changed")
        deleted, more = 0, True
        while more:
            request = Request("DELETE", "/v1/kv", Effect.WRITE, f"prefix={segment(to_bytes(prefix))}")
            try:
                count, more = self._call(request, _read_deleted, timeout)
            except (AccessDenied, Unavailable) as error:
                if not deleted:
                    raise
                raise OutcomeUnknown(f"{deleted} keys were deleted, and others may be left: {error}") from error
            deleted += count
        return deleted

    def increment(self, key: Data, by: int = 1, *, timeout: float | None = None) -> int:
        """Adds `by` to a number and returns the sum. `by` can be negative.

        The value is a decimal number as text. A key that does not exist counts as 0. The expiry time stays. Raises `InvalidRequest` if the
        value is not a whole number, or if the sum does not fit into 64 bits.
        """
        return int(self.transaction().increment(key, by).run(timeout=timeout).results[0])

    def transaction(self, id: str | None = None) -> Transaction:
        """Starts a transaction: operations that are applied atomically.

        The store runs transactions with the same `id` only once, within ten minutes. Choose one if a restarted program must be able to
        repeat the transaction. It has 1 to 64 letters, digits and `._-`.
        """
        return Transaction(self, id)


def version_of(response: Response) -> int:
    """Returns the version in the `ETag`."""
    return int(response.headers["ETag"].strip('"'))


def _headers(if_version: int | None, if_absent: bool) -> dict[str, str]:
    """Returns the condition of a write and a random idempotency key."""
    headers = {"Idempotency-Key": random_name()}
    if if_absent or if_version == 0:
        headers["If-None-Match"] = "*"
    elif if_version is not None:
        headers["If-Match"] = f'"{if_version}"'
    return headers


def _read_deleted(response: Response) -> tuple[int, bool]:
    result = json.loads(response.body)
    return int(result["deleted"]), bool(result["more"])

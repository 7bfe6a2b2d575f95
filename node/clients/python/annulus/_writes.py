"""Write operations, shared by clients and locks."""

import json
from typing import Any

from . import _arguments
from ._arguments import Ttl
from ._calls import Calls
from ._errors import AccessDenied, AnnulusError, Cancelled, OutcomeUnknown, Unavailable
from ._http import Response
from ._responses import FailedAttempt, Reader, problem_error, version_of
from ._retry import Effect, Request, random_name
from ._transaction import Outcome, TransactionBuilder
from ._wire import Data, key_path, pack, segment


class Writer:
    """Sends writes, with a fence if it has one. The public classes document the operations."""

    def __init__(self, calls: Calls, fence: str | None) -> None:
        self.calls = calls
        self.fence = fence if fence is None else _arguments.matching("fence", fence, r"[ -~]+", "`NAME=TOKEN`, as `Lock.fence` returns it")

    def admit(self, request: Request) -> None:
        """Adds the fence before the first attempt. Raises the final error if the request must not be sent."""
        if self.fence is not None and request.effect is not Effect.READ:
            request.headers["Annulus-Fence"] = self.fence

    def note_error(self, error: AnnulusError) -> None:
        """Learns from the final error of a request."""

    async def call[T](self, request: Request, read: Reader[T], timeout: float | None) -> T:
        """Sends a request."""
        self.admit(request)
        try:
            return await self.calls.call(request, read, timeout)
        except AnnulusError as error:
            self.note_error(error)
            raise

    async def put(self, key: Data, value: Data, ttl: Ttl, if_version: int | None, if_absent: bool, timeout: float | None) -> int:
        """Writes a key."""
        return await self.call(put_request(key, value, ttl, if_version, if_absent), version_of, timeout)

    async def delete(self, key: Data, if_version: int | None, timeout: float | None) -> bool:
        """Deletes a key."""
        return await self.call(delete_request(key, if_version), has_existed, timeout)

    async def delete_prefix(self, prefix: Data, timeout: float | None) -> int:
        """Deletes keys until none with the prefix is left."""
        query = f"prefix={segment(_arguments.filled('prefix', prefix))}"
        deleted, more = 0, True
        while more:
            try:
                count, more = await self.call(Request("DELETE", "/v1/kv", Effect.WRITE, query), _read_deleted, timeout)
            except (AccessDenied, Cancelled, Unavailable) as error:
                if not deleted:
                    raise
                raise OutcomeUnknown(f"{deleted} keys were deleted, and others may be left: {error}") from error
            deleted += count
        return deleted

    async def increment(self, key: Data, by: int, timeout: float | None) -> int:
        """Adds to a number."""
        return int((await self.run(TransactionBuilder(None).increment(key, by), timeout)).results[0])

    async def touch(self, key: Data, ttl: float | None, timeout: float | None) -> bool:
        """Sets the remaining time of a key."""
        raw = _arguments.filled("key", key)
        fields = {**pack("key", raw), "ttl_ms": None if ttl is None else _arguments.milliseconds("ttl", ttl)}
        request = Request("POST", "/v1/touch", Effect.WRITE, body=json.dumps({"keys": [fields]}).encode(), key=raw)
        return await self.call(request, _read_touched, timeout)

    async def run(self, transaction: TransactionBuilder, timeout: float | None) -> Outcome:
        """Sends a transaction."""
        return await self.call(transaction._request(), transaction._read, timeout)


def put_request(key: Data, value: Data, ttl: Ttl, if_version: int | None, if_absent: bool) -> Request:
    """Checks the arguments of a put, and returns its request."""
    raw, headers = _arguments.filled("key", key), _headers(if_version, if_absent)
    query = "" if ttl is None else "ttl=keep" if ttl == "keep" else f"ttl={_arguments.milliseconds('ttl', ttl)}ms"
    return Request("PUT", key_path(raw), Effect.WRITE, query, headers, _arguments.data("value", value), raw)


def delete_request(key: Data, if_version: int | None) -> Request:
    """Checks the arguments of a delete, and returns its request."""
    raw = _arguments.filled("key", key)
    return Request("DELETE", key_path(raw), Effect.WRITE, headers=_headers(if_version, False), key=raw)


def has_existed(response: Response) -> bool:
    """Returns the result of a delete."""
    return response.status != 404


def _headers(if_version: int | None, if_absent: bool) -> dict[str, str]:
    """Returns the condition of a write and a random idempotency key."""
    version = None if if_version is None else _arguments.version("if_version", if_version)
    is_absent = _arguments.flag("if_absent", if_absent)
    if version and is_absent:
        raise _arguments.invalid("if_version", "a key cannot have a version and be absent, so pass only one of it and `if_absent`")
    headers = {"Idempotency-Key": random_name()}
    if is_absent or version == 0:
        headers["If-None-Match"] = "*"
    elif version is not None:
        headers["If-Match"] = f'"{version}"'
    return headers


def _read_deleted(response: Response) -> tuple[int, bool]:
    result = json.loads(response.body)
    return int(result["deleted"]), bool(result["more"])


def _read_touched(response: Response) -> bool:
    (touched,) = json.loads(response.body)["keys"]
    problem: dict[str, Any] | None = touched.get("problem")
    if problem is None:
        return True
    status = int(problem["status"])
    error = problem_error(status, problem)
    if error.problem == "key-not-found":
        return False
    if status in (408, 429) or status >= 500:
        raise FailedAttempt(str(error), unknown=error.problem in ("outcome-unknown", "internal"), pause=0)
    raise error

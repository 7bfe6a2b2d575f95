"""The meaning of a response: a result, an error, or a failed attempt."""

import json
from collections.abc import Callable
from typing import Any

from ._errors import AccessDenied, AnnulusError, ConditionFailed, Holder, InvalidRequest, LockHeld, LockLost, OutcomeUnknown
from ._http import Response
from ._signals import raise_if_from_handler

type Reader[T] = Callable[[Response], T]
"""Parses a response with a status below 400, or 404 for a key. Raises `ValueError`, `KeyError` or `TypeError` if it is invalid."""

ERRORS: dict[str, type[AnnulusError]] = {
    "unauthenticated": AccessDenied,
    "forbidden": AccessDenied,
    "tls-disabled": AccessDenied,
    "tls-required": AccessDenied,
    "lock-not-held": LockLost,
    "stale-token": LockLost,
    "idempotency-forgotten": OutcomeUnknown,
}
NOT_PRIMARY = ("not-primary", "standby")
"""The problems of a store that is not the primary."""


class FailedAttempt(Exception):
    """An attempt without a result."""

    def __init__(
        self,
        reason: str,
        *,
        sent: bool = True,
        rejected: bool = False,
        unknown: bool = False,
        late: bool = False,
        not_primary: bool = False,
        pause: float | None = None,
    ) -> None:
        super().__init__(reason)
        self.sent = sent
        self.rejected = rejected
        """Whether the TLS handshake with a given endpoint was rejected."""
        self.unknown = unknown
        """Whether the store may have applied the request."""
        self.late = late
        """Whether the attempt has used all its time."""
        self.not_primary = not_primary
        """Whether only another store can serve the request."""
        self.pause = pause
        """Seconds to wait before the next attempt. With `None`, another address is tried at once."""


def read_response[T](response: Response, read: Reader[T]) -> T:
    """Returns the result of a response. Raises `FailedAttempt` if the request must be retried, otherwise the error that it describes."""
    status = response.status
    if status >= 400:
        error = refusal(response)
        if status in (408, 429, 503, 507) or error.problem == "txn-conflict":
            raise FailedAttempt(str(error), not_primary=error.problem in NOT_PRIMARY, pause=response.number("retry-after") or 0)
        if status >= 500:
            raise FailedAttempt(str(error), unknown=True)
        if error.problem != "key-not-found":
            raise error
    try:
        return read(response)
    except (ValueError, KeyError, TypeError, AttributeError) as invalid:
        raise_if_from_handler(invalid)
        raise FailedAttempt(f"the response is not from an Annulus member (HTTP status {status})", unknown=True) from invalid


def is_misdirected(response: Response) -> bool:
    """Returns whether a response is a rejection by another store, by another server, or because of the wrong scheme."""
    if not 400 <= response.status < 500:
        return False
    return response.status == 421 or refusal(response).problem in (None, "tls-required", "tls-disabled")


def names_other_store(response: Response) -> bool:
    """Returns whether a response is from a member that belongs to another store."""
    return response.status == 421 and bool(refusal(response).details.get("cluster"))


def refusal(response: Response) -> AnnulusError:
    """Returns the error that a response describes."""
    try:
        problem = json.loads(response.body)
    except ValueError as error:
        raise_if_from_handler(error)
        problem = None
    if not isinstance(problem, dict) or not isinstance(problem.get("type"), str):
        if response.status in (401, 403):
            # The error page of a proxy can quote the token.
            return AccessDenied(f"access was denied (HTTP status {response.status})")
        text = response.body[:200].decode("utf-8", "replace").strip()
        return InvalidRequest(f"not a response from an Annulus member (HTTP status {response.status}): {text}")
    return problem_error(response.status, problem, response.headers.get("etag"))


def problem_error(status: int, problem: dict[str, Any], tag: str | None = None) -> AnnulusError:
    """Returns the error for an `application/problem+json`."""
    name = str(problem["type"]).rsplit("/", 1)[-1]
    text = str(problem.get("detail") or problem.get("title") or name)
    if status == 412:
        failed = ConditionFailed(text, name, problem)
        version = (tag or "").strip('"')
        failed.version = int(version) if version.isdigit() else None
        return failed
    if name == "lock-held":
        held, holder = LockHeld(text, name, problem), problem.get("holder")
        if isinstance(holder, dict):
            owner, description = (str(holder.get(field, "")) for field in ("owner", "description"))
            held.holder = Holder(owner, description, int(holder.get("token", 0)))
        return held
    return ERRORS.get(name, InvalidRequest)(text, name, problem)


def version_of(response: Response) -> int:
    """Returns the version in the `ETag`."""
    return int(response.headers["etag"].strip('"'))

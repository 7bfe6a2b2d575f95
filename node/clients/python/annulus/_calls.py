"""Retries a request until it succeeds, is rejected, or times out.

| the attempt ended with                         | what it means     | next                                     |
| ---------------------------------------------- | ----------------- | ---------------------------------------- |
| no connection                                  | not sent          | the next endpoint                        |
| TLS handshake rejected                         | not sent          | the next endpoint; final after the last  |
| connection lost, timeout, 504 and other 5xx    | a write: unknown  | the next endpoint, with the same key     |
| 503, 429, 408, 507, 409 `txn-conflict`         | nothing changed   | a pause, then the next endpoint          |
| anything else                                  | final             |                                          |

It never sends a write again that the store could apply twice: each has an `Idempotency-Key`, an `id`, or the same effect each time.
"""

from __future__ import annotations

import enum
import json
import random
import secrets
import time
from collections.abc import Callable, Container, Sequence
from dataclasses import dataclass, field
from typing import Any, TypeVar

from ._credentials import Credentials
from ._errors import (
    AccessDenied,
    AnnulusError,
    ConditionFailed,
    Holder,
    InvalidRequest,
    LockHeld,
    LockLost,
    OutcomeUnknown,
    Unavailable,
)
from ._transport import Endpoint, NotSent, Response, ResponseLost, TlsRejected, Transport

ATTEMPT_SHARE = 4
"""Number of attempts that fit into the timeout if their members hang."""
LAST_SHARE = 20
"""Divisor of the timeout for its last part, in which no attempt begins. A late response would make a known outcome unknown."""
FIRST_PAUSE = 0.01
LONGEST_PAUSE = 0.5
LONGEST_WAIT = 20.0
"""A request that waits for a lock is repeated after this many seconds, in case its member hangs. Its place in the queue is kept."""

T = TypeVar("T")
Send = Callable[[Endpoint, str, str, dict[str, str], bytes, float, float], Response]
"""A function with the arguments of `Transport.send`."""


class Effect(enum.Enum):
    """Meaning of a lost response to a request."""

    READ = enum.auto()
    """Changes nothing, so a lost response has no effect."""
    WRITE = enum.auto()
    """May have been applied. A retry returns the result of the first attempt, or has the same effect."""
    TRANSACTION = enum.auto()
    """May have been applied or may still be in progress. If a retry is rejected, the first attempt can have succeeded."""


@dataclass
class Request:
    """A request that can be repeated."""

    method: str
    path: str
    effect: Effect = Effect.READ
    query: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    waiting: Callable[[], tuple[bytes, float]] | None = None
    """Returns the body and the remaining wait in seconds, for a request that waits at the store."""


def random_name() -> str:
    """Returns a name that no other request has, for an `Idempotency-Key` or an `id`."""
    return secrets.token_hex(16)


class Again(Exception):
    """Raised by the reader of a response if the request must be retried. Nothing was changed, unless `unknown` is true."""

    def __init__(self, reason: str, *, unknown: bool = False) -> None:
        super().__init__(reason)
        self.unknown = unknown


class FailedAttempt(Exception):
    """An attempt without a result."""

    def __init__(
        self, reason: str, *, sent: bool = True, rejected: bool = False, unknown: bool = False, pause: float | None = None
    ) -> None:
        super().__init__(reason)
        self.sent = sent
        self.rejected = rejected
        self.unknown = unknown
        self.pause = pause


class Calls:
    """Sends requests to the endpoints of one store."""

    def __init__(self, endpoints: Sequence[Endpoint], timeout: float, credentials: Credentials) -> None:
        self.timeout = timeout
        self.transport = Transport(credentials)
        self.endpoints = list(dict.fromkeys(endpoints))
        # Clients with the same list begin with different members.
        self._preferred = random.randrange(len(self.endpoints))

    def call(self, request: Request, read: Callable[[Response], T], timeout: float | None = None, send: Send | None = None) -> T:
        """Sends a request and returns the response as parsed by `read`.

        `read` gets responses with a status below 400, and 404 if a key does not exist. It
        raises `ValueError` or `KeyError` if the response is invalid. `send` replaces `Transport.send`.
        """
        timeout = self.timeout if timeout is None else timeout
        if not timeout > 0:
            raise InvalidRequest(f"the timeout is {timeout}; it must be more than 0 seconds; nothing was changed")
        retry = _RetryState(request, timeout)
        while True:
            endpoint = self._choose(retry.tried)
            try:
                response = self._attempt(endpoint, retry, send or self.transport.send)
                return read_response(response, read)
            except FailedAttempt as failure:
                self._avoid(endpoint)
                retry.note(endpoint, failure)
                if failure.pause is None and len(retry.tried) < len(self.endpoints):
                    retry.check_time(0)
                else:
                    retry.check_tls()
                    retry.pause(failure.pause or 0)
            except AnnulusError as error:
                retry.check_doubt(error)
                raise

    def _attempt(self, endpoint: Endpoint, retry: _RetryState, send: Send) -> Response:
        request, now = retry.request, time.monotonic()
        share = min(retry.timeout / ATTEMPT_SHARE, max(retry.deadline - now, 0.001))
        body, wait = request.waiting() if request.waiting else (request.body, 0.0)
        headers = dict(request.headers)
        if retry.doubt and "Idempotency-Key" in headers and not request.waiting:
            headers["Idempotency-Age"] = f"{int((now - retry.began) * 1000) + 1}ms"
        # The store times out first, so that its response can report the cause.
        limit = min(max(int((share - min(share / 5, 0.5)) * 1000), 1), 60_000)
        path = f"{request.path}?{request.query}{'&' if request.query else ''}timeout={limit}ms"
        until = now + min(wait, LONGEST_WAIT) + share
        try:
            return send(endpoint, request.method, path, headers, body, until, max(until, retry.deadline))
        except NotSent as error:
            raise FailedAttempt(str(error), sent=False, rejected=isinstance(error, TlsRejected)) from error
        except ResponseLost as error:
            raise FailedAttempt(str(error), unknown=True) from error

    def _choose(self, tried: Container[Endpoint]) -> Endpoint:
        """Returns the preferred endpoint, or the next one that was not tried since the last pause."""
        first = self._preferred
        ordered = self.endpoints[first:] + self.endpoints[:first]
        return next((endpoint for endpoint in ordered if endpoint not in tried), ordered[0])

    def _avoid(self, endpoint: Endpoint) -> None:
        if self.endpoints[self._preferred] == endpoint:
            self._preferred = (self._preferred + 1) % len(self.endpoints)


class _RetryState:
    """The retry state of a call."""

    def __init__(self, request: Request, timeout: float) -> None:
        self.request = request
        self.timeout = timeout
        self.began = time.monotonic()
        self.deadline = self.began + timeout + (request.waiting()[1] if request.waiting else 0)
        self.tried: dict[Endpoint, FailedAttempt] = {}
        """The endpoints that were tried since the last pause, with the results."""
        self.doubt = ""
        """Reason why an earlier attempt may have been applied. Empty if none can have been."""
        self._last = ""
        self._was_sent = False
        self._pauses = 0

    def note(self, endpoint: Endpoint, failure: FailedAttempt) -> None:
        self.tried[endpoint] = failure
        self._last = f"{endpoint}: {failure}"
        self._was_sent = self._was_sent or failure.sent
        if failure.unknown and self.request.effect is not Effect.READ:
            self.doubt = self.doubt or self._last

    def pause(self, least: float) -> None:
        """Waits before the next round of attempts, at least for the time that the store requested."""
        longest = min(FIRST_PAUSE * 2**self._pauses, LONGEST_PAUSE)
        wait = least + longest * random.uniform(0.5, 1)
        self.check_time(wait)
        time.sleep(wait)
        self._pauses = min(self._pauses + 1, 10)
        self.tried.clear()

    def check_tls(self) -> None:
        """Raises the final error if a handshake of this round was rejected, and no other endpoint was reached."""
        rejections = [f"{endpoint}: {failure}" for endpoint, failure in self.tried.items() if failure.rejected]
        if rejections and not any(failure.sent for failure in self.tried.values()):
            error = AccessDenied(rejections[0])
            self.check_doubt(error)
            raise error

    def check_doubt(self, error: AnnulusError) -> None:
        """Raises `OutcomeUnknown` if an earlier attempt may have succeeded despite this rejection."""
        is_unrelated = isinstance(error, AccessDenied) or error.problem == "idempotency-forgotten"
        if self.doubt and (is_unrelated or self.request.effect is Effect.TRANSACTION):
            text = f"the outcome is unknown: {self.doubt}; a retry was rejected: {error}"
            raise OutcomeUnknown(text, error.problem, error.details) from error

    def check_time(self, wait: float) -> None:
        """Raises the final error if there is no time for another attempt after `wait`."""
        # Do not use the whole wait time on a store that has never responded.
        deadline = self.deadline if self._was_sent else self.began + self.timeout
        if time.monotonic() + wait < deadline - self.timeout / LAST_SHARE:
            return
        if self.doubt:
            more = "" if self._last == self.doubt else f"; last attempt: {self._last}"
            raise OutcomeUnknown(f"the outcome is unknown: {self.doubt}{more}")
        changed = "" if self.request.effect is Effect.READ else "; nothing was changed"
        raise Unavailable(f"the request did not succeed within {self.timeout:g} s{changed}; last attempt: {self._last}")


def read_response(response: Response, read: Callable[[Response], T]) -> T:
    """Returns the result of a response. Raises `FailedAttempt` if the request must be retried, otherwise the error that it describes."""
    status = response.status
    error = refusal(response) if status >= 400 else None
    if error is not None:
        if status in (408, 429, 503, 507) or error.problem == "txn-conflict":
            raise FailedAttempt(str(error), pause=_retry_after(response))
        if status >= 500:
            raise FailedAttempt(str(error), unknown=True)
        if error.problem != "key-not-found":
            raise error
    try:
        return read(response)
    except Again as again:
        raise FailedAttempt(str(again), unknown=again.unknown, pause=0) from again
    except (ValueError, KeyError, TypeError, AttributeError) as invalid:
        reason = f"the response is not from an Annulus member (HTTP status {status})"
        raise FailedAttempt(reason, unknown=True) from invalid


def _retry_after(response: Response) -> float:
    text = response.headers.get("Retry-After") or ""
    return float(text) if text.isascii() and text.isdigit() else 0.0


def refusal(response: Response) -> AnnulusError:
    """Returns the error that a response describes."""
    try:
        problem = json.loads(response.body)
    except ValueError:
        problem = None
    if not isinstance(problem, dict) or not isinstance(problem.get("type"), str):
        if response.status in (401, 403):
            # The error page of a proxy can quote the token.
            return AccessDenied(f"access was denied (HTTP status {response.status})")
        text = response.body[:200].decode("utf-8", "replace").strip()
        return InvalidRequest(f"not a response from an Annulus member (HTTP status {response.status}): {text}")
    return problem_error(response.status, problem, response.headers.get("ETag"))


def problem_error(status: int, problem: dict[str, Any], tag: str | None = None) -> AnnulusError:
    """Returns the error for an `application/problem+json`."""
    name = str(problem["type"]).rsplit("/", 1)[-1]
    text = str(problem.get("detail") or problem.get("title") or name)
    kinds: dict[str, type[AnnulusError]] = {
        "unauthenticated": AccessDenied,
        "forbidden": AccessDenied,
        "tls-disabled": AccessDenied,
        "tls-required": AccessDenied,
        "lock-not-held": LockLost,
        "stale-token": LockLost,
        "idempotency-forgotten": OutcomeUnknown,
    }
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
    return kinds.get(name, InvalidRequest)(text, name, problem)

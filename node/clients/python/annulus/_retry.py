"""Decisions about the attempts of one call, without I/O.

| the attempt ended with                         | what it means     | next                                     |
| ---------------------------------------------- | ----------------- | ---------------------------------------- |
| no connection, or another store                | not sent          | the next address                         |
| TLS handshake rejected by a given endpoint     | not sent          | the next address; final after the last   |
| connection lost, timeout, 504 and other 5xx    | a write: unknown  | the next address, with the same key      |
| 503, 429, 408, 507, 409 `txn-conflict`         | nothing changed   | a pause, then the next address           |
| anything else                                  | final             |                                          |

It never sends a write again that the store could apply twice: each has an `Idempotency-Key`, an `id`, or the same effect each time.
"""

import enum
import math
import random
import secrets
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field

from ._directory import Directory
from ._endpoint import Endpoint
from ._errors import AccessDenied, AnnulusError, Cancelled, OutcomeUnknown, Unavailable
from ._http import Message
from ._responses import FailedAttempt
from ._runtime import Flag, Limit

ATTEMPT_SHARE = 4
"""Number of attempts that fit into the timeout if their members hang."""
LAST_SHARE = 20
"""Divisor of the timeout for its last part, in which no attempt begins. A late response would make a known outcome unknown."""
FIRST_PAUSE = 0.01
LONGEST_PAUSE = 0.5
LONGEST_WAIT = 20.0
"""A request that waits for a lock is repeated after this many seconds, in case its connection is lost. It keeps its place in the queue."""
RECENT = 2.0
"""A retry prefers addresses that have responded within this many seconds."""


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
    key: bytes | None = None
    """The key or lock whose leader gets the request."""
    waiting: Callable[[], tuple[bytes, float]] | None = None
    """Returns the body and the remaining wait in seconds, for a request that waits at the store."""
    stop: Flag | None = None
    """Ends the call at once. Without it, closing the client ends the call before its next attempt."""
    longest_pause: float = math.inf
    """Limit for the pause between two attempts, even if the store requests a longer one."""


def random_name() -> str:
    """Returns a name that no other request has, for an `Idempotency-Key` or an `id`."""
    return secrets.token_hex(16)


def tls_rejection(failures: Mapping[Endpoint, FailedAttempt]) -> AccessDenied | None:
    """Returns the final error if a handshake of a round was rejected, and no other address was reached."""
    rejections = [f"{endpoint}: {failure}" for endpoint, failure in failures.items() if failure.rejected]
    return AccessDenied(rejections[0]) if rejections and not any(failure.sent for failure in failures.values()) else None


class Retry:
    """The retry state of a call. `now` is always a time of `time.monotonic`. `spent` is the part of the timeout that is over."""

    def __init__(self, request: Request, directory: Directory, timeout: float, now: float, spent: float = 0) -> None:
        self._request = request
        self._directory = directory
        self._timeout = timeout
        self._began = now
        self._deadline = now + timeout - spent + (request.waiting()[1] if request.waiting else 0)
        self._round: dict[Endpoint, FailedAttempt] = {}
        """The addresses that were tried since the last pause, with the results."""
        self._failures: Counter[Endpoint] = Counter()
        self._late: Counter[Endpoint] = Counter()
        self._doubt = ""
        """Reason why an earlier attempt may have been applied. Empty if none can have been."""
        self._last = "none"
        self._was_sent = False
        self._pauses = 0

    def choose(self, now: float) -> Endpoint:
        """Returns the address for the next attempt."""
        candidates = self._directory.candidates(self._request.key, now)
        if not self._failures:
            return candidates[0]
        return min(candidates, key=lambda each: (each in self._round, self._failures[each], now - self._directory.responded(each) > RECENT))

    def prepare(self, endpoint: Endpoint, now: float) -> tuple[Message, Limit]:
        """Returns the message and the time limit of the next attempt."""
        request = self._request
        # An address gets more time after each late attempt, because its line may be slow.
        share = min(self._timeout / ATTEMPT_SHARE * (self._late[endpoint] + 1), max(self._deadline - now, 0.001))
        body, wait = request.waiting() if request.waiting else (request.body, 0.0)
        headers = dict(request.headers)
        if self._doubt and "Idempotency-Key" in headers and not request.waiting:
            headers["Idempotency-Age"] = f"{int((now - self._began) * 1000) + 1}ms"
        # The store times out first, so that its response can report the cause.
        timeout_ms = min(max(round((share - min(share / 5, 0.5)) * 1000), 1), 60_000)
        target = f"{request.path}?{request.query}{'&' if request.query else ''}timeout={timeout_ms}ms"
        until = now + min(wait, LONGEST_WAIT) + share
        limit = Limit(until, request.stop, latest=min(self._deadline, until + self._timeout), connect_by=now + share)
        limit.is_routine = wait > LONGEST_WAIT
        return Message(request.method, target, headers, body), limit

    def after(self, endpoint: Endpoint, failure: FailedAttempt, now: float) -> float:
        """Records a failure, and returns the seconds to pause before the next attempt. Raises the final error if there is none."""
        self._round[endpoint] = failure
        self._failures[endpoint] += 1
        self._late[endpoint] += failure.late
        self._last = f"{endpoint}: {failure}"
        self._was_sent = self._was_sent or failure.sent
        if failure.unknown and self._request.effect is not Effect.READ:
            self._doubt = self._doubt or self._last
        # The next primary can have the write, but has neither its idempotency key nor the id of its transaction.
        if failure.not_primary and self._doubt and not self._request.waiting:
            raise OutcomeUnknown(f"the outcome is unknown: {self._doubt}; last attempt: {self._last}")
        has_untried = any(each not in self._round for each in self._directory.candidates(self._request.key, now))
        pause = 0.0 if failure.pause is None and has_untried else self._end_round(failure.pause or 0)
        self.check_time(now + pause)
        return pause

    def rejected(self, error: AnnulusError, *, is_unrelated: bool = False) -> AnnulusError:
        """Returns the error for a rejection: `OutcomeUnknown` if an earlier attempt may have succeeded despite it."""
        # A rejection without a problem type comes from a proxy.
        is_unrelated = is_unrelated or isinstance(error, AccessDenied) or error.problem in (None, "idempotency-forgotten")
        if not self._doubt or not (is_unrelated or self._request.effect is Effect.TRANSACTION):
            return error
        unknown = OutcomeUnknown(f"the outcome is unknown: {self._doubt}; a retry was rejected: {error}", error.problem, error.details)
        unknown.__cause__ = error
        return unknown

    def stopped(self) -> AnnulusError:
        """Returns the error for a call that the program has ended between two attempts."""
        if self._request.stop is not None:
            return Cancelled("the wait was cancelled, or the client was closed")
        if self._doubt:
            return OutcomeUnknown(f"the client was closed, and the outcome is unknown: {self._doubt}")
        return Cancelled(f"the client was closed; nothing was changed; last attempt: {self._last}")

    def _end_round(self, requested: float) -> float:
        rejection = tls_rejection(self._round)
        if rejection is not None:
            raise self.rejected(rejection)
        longest: float = min(FIRST_PAUSE * 2**self._pauses, LONGEST_PAUSE)
        self._pauses = min(self._pauses + 1, 10)
        self._round.clear()
        return min(requested + longest * random.uniform(0.5, 1), self._request.longest_pause)

    def check_time(self, next_attempt: float) -> None:
        """Raises the final error if it is too late for an attempt at this time."""
        # Do not use the whole wait time on a store that has never responded.
        deadline = self._deadline if self._was_sent else min(self._deadline, self._began + self._timeout)
        if next_attempt < deadline - self._timeout / LAST_SHARE:
            return
        if self._doubt:
            more = "" if self._last == self._doubt else f"; last attempt: {self._last}"
            raise OutcomeUnknown(f"the outcome is unknown: {self._doubt}{more}")
        changed = "" if self._request.effect is Effect.READ else "; nothing was changed"
        raise Unavailable(f"the request did not succeed within {self._timeout:g} s{changed}; last attempt: {self._last}")

"""Errors that a program may want to handle differently."""

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Holder:
    """The client that holds a lock."""

    owner: str
    description: str
    token: int


class AnnulusError(Exception):
    """Base class of all errors of this package.

    `problem` is the name that the store gave the problem, such as `txn-conflict`, and `details` are the fields of its response. They are
    `None` and empty if the store did not respond.
    """

    def __init__(self, message: str, problem: str | None = None, details: dict[str, Any] | None = None) -> None:
        super().__init__(message)
        self.problem = problem
        self.details: dict[str, Any] = details or {}


class ConditionFailed(AnnulusError):
    """The key does not have the expected version, or exists already. Nothing was changed.

    `version` is the version that the key has, or `None` if it does not exist.
    """

    version: int | None = None


class LockHeld(AnnulusError):
    """Another client holds the lock, and the wait is over. `holder` is `None` without the right `inspect`."""

    holder: Holder | None = None


class LockLost(AnnulusError):
    """The lock is no longer held, so a write under it was not applied. Another client may hold the lock now."""


class InvalidRequest(AnnulusError):
    """The store rejected the request. Retrying gives the same result. Nothing was changed."""


class AccessDenied(InvalidRequest):
    """The credentials are invalid, a right is missing, the store requires TLS, or a certificate was rejected. Nothing was changed."""


class Unavailable(AnnulusError):
    """The request did not succeed within the timeout. Nothing was changed."""


class OutcomeUnknown(AnnulusError):
    """The write may or may not have been applied, because the response was lost and the store did not respond again in time."""


class Cancelled(AnnulusError):
    """The program has ended a wait: it has closed the client, or cancelled the wait for a lock. Nothing was changed."""

"""Resets the state that a forked process must not share with its parent."""

import os
import weakref
from typing import Protocol


class Forkable(Protocol):
    """An object with connections or background work."""

    def after_fork(self) -> None:
        """Runs in the new process."""


_REGISTERED: weakref.WeakSet[Forkable] = weakref.WeakSet()


def register(forkable: Forkable) -> None:
    """Resets the object after each fork, while it exists."""
    _REGISTERED.add(forkable)


def _reset_all() -> None:
    for forkable in _REGISTERED:
        forkable.after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_all)

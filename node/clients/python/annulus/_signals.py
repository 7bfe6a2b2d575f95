"""Recognizes the exceptions of the program's signal handlers, which Python raises in the middle of any code of this package."""

import itertools
import traceback


def raise_if_from_handler(error: BaseException) -> None:
    """Raises `error` again if a signal handler has raised it. Call this before converting or ignoring an error of a built-in class."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    for interrupted, called in itertools.pairwise(frames):
        # Only a handler gets the frame of its caller as an argument.
        for value in called.f_locals.values():
            if value is interrupted or (type(value) is tuple and any(part is interrupted for part in value)):
                raise error

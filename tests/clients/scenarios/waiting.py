"""Time limits, and waiting for conditions."""

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future

# Limit for a step whose duration is not under test. It is shorter than the timeouts that the clients get.
PATIENCE_SECONDS = 40.0
# Limit for a step that takes a correct client about three seconds, and a faulty one its whole timeout.
PROMPT_SECONDS = 10.0
POLL_SECONDS = 0.05


def until[T](what: str, condition: Callable[[], T | None], seconds: float = PATIENCE_SECONDS) -> T:
    """Returns the first true result of `condition`."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds:g} s until {what}")
        time.sleep(POLL_SECONDS)
    return result


def throughout(what: str, condition: Callable[[], object], seconds: float) -> None:
    """Checks that a condition stays true."""
    start = time.monotonic()
    while (elapsed := time.monotonic() - start) < seconds:
        if not condition():
            raise AssertionError(f"after {elapsed:.1f} s, it is no longer true that {what}")
        time.sleep(4 * POLL_SECONDS)


def in_background[T](function: Callable[[], T]) -> Future[T]:
    """Calls a function in a thread that does not keep the process alive."""
    future: Future[T] = Future()

    def run() -> None:
        try:
            future.set_result(function())
        except Exception as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future

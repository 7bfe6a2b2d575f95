"""Starts the driver of a client library, and implements the protocol of README.md."""

import atexit
import functools
import itertools
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future, wait
from contextlib import suppress
from pathlib import Path
from typing import Any

from local_store import environment, store_program
from waiting import PATIENCE_SECONDS, PROMPT_SECONDS

LIBRARIES = Path(__file__).resolve().parents[3] / "node" / "clients"
BUILD_SECONDS = 600
# A driver that is still busy after this time is replaced.
IDLE_SECONDS = 1
# Names a Go driver that is already built.
GO_DRIVER_VARIABLE = "ANNULUS_GO_DRIVER"


@functools.cache
def build_go_driver() -> str:
    if built := os.environ.get(GO_DRIVER_VARIABLE):
        return built
    folder = tempfile.mkdtemp(prefix="annulus-go-driver-")
    atexit.register(shutil.rmtree, folder)
    command = ["go", "build", "-buildvcs=false", "-o", f"{folder}/driver", "./internal/driver"]
    build = subprocess.run(command, cwd=LIBRARIES / "go", capture_output=True, text=True, timeout=BUILD_SECONDS)
    assert build.returncode == 0, f"the Go driver does not build:\n{build.stderr}"
    return f"{folder}/driver"


COMMANDS: dict[str, Callable[[], list[str]]] = {
    "python": lambda: [sys.executable, str(LIBRARIES / "python/tests/driver.py")],
    "asyncio": lambda: [*COMMANDS["python"](), "asyncio"],
    "go": lambda: [build_go_driver()],
    "javascript": lambda: ["node", "--expose-gc", str(LIBRARIES / "javascript/tests/driver.js")],
    "rust": lambda: [str(store_program().parent / "examples/driver")],
}
# The Rust library has its own tests against fake members and under load, and its driver has no client certificates.
WITHOUT_RUST = frozenset(COMMANDS) - {"rust"}


def selected_clients() -> list[str]:
    names = [name.strip() for name in (os.environ.get("ANNULUS_LIBRARIES") or ",".join(COMMANDS)).split(",")]
    assert set(names) <= set(COMMANDS), f"ANNULUS_LIBRARIES has an unknown name: choose from {', '.join(COMMANDS)}"
    return list(dict.fromkeys(names))


class Call:
    """A request that the driver runs."""

    def __init__(self, request: dict[str, Any]) -> None:
        self.request = request
        self.future: Future[dict[str, Any]] = Future()

    def __str__(self) -> str:
        return json.dumps(self.request)[:300]

    def reply(self, seconds: float = PATIENCE_SECONDS) -> dict[str, Any]:
        try:
            reply = self.future.result(seconds)
        except TimeoutError:
            raise AssertionError(f"{self} has not ended within {seconds:g} s") from None
        assert reply.get("error") != "unsupported", f"the driver does not support {self}"
        return reply

    def result(self, seconds: float = PATIENCE_SECONDS) -> Any:
        reply = self.reply(seconds)
        assert "error" not in reply, f"{self} has failed: {reply}"
        return reply["ok"]

    def fails_with(self, *errors: str, cause: str = "", seconds: float = PATIENCE_SECONDS) -> None:
        """`cause` is a part of the problem or the text of the error."""
        reply = self.reply(seconds)
        assert reply.get("error") in errors, f"{self} must fail with {' or '.join(errors)}, but the reply is {reply}"
        assert cause in f"{reply.get('problem')} {reply['text']}", f"the error of {self} must name `{cause}`, but the reply is {reply}"


class Driver:
    """A running driver. A library that ignores its endpoints uses `default_endpoint`, and never reaches a store outside the test."""

    def __init__(self, client: str, default_endpoint: str, settings: Mapping[str, str] | None = None) -> None:
        variables = {"ANNULUS_ENDPOINT": default_endpoint, "PYTHONPATH": str(LIBRARIES / "python"), **(settings or {})}
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(COMMANDS[client](), env=environment(variables), stdin=pipe, stdout=pipe, stderr=pipe)
        self._numbers = itertools.count(1)
        self._calls: dict[int, Call] = {}
        self._open_clients: set[object] = set()
        self._lock = threading.Lock()
        self._failure: str | None = None
        self.log = b""
        self._readers = [threading.Thread(target=read, daemon=True) for read in (self._read_replies, self._read_log)]
        for reader in self._readers:
            reader.start()

    def start(self, op: str, **fields: object) -> Call:
        assert self._process.stdin
        with self._lock:
            assert not self._failure, self._failure
            number = next(self._numbers)
            call = self._calls[number] = Call({"n": number, "op": op, **fields})
            if op == "connect":
                self._open_clients.add(fields["client"])
            elif op == "close":
                self._open_clients.discard(fields["client"])
        # After a broken pipe, `_read_replies` fails the call.
        with suppress(BrokenPipeError):
            self._process.stdin.write(json.dumps(call.request).encode() + b"\n")
            self._process.stdin.flush()
        return call

    def cancel(self, call: Call) -> None:
        self.start("cancel", target=call.request["n"]).result()

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def close_clients(self) -> bool:
        """Closes all clients. Returns whether the driver is idle, so that another scenario can use it."""
        if self._process.poll() is not None:
            return False
        for client in list(self._open_clients):
            self.start("close", client=client)
        return not wait([call.future for call in list(self._calls.values())], IDLE_SECONDS).not_done

    def close(self) -> None:
        assert self._process.stdin
        with suppress(BrokenPipeError):
            self._process.stdin.close()
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(PROMPT_SECONDS)
        self._process.kill()
        self._process.wait()
        for reader in self._readers:
            reader.join()

    def _read_replies(self) -> None:
        assert self._process.stdout
        failure = "the driver has exited"
        with self._process.stdout as lines:
            for line in lines:
                try:
                    reply = json.loads(line)
                    self._calls.pop(reply["n"]).future.set_result(reply)
                except ValueError, KeyError, TypeError:
                    failure = f"the driver has written a line that is not a reply: {line[:300]!r}"
                    break
        with self._lock:
            self._failure = failure
        for call in self._calls.values():
            call.future.set_exception(AssertionError(f"{failure}, during {call}"))

    def _read_log(self) -> None:
        assert self._process.stderr
        with self._process.stderr as log:
            self.log = log.read()

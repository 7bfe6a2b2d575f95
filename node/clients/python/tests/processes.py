"""A store of three members on loopback, each a process of its own. `$ANNULUS_BIN` names the program."""

import json
import os
import random
import signal
import socket
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from types import TracebackType

from annulus import Client

BINARY = os.environ.get("ANNULUS_BIN", "")
needs_binary = unittest.skipUnless(BINARY, "ANNULUS_BIN does not name the program `annulus`")

MEMBERS = 3
TEST_TIMEOUT = 30.0
"""Longest time in seconds for a start or a stop."""
STOP_WITH_STDIN = '"$@" & read -r _; kill "$!"; wait "$!"'
"""A shell script that stops the store when its input is closed. That also happens if the test is killed."""


class Store:
    """The store. Use it with `with`, which stops it and removes its data."""

    def __enter__(self) -> Store:
        self._folder = tempfile.TemporaryDirectory(prefix="annulus-")
        self._data = Path(self._folder.name)
        port = _free_port()
        self.endpoints = [f"127.0.0.1:{port + place}" for place in range(MEMBERS)]
        command = [BINARY, "dev", "--data", str(self._data), "--client-port", str(port), "--members", str(MEMBERS)]
        with (self._data / "output").open("wb") as output:
            self._process = subprocess.Popen(
                ["sh", "-c", STOP_WITH_STDIN, "sh", *command], stdin=subprocess.PIPE, stdout=output, stderr=output
            )
        try:
            # Until then, `annulus dev` ends if a member is killed.
            self._wait_for(lambda: b"Annulus is up" in (self._data / "output").read_bytes())
            with Client(*self.endpoints, timeout=TEST_TIMEOUT) as client:
                client.get("a")
        except BaseException as error:
            output_text = (self._data / "output").read_text()
            self._stop()
            raise RuntimeError(f"the store did not start: {output_text}") from error
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        self._stop()

    def kill(self, place: int) -> None:
        """Kills a member, and waits until `annulus dev` has started it again."""
        killed = self._pids()[place]
        os.kill(killed, signal.SIGKILL)
        self._wait_for(lambda: self._pids()[place] != killed)

    def freeze(self, place: int, seconds: float) -> None:
        """Stops a member for some time. Its connections stay open."""
        pid = self._pids()[place]
        os.kill(pid, signal.SIGSTOP)
        try:
            time.sleep(seconds)
        finally:
            os.kill(pid, signal.SIGCONT)

    def disturb(self, seconds: float) -> None:
        """Kills and freezes one member after the other."""
        until, place = time.monotonic() + seconds, 0
        while time.monotonic() < until:
            self.kill(place % MEMBERS)
            time.sleep(random.uniform(0.5, 1.5))
            self.freeze((place + 1) % MEMBERS, random.uniform(1, 3))
            time.sleep(random.uniform(0.2, 1))
            place += 1

    def _pids(self) -> list[int]:
        members = json.loads((self._data / "dev.json").read_text())["members"]
        return [member["pid"] for member in members]

    def _wait_for(self, condition: Callable[[], bool]) -> None:
        until = time.monotonic() + TEST_TIMEOUT
        while not condition():
            if time.monotonic() > until:
                raise TimeoutError("a member has not started in time")
            time.sleep(0.02)

    def _stop(self) -> None:
        try:
            # Closes the input.
            self._process.communicate(timeout=TEST_TIMEOUT)
        finally:
            self._process.kill()
            self._folder.cleanup()


def fill(client: Client, keys: list[str]) -> None:
    """Writes many keys."""
    for first in range(0, len(keys), 100):
        transaction = client.transaction()
        for key in keys[first : first + 100]:
            transaction.put(key, "1")
        transaction.run()


def _free_port() -> int:
    """Returns the first of the ports that a store needs. They are below those that systems give to outgoing connections."""
    while True:
        port = random.randrange(20_000, 32_000)
        if all(_is_free(port + offset + place) for offset in (0, 100, 200) for place in range(MEMBERS)):
            return port


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True

"""Controls Chromium with the DevTools protocol, over a pair of pipes."""

import itertools
import json
import os
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any, BinaryIO

from programs import chromium_command, new_folder, running
from shared import PATIENCE_SECONDS

# The first start of Chromium reads several hundred megabytes.
CALL_SECONDS = 2 * PATIENCE_SECONDS

Listener = Callable[[str, Any], None]


class Browser:
    """`listeners` has a function for each session. It gets the events of that session, and must not wait for a call."""

    def __init__(self, commands: BinaryIO, messages: BinaryIO) -> None:
        self.listeners: dict[str, Listener] = {}
        self._commands = commands
        self._ids = itertools.count(1)
        self._calls: dict[int, Future[Any]] = {}
        self._lock = threading.Lock()
        threading.Thread(target=self._read, args=(messages,), daemon=True).start()

    def start(self, method: str, parameters: dict[str, Any], session: str | None = None) -> Future[Any]:
        future: Future[Any] = Future()
        with self._lock:
            number = next(self._ids)
            self._calls[number] = future
            message = {"id": number, "method": method, "params": parameters} | ({"sessionId": session} if session else {})
            self._commands.write(json.dumps(message).encode() + b"\0")
            self._commands.flush()
        return future

    def call(self, method: str, session: str | None = None, /, **parameters: Any) -> Any:
        return self.start(method, parameters, session).result(CALL_SECONDS)

    def _read(self, messages: BinaryIO) -> None:
        rest = b""
        with messages:
            while data := messages.read(1 << 20):
                *complete, rest = (rest + data).split(b"\0")
                for message in map(json.loads, complete):
                    if "error" in message:
                        self._calls.pop(message["id"]).set_exception(AssertionError(message["error"]))
                    elif "id" in message:
                        self._calls.pop(message["id"]).set_result(message["result"])
                    elif listener := self.listeners.get(message.get("sessionId")):
                        listener(message["method"], message["params"])
        for future in list(self._calls.values()):
            future.set_exception(AssertionError("Chromium has exited"))


@contextmanager
def browser() -> Iterator[Browser]:
    """Runs Chromium with a new profile."""
    (its_input, commands), (messages, its_output) = os.pipe(), os.pipe()
    # Chromium expects the pipes as the descriptors 3 and 4.
    shell = ["sh", "-c", 'exec "$@" 3<&0 4>&1 </dev/null >&2', "sh"]
    with new_folder() as folder, open(commands, "wb") as pipe:
        command = [*shell, *chromium_command(folder), "--remote-debugging-pipe", "--no-startup-window"]
        with running(command, folder, pipes=(its_input, its_output)):
            os.close(its_input)
            os.close(its_output)
            yield Browser(pipe, os.fdopen(messages, "rb", buffering=0))

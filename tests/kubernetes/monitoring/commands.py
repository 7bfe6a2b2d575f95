"""Runs programs, and sends HTTP requests."""

import http.client
import json
import ssl
import subprocess
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from reused import environment

Json = dict[str, Any]
COMMAND_SECONDS = 60
REQUEST_SECONDS = 10


def run(*command: str | Path, given: bytes = b"") -> bytes:
    """Runs a command with this input, and returns its output."""
    result = subprocess.run(command, input=given, capture_output=True, env=environment({}), timeout=COMMAND_SECONDS)
    assert result.returncode == 0, f"{command[0]} has failed:\n{(result.stdout + result.stderr).decode(errors='replace')}"
    return result.stdout


def start(command: list[str], log: Path, variables: Mapping[str, str]) -> subprocess.Popen[bytes]:
    with log.open("ab") as file:
        return subprocess.Popen(command, env=environment(variables), stdin=subprocess.DEVNULL, stdout=file, stderr=file)


@dataclass
class Reply:
    """The status is 0 if there was no response."""

    status: int
    text: str

    @property
    def is_success(self) -> bool:
        return 200 <= self.status < 300

    def json(self) -> Any:
        assert self.is_success, self
        return json.loads(self.text)


def fetch(method: str, url: str, body: object = None, headers: Mapping[str, str] | None = None, ca: str | None = None) -> Reply:
    """Sends a request with a JSON body. `ca` is the PEM text for https."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=REQUEST_SECONDS)
    if ca:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=ca)
        connection = http.client.HTTPSConnection(parts.netloc, timeout=REQUEST_SECONDS, context=context)
    with closing(connection):
        try:
            path = f"{parts.path}?{parts.query}" if parts.query else parts.path
            connection.request(
                method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json", **(headers or {})}
            )
            response = connection.getresponse()
            return Reply(response.status, response.read().decode())
        except (OSError, http.client.HTTPException) as error:
            return Reply(0, str(error))

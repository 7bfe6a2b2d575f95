"""HTTP/1.1 without I/O: encodes requests and parses responses."""

import re
from collections.abc import Generator
from dataclasses import dataclass
from typing import NamedTuple

from ._endpoint import Endpoint

MAX_HEAD_BYTES = 256 * 1024
STATUS_LINE = re.compile(r"HTTP/1\.([01]) ([0-9]{3})( .*)?")
CHUNK_SIZE = re.compile(r"([0-9a-fA-F]{1,15})[ \t]*(;.*)?")


class InvalidHttp(Exception):
    """The response is incomplete, or is not HTTP."""


class Message(NamedTuple):
    """A request. `target` is the path with its query."""

    method: str
    target: str
    headers: dict[str, str]
    body: bytes = b""

    def with_headers(self, headers: dict[str, str]) -> Message:
        """Returns a copy with more headers."""
        return self._replace(headers={**self.headers, **headers})

    def encode(self, to: Endpoint) -> bytes:
        """Returns the bytes to send."""
        headers = {"Host": str(to), "Accept-Encoding": "identity", **self.headers}
        if self.body or self.method in ("PUT", "POST"):
            headers["Content-Length"] = str(len(self.body))
        lines = [f"{self.method} {self.target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
        return "\r\n".join(lines).encode() + self.body


@dataclass(frozen=True)
class Response:
    """A response, with the names of its headers in lower case. `sent` is the time of `_clock` just before the request was sent."""

    status: int
    headers: dict[str, str]
    body: bytes
    sent: float

    @property
    def has_events(self) -> bool:
        """Returns whether the body consists of server-sent events."""
        return self.status == 200 and self.headers.get("content-type", "").partition(";")[0].strip().lower() == "text/event-stream"

    def number(self, header: str) -> int | None:
        """Returns the value of a header if it is a whole number."""
        return _decimal(self.headers.get(header, ""))


class ResponseParser:
    """Parses one response. `status` is 0 until all headers have arrived."""

    def __init__(self, method: str) -> None:
        self.status = 0
        self.headers: dict[str, str] = {}
        self.is_complete = False
        self.keeps_connection = False
        self._buffer = bytearray()
        self._body: list[bytes] = []
        self._ends_with_connection = False
        self._steps = self._parse(method)

    def feed(self, part: bytes) -> None:
        """Parses the next bytes. An empty part is the end of the connection. Raises `InvalidHttp`."""
        if part:
            self._buffer += part
            next(self._steps, None)
        elif self._ends_with_connection:
            self.is_complete = True
        else:
            raise InvalidHttp("it was closed before the end of the response")

    def take_body(self) -> bytes:
        """Returns the part of the body that has arrived since the last call."""
        parts, self._body = self._body, []
        return b"".join(parts)

    def _parse(self, method: str) -> Generator[None]:
        """Yields whenever it needs more bytes."""
        status = 100
        while status < 200:
            line = STATUS_LINE.fullmatch((yield from self._line()))
            if line is None:
                raise InvalidHttp("the response is not HTTP")
            status, self.headers = int(line[2]), (yield from self._fields())
        self.status = status
        if method != "HEAD" and status not in (204, 304):
            yield from self._content()
        self.is_complete = True
        self.keeps_connection = line is not None and line[1] == "1" and not self._buffer and "close" not in self._header("connection")

    def _content(self) -> Generator[None]:
        if "chunked" in self._header("transfer-encoding"):
            while size := _chunk_size((yield from self._line())):
                yield from self._bytes(size)
                if (yield from self._line()):
                    raise InvalidHttp("a chunk is longer than its size")
            yield from self._fields()
        elif "content-length" in self.headers:
            length = _decimal(self.headers["content-length"])
            if length is None:
                raise InvalidHttp("the length of the response is invalid")
            yield from self._bytes(length)
        else:
            self._ends_with_connection = True
            yield from self._bytes(2**63)

    def _fields(self) -> Generator[None, None, dict[str, str]]:
        fields, size = {}, 0
        while line := (yield from self._line()):
            name, _, value = line.partition(":")
            fields[name.lower()] = value.strip()
            size += len(line)
            if size > MAX_HEAD_BYTES:
                raise InvalidHttp("the headers are too long")
        return fields

    def _line(self) -> Generator[None, None, str]:
        while (end := self._buffer.find(b"\n")) < 0:
            if len(self._buffer) > MAX_HEAD_BYTES:
                raise InvalidHttp("a line is too long")
            yield
        return self._take(end + 1).decode("latin-1").rstrip("\r\n")

    def _bytes(self, count: int) -> Generator[None]:
        while count:
            while not self._buffer:
                yield
            self._body.append(self._take(min(count, len(self._buffer))))
            count -= len(self._body[-1])

    def _take(self, count: int) -> bytes:
        part = bytes(self._buffer[:count])
        del self._buffer[:count]
        return part

    def _header(self, name: str) -> str:
        return self.headers.get(name, "").lower()


def _decimal(text: str) -> int | None:
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 20 else None


def _chunk_size(line: str) -> int:
    size = CHUNK_SIZE.fullmatch(line)
    if size is None:
        raise InvalidHttp("the size of a chunk is invalid")
    return int(size[1], 16)

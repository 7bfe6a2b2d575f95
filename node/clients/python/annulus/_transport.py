"""Connections to the endpoints. Sends one request at a time on each, and never retries."""

from __future__ import annotations

import contextlib
import http.client
import os
import re
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import urlsplit

from . import _clock
from ._credentials import Credentials
from ._errors import InvalidRequest

MAX_IDLE = 16
"""Number of idle connections that are kept for each endpoint."""
LONGEST_STALL = 5.0
"""A response is lost if nothing more of it arrives for this many seconds."""
READ_BYTES = 65536
CERTIFICATE_ALERT = re.compile(r"ALERT_\w*(CERTIFICATE|UNKNOWN_CA|DECRYPT_ERROR)")
"""Alerts that reject a client certificate. With TLS 1.3, they arrive after the request was sent, but the member has not read it."""


class NotSent(Exception):
    """Raised if no connection could be made, so that no member has the request."""


class TlsRejected(NotSent):
    """One side rejected the TLS handshake."""


class ResponseLost(Exception):
    """The request was sent, at least in part, and no complete response came."""


class Endpoint(NamedTuple):
    """The address of a member, a sidecar or a service."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"

    @classmethod
    def parse(cls, text: str) -> Endpoint:
        """Reads `host:port`, `http://host:port` or `https://host:port`."""
        if "@" in text:
            raise InvalidRequest("an endpoint cannot contain credentials; use `token_file`")
        try:
            parts = urlsplit(text if "://" in text else f"http://{text}")
            valid = parts.scheme in ("http", "https") and parts.hostname and parts.port and parts.path in ("", "/")
        except ValueError:
            valid = False
        if not valid or parts.query or parts.fragment:
            raise InvalidRequest(f"the endpoint `{text}` is invalid: it must be host:port, such as 127.0.0.1:7070")
        return cls(str(parts.hostname), int(parts.port or 0))


@dataclass(frozen=True)
class Response:
    """A response, which is complete unless it is from a `Stream`. `sent` is the time of `_clock` just before the request was sent."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes
    sent: float

    @property
    def has_events(self) -> bool:
        """Returns whether the body consists of server-sent events."""
        return self.status == 200 and self.headers.get_content_type() == "text/event-stream"


class _Connection(http.client.HTTPConnection):
    """A connection that tries all addresses of a name within one timeout, so that one lost machine does not use it up."""

    def __init__(self, to: Endpoint, context: ssl.SSLContext | None) -> None:
        super().__init__(to.host, to.port)
        self.context = context
        self.on_socket: Callable[[socket.socket], None] | None = None

    def connect(self) -> None:
        until = time.monotonic() + (self.timeout or 0)
        self._connect_tcp(until)
        if self.context is None:
            return
        self.sock.settimeout(_left(until))
        try:
            self.sock = self.context.wrap_socket(self.sock, server_hostname=self.host)
        except (ssl.SSLEOFError, ssl.SSLSyscallError, ssl.SSLZeroReturnError):
            # The connection was closed, for example by a member that restarts.
            raise
        except ssl.SSLError as error:
            if error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"):
                raise NotSent("the port responded without TLS: the member has no certificate, or too many connections") from error
            raise TlsRejected(f"the TLS handshake failed ({error}); check the CA and the host name") from error

    def _connect_tcp(self, until: float) -> None:
        addresses = socket.getaddrinfo(self.host, self.port, type=socket.SOCK_STREAM)
        for place, (family, kind, protocol, _, address) in enumerate(addresses):
            self.sock = socket.socket(family, kind, protocol)
            try:
                if self.on_socket:
                    self.on_socket(self.sock)
                self.sock.settimeout(max((until - time.monotonic()) / (len(addresses) - place), 0.001))
                self.sock.connect(address)
                self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                return
            except OSError:
                self.close()
                if place + 1 == len(addresses):
                    raise

    def is_usable(self) -> bool:
        """Returns whether the other side has kept the idle connection open."""
        try:
            self.sock.settimeout(0)
            self.sock.recv(1)
        except (BlockingIOError, InterruptedError, ssl.SSLWantReadError):
            return True
        except OSError:
            return False
        return False


class Transport:
    """Idle connections, which all threads share. A forked process starts without any."""

    def __init__(self, credentials: Credentials) -> None:
        self._credentials = credentials
        self._lock = threading.Lock()
        self._idle: dict[Endpoint, list[_Connection]] = {}
        self._is_closed = False
        _TRANSPORTS.add(self)

    def reset(self) -> None:
        """Closes the connections of the parent process in this one. Another thread may have owned the lock at the moment of the fork."""
        self._lock = threading.Lock()
        self._close_idle()

    def close(self) -> None:
        """Closes the idle connections, and from now on each connection after its request."""
        self._is_closed = True
        self._close_idle()

    def _close_idle(self) -> None:
        with self._lock:
            idle, self._idle = self._idle, {}
        for connections in idle.values():
            for connection in connections:
                connection.close()

    def send(self, to: Endpoint, method: str, path: str, headers: dict[str, str], body: bytes, until: float, body_until: float) -> Response:
        """Sends a request. The response must begin before `until` and be complete before `body_until`, both of `time.monotonic`."""
        headers = {**headers, **self._authorization()}
        connection = self._take(to)
        try:
            response = _exchange(connection, method, path, headers, body, until, body_until)
        except BaseException:
            connection.close()
            raise
        # After an error, another connection may lead to another member behind the same address.
        if response.status < 400 or response.status in (404, 409, 412, 423):
            self._put_back(to, connection)
        else:
            connection.close()
        return response

    def stream(self, to: Endpoint) -> Stream:
        """Returns a stream that is not open yet. It has its own connection, and the current credentials."""
        return Stream(_Connection(to, self._context()), self._authorization())

    def _authorization(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self._credentials.token.current()}"} if self._credentials.token else {}

    def _context(self) -> ssl.SSLContext | None:
        return self._credentials.context.current() if self._credentials.context else None

    def _take(self, to: Endpoint) -> _Connection:
        context = self._context()
        while True:
            with self._lock:
                idle = self._idle.get(to)
                connection = idle.pop() if idle else None
            if connection is None:
                return _Connection(to, context)
            if connection.context is context and connection.is_usable():
                return connection
            connection.close()

    def _put_back(self, to: Endpoint, connection: _Connection) -> None:
        with self._lock:
            idle = self._idle.setdefault(to, [])
            if connection.sock is not None and len(idle) < MAX_IDLE and not self._is_closed:
                idle.append(connection)
                return
        connection.close()


class Stream:
    """One request whose response has server-sent events. One thread uses it, and any thread can call `interrupt`."""

    def __init__(self, connection: _Connection, headers: dict[str, str]) -> None:
        self._connection = connection
        self._headers = {**headers, "Accept": "text/event-stream"}
        self._socket: socket.socket | None = None
        self._response: http.client.HTTPResponse | None = None
        # Reentrant, because a signal handler can call `interrupt`.
        self._lock = threading.RLock()
        self._duplicate: socket.socket | None = None
        """A second descriptor for `interrupt`. TLS and `http.client` replace and close the first one without the lock."""
        self._is_interrupted = False

    def open(self, path: str, headers: dict[str, str], until: float) -> Response:
        """Sends the request. If the response has events, `read` returns its body. Any other response is complete."""
        self._connection.on_socket = self._keep_duplicate
        try:
            self._socket = _connect(self._connection, until)
        finally:
            self._connection.on_socket = None
        sent = _clock.now()
        with _transport_errors():
            self._response = response = _request(self._connection, "GET", path, {**self._headers, **headers}, b"", until)
            head = Response(response.status, response.headers, b"", sent)
            return head if head.has_events else Response(head.status, head.headers, _read_body(self._socket, response, until), sent)

    def read(self, timeout: float) -> bytes:
        """Returns the next bytes. Raises `ResponseLost` at the end of the response, or if nothing arrives for `timeout` seconds."""
        assert self._socket is not None and self._response is not None, "the stream is open"
        with _transport_errors():
            self._socket.settimeout(timeout)
            part = self._response.read1(READ_BYTES)
        if not part:
            raise ResponseLost("the connection was closed")
        return part

    def interrupt(self) -> None:
        """Makes `open` and `read` fail, also while they wait."""
        with self._lock, contextlib.suppress(OSError):
            self._is_interrupted = True
            if self._duplicate is not None:
                self._duplicate.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Closes the connection."""
        with self._lock:
            for part in (self._response, self._connection, self._duplicate):
                if part is not None:
                    part.close()

    def _keep_duplicate(self, new: socket.socket) -> None:
        with self._lock:
            if self._duplicate is not None:
                self._duplicate.close()
            self._duplicate = new.dup()
            if self._is_interrupted:
                raise ConnectionAbortedError("the stream was interrupted")


def _exchange(
    connection: _Connection, method: str, path: str, headers: dict[str, str], body: bytes, until: float, body_until: float
) -> Response:
    stream = _connect(connection, until)
    sent = _clock.now()
    with _transport_errors():
        response = _request(connection, method, path, headers, body, until)
        return Response(response.status, response.headers, _read_body(stream, response, body_until), sent)


def _connect(connection: _Connection, until: float) -> socket.socket:
    """Returns the socket of a connection. The connection forgets it if a response has `Connection: close`."""
    if connection.sock is None:
        connection.timeout = _left(until)
        try:
            connection.connect()
        except (OSError, UnicodeError) as error:
            raise NotSent(f"no connection ({error})") from error
    stream: socket.socket = connection.sock
    return stream


def _request(
    connection: _Connection, method: str, path: str, headers: dict[str, str], body: bytes, until: float
) -> http.client.HTTPResponse:
    connection.sock.settimeout(_left(until))
    try:
        connection.request(method, path, body or None, headers)
    except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
        # A member may reject a request before it has read all of it. Its response can still be read.
        if connection.sock is None:
            raise
    connection.sock.settimeout(_left(until))
    return connection.getresponse()


def _read_body(stream: socket.socket, response: http.client.HTTPResponse, until: float) -> bytes:
    parts = []
    while not response.isclosed():
        stream.settimeout(min(_left(until), LONGEST_STALL))
        part = response.read1(READ_BYTES)
        if not part:
            break
        parts.append(part)
    response.close()
    if response.length:
        raise http.client.IncompleteRead(b"", response.length)
    return b"".join(parts)


@contextlib.contextmanager
def _transport_errors() -> Iterator[None]:
    """Converts the errors of a connection after its request has begun."""
    try:
        yield
    except socket.timeout as error:
        raise ResponseLost("no response in time") from error
    except (OSError, http.client.HTTPException) as error:
        if isinstance(error, ssl.SSLError) and CERTIFICATE_ALERT.search(str(error)):
            raise TlsRejected(f"the member rejected the client certificate ({error})") from error
        raise ResponseLost(f"the connection was lost ({error or type(error).__name__})") from error


def _left(until: float) -> float:
    # 0 would mean a socket that never blocks.
    return max(until - time.monotonic(), 0.001)


_TRANSPORTS: weakref.WeakSet[Transport] = weakref.WeakSet()


def _reset_all() -> None:
    for transport in _TRANSPORTS:
        transport.reset()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_all)

"""Connections to the endpoints. Sends one request at a time on each, and never retries."""

import contextlib
import re
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Sequence

from . import _clock, _fork
from ._credentials import Credentials
from ._endpoint import Endpoint
from ._http import InvalidHttp, Message, Response, ResponseParser
from ._runtime import Address, Broken, Connection, Limit, Runtime

MAX_IDLE = 16
"""Number of idle connections that are kept for each endpoint."""
CERTIFICATE_ALERT = re.compile(r"ALERT_\w*(CERTIFICATE|UNKNOWN_CA|DECRYPT_ERROR)")
"""Alerts that reject a client certificate. With TLS 1.3, they arrive after the request was sent, but the member has not read it."""
IP_ADDRESS = re.compile(r"(?P<v4>((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)(\.(?!$)|$)){4})|[0-9a-f]*:[0-9a-f:]+")


class NotSent(Exception):
    """Raised if no connection could be made, so that no member has the request."""


class TlsRejected(NotSent):
    """One side rejected the TLS handshake."""


class ResponseLost(Exception):
    """The request was sent, at least in part, and no complete response came."""


class Exchange:
    """One request and its response on a connection. Its methods raise `ResponseLost` and `TlsRejected`."""

    def __init__(self, connection: Connection, method: str) -> None:
        self.connection = connection
        self.parser = ResponseParser(method)
        self._sent = _clock.now()

    async def begin(self, request: bytes, limit: Limit) -> None:
        """Sends the request, and waits for the headers of the response."""
        with _lost_response():
            try:
                await self.connection.send(request, limit)
            except Broken as broken:
                # A member may reject a request before it has read all of it. Its response can still be read.
                if not isinstance(broken.error, (ConnectionError, ssl.SSLEOFError)):
                    raise
        while not self.parser.status:
            await self._receive(limit)

    def head(self) -> Response:
        """Returns the response without its body."""
        return Response(self.parser.status, self.parser.headers, b"", self._sent)

    async def complete(self, limit: Limit, on_part: Callable[[bytes], None] | None = None) -> Response:
        """Returns the response with its body. With the status 200, `on_part` gets the body instead, as it arrives."""
        while True:
            if on_part and self.parser.status == 200:
                on_part(self.parser.take_body())
            if self.parser.is_complete:
                return Response(self.parser.status, self.parser.headers, self.parser.take_body(), self._sent)
            await self._receive(limit)

    async def read(self, limit: Limit) -> bytes:
        """Returns the next bytes of a body that is not expected to end."""
        while not (part := self.parser.take_body()):
            if self.parser.is_complete:
                raise ResponseLost("the connection was closed")
            await self._receive(limit)
        return part

    async def _receive(self, limit: Limit) -> None:
        with _lost_response():
            self.parser.feed(await self.connection.receive(limit))
        limit.note_progress()


class Transport:
    """Opens connections and keeps idle ones. It uses only atomic operations on them, so threads and signal handlers need no lock."""

    def __init__(self, runtime: Runtime, credentials: Credentials) -> None:
        self._runtime = runtime
        self._credentials = credentials
        self._idle: dict[Endpoint, list[Connection]] = {}
        self._is_closed = False
        _fork.register(self)

    def after_fork(self) -> None:
        """Drops the connections of the parent process."""
        for endpoint in list(self._idle):
            for connection in self._take_idle(endpoint):
                connection.abandon()

    def close(self) -> None:
        """Closes the idle connections, and from now on each connection after its request."""
        self._is_closed = True
        for endpoint in list(self._idle):
            self.close_idle(endpoint)

    def close_idle(self, endpoint: Endpoint) -> None:
        """Closes the idle connections to one endpoint."""
        for connection in self._take_idle(endpoint):
            connection.close()

    async def send(self, to: Endpoint, message: Message, limit: Limit, on_part: Callable[[bytes], None] | None = None) -> Response:
        """Returns the complete response to a request. Raises `NotSent` or `ResponseLost`."""
        exchange = await self.open(to, message, limit)
        try:
            response = await exchange.complete(limit, on_part)
        except BaseException:
            exchange.connection.close()
            raise
        idle = self._idle.setdefault(to, [])
        # After an error, another connection may lead to another member behind the same address.
        is_healthy = response.status < 400 or response.status in (404, 409, 412, 423)
        if is_healthy and exchange.parser.keeps_connection and len(idle) < MAX_IDLE:
            idle.append(exchange.connection)
        else:
            exchange.connection.close()
        if self._is_closed:
            self.close_idle(to)
        return response

    async def open(self, to: Endpoint, message: Message, limit: Limit, *, reuse: bool = True) -> Exchange:
        """Sends a request, and waits for the headers of the response. The caller must close the connection."""
        token, context = self._credentials.token, self._credentials.context
        credentials = {"Authorization": f"Bearer {token.current()}"} if token else {}
        request = message.with_headers({"User-Agent": "annulus-python", **credentials}).encode(to)
        tls = context.current() if context else None
        connection = (self._reuse(to, tls) if reuse else None) or await self._connect(to, tls, limit.part(limit.connect_by))
        try:
            exchange = Exchange(connection, message.method)
            await exchange.begin(request, limit)
        except BaseException:
            connection.close()
            raise
        return exchange

    def _take_idle(self, to: Endpoint) -> Iterator[Connection]:
        with contextlib.suppress(IndexError):
            while True:
                yield self._idle.get(to, []).pop()

    def _reuse(self, to: Endpoint, context: ssl.SSLContext | None) -> Connection | None:
        for connection in self._take_idle(to):
            if connection.context is context and connection.is_usable():
                return connection
            connection.close()
        return None

    async def _connect(self, to: Endpoint, context: ssl.SSLContext | None, limit: Limit) -> Connection:
        connection = self._runtime.connection()
        connection.context = context
        try:
            await _connect_to_any(connection, _ip_address(to) or await self._runtime.resolve(to, limit), limit)
            await connection.start(to.host, limit)
        except BaseException as error:
            connection.close()
            if isinstance(error, Broken):
                raise _not_sent(error) from error
            raise
        return connection


def _ip_address(to: Endpoint) -> list[Address]:
    """Returns the address of an endpoint that needs no lookup, or else an empty list."""
    found = IP_ADDRESS.fullmatch(to.host)
    return [(socket.AF_INET if found["v4"] else socket.AF_INET6, socket.SOCK_STREAM, 0, "", tuple(to))] if found else []


async def _connect_to_any(connection: Connection, addresses: Sequence[Address], limit: Limit) -> None:
    """Tries all addresses of a name within one limit, so that one lost machine does not use it up."""
    for place, address in enumerate(addresses):
        now = time.monotonic()
        try:
            return await connection.connect(address, limit.part(now + (limit.until - now) / (len(addresses) - place)))
        except Broken:
            connection.close()
            if place + 1 == len(addresses):
                raise


def _not_sent(broken: Broken) -> NotSent:
    error = broken.error
    # The second group means that the connection was closed, for example by a member that restarts.
    if not isinstance(error, ssl.SSLError) or isinstance(error, (ssl.SSLEOFError, ssl.SSLSyscallError, ssl.SSLZeroReturnError)):
        return NotSent(f"no connection ({broken})")
    if error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"):
        return NotSent("the port responded without TLS: the member has no certificate, or too many connections")
    return TlsRejected(f"the TLS handshake failed ({error}); check the CA and the host name")


@contextlib.contextmanager
def _lost_response() -> Iterator[None]:
    """Converts the errors of a connection after its request has begun."""
    try:
        yield
    except InvalidHttp as error:
        raise ResponseLost(f"the connection was lost ({error})") from error
    except Broken as broken:
        if isinstance(broken.error, ssl.SSLError) and CERTIFICATE_ALERT.search(str(broken)):
            raise TlsRejected(f"the member rejected the client certificate ({broken})") from broken
        raise ResponseLost(f"the connection was lost ({broken})" if broken.error else str(broken)) from broken

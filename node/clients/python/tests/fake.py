"""A server on loopback that gives prepared responses, one for each request."""

import contextlib
import json
import queue
import ssl
import sys
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from typing import Any, Self
from urllib.parse import parse_qs, urlsplit

TEST_TIMEOUT = 20.0
"""Longest time in seconds that a test waits for something that must happen."""


@dataclass
class Reply:
    """A response. Without a status, the connection is closed instead."""

    status: int | None
    body: Any = b""
    headers: dict[str, str] | None = None
    hang: bool = False
    """Whether the response never comes. The connection stays open until the server is closed."""
    parts: Iterable[bytes] | None = None
    """Chunks of server-sent events. After them, the connection is closed, or stays silent with `hang`."""


LOST = Reply(None)
HANG = Reply(None, hang=True)


def ok(version: int = 1) -> Reply:
    return Reply(204, headers={"ETag": f'"{version}"'})


def granted(valid_ms: int = 60_000, token: int = 7) -> Reply:
    return Reply(200, {"token": token, "owner": "a", "mode": "exclusive", "ttl_ms": 10_000, "valid_ms": valid_ms})


def wait_for(condition: Callable[[], object]) -> None:
    """Waits until the condition holds."""
    until = time.monotonic() + TEST_TIMEOUT
    while not condition():
        assert time.monotonic() < until, "the condition has not become true in time"
        time.sleep(0.01)


def events(*parts: bytes, hang: bool = False) -> Reply:
    return Reply(200, hang=hang, parts=parts)


def event(kind: str, id: str, **fields: Any) -> bytes:
    return f"event: {kind}\ndata: {json.dumps(fields)}\nid: {id}\n\n".encode()


def lines(*results: dict[str, Any]) -> bytes:
    return "".join(json.dumps(result) + "\n" for result in results).encode()


def problem(status: int, name: str, headers: dict[str, str] | None = None, **fields: Any) -> Reply:
    body = {"type": f"https://annulus.dev/problems/{name}", "title": "", "status": status, "detail": f"it is {name}", **fields}
    return Reply(status, body, headers)


@dataclass
class Received:
    """A request that the server received."""

    method: str
    path: str
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes
    connection: tuple[str, int]
    target: str

    @property
    def json(self) -> Any:
        return json.loads(self.body)


class Fake:
    """The server. It gives the replies in turn, and repeats the last one. A subclass can choose them in `reply_to`."""

    def __init__(self, *replies: Reply, tls: ssl.SSLContext | None = None) -> None:
        self.requests: queue.Queue[Received] = queue.Queue()
        self._replies = list(replies)
        self._turn = threading.Lock()
        self._closed = threading.Event()
        fake = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def log_message(self, format: str, *args: object) -> None:
                pass

            def _answer(self) -> None:
                fake._answer(self)

            do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = _answer

        class Server(ThreadingHTTPServer):
            request_queue_size = 128
            daemon_threads = True

            def handle_error(self, request: Any, client_address: Any) -> None:
                # A client can close its connection at any time.
                if not isinstance(sys.exc_info()[1], OSError):
                    super().handle_error(request, client_address)

        self._server = Server(("127.0.0.1", 0), Handler)
        if tls:
            self._server.socket = tls.wrap_socket(self._server.socket, server_side=True)
        self.endpoint = f"127.0.0.1:{self._server.server_port}"
        threading.Thread(target=self._server.serve_forever, kwargs={"poll_interval": 0.01}, daemon=True).start()

    def next(self) -> Received:
        """Returns the next request that was received."""
        return self.requests.get(timeout=TEST_TIMEOUT)

    def count(self) -> int:
        """Returns the number of requests that `next` has not returned yet."""
        return self.requests.qsize()

    def reply_to(self, received: Received) -> Reply:
        with self._turn:
            self.requests.put(received)
            return self._replies.pop(0) if len(self._replies) > 1 else self._replies[0]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        self._closed.set()
        self._server.shutdown()
        self._server.server_close()

    def _answer(self, handler: BaseHTTPRequestHandler) -> None:
        body = handler.rfile.read(int(handler.headers.get("Content-Length") or 0))
        parts = urlsplit(handler.path)
        query = {name: values[0] for name, values in parse_qs(parts.query, keep_blank_values=True).items()}
        headers = {name.lower(): value for name, value in handler.headers.items()}
        received = Received(handler.command, parts.path, query, headers, body, handler.client_address, handler.path)
        reply = self.reply_to(received)
        if reply.parts is not None:
            _send_events(handler, reply.parts, reply.headers or {})
        if reply.hang:
            self._closed.wait(TEST_TIMEOUT)
        if reply.status is None or reply.parts is not None:
            handler.close_connection = True
            return
        content = reply.body if isinstance(reply.body, bytes) else json.dumps(reply.body).encode()
        handler.send_response(reply.status)
        for name, value in (reply.headers or {}).items():
            handler.send_header(name, value)
        if reply.status not in (204, 304):
            handler.send_header("Content-Length", str(len(content)))
        handler.end_headers()
        if reply.status not in (204, 304) and handler.command != "HEAD":
            handler.wfile.write(content)


def _send_events(handler: BaseHTTPRequestHandler, parts: Iterable[bytes], headers: dict[str, str]) -> None:
    handler.send_response(200)
    for name, value in headers.items():
        handler.send_header(name, value)
    handler.send_header("Content-Type", "text/event-stream")
    handler.send_header("Transfer-Encoding", "chunked")
    # The client can close a watch at any time.
    with contextlib.suppress(OSError):
        handler.end_headers()
        for part in parts:
            handler.wfile.write(b"%x\r\n%b\r\n" % (len(part), part))

"""Servers on loopback that give prepared responses, and fake members that have a ring."""

import hashlib
import json
import socket
import ssl
import threading
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field, replace
from http.server import BaseHTTPRequestHandler
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from tcp_proxy import HOST

PARTITIONS = 4
# The lease of a fake grant. A client that has asked for a longer one can renew it at once.
LEASE_MS = 60_000
CLUSTER, OTHER_CLUSTER = "11111111-1111-1111-1111-111111111111", "22222222-2222-2222-2222-222222222222"
# Paths that a client requests by itself, and not for a call of its program.
BACKGROUND = ("/v1/ring", "/healthz", "/readyz")


@dataclass(frozen=True)
class Reply:
    """A response. Without a status, the server closes the connection instead."""

    status: int | None
    body: Any = b""
    headers: Mapping[str, str] = field(default_factory=dict)
    # These replace the body. The server closes the connection after them. An empty one ends the response without an error.
    chunks: Iterable[bytes] | None = None
    # The connection stays open and silent, until the client closes it.
    hangs: bool = False


@dataclass(frozen=True)
class Request:
    server: Server
    method: str
    path: str
    query: dict[str, str]
    headers: dict[str, str]
    body: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.body)


type Answer = Reply | Callable[[Request], Reply]


def ok(version: int = 1) -> Reply:
    return Reply(201, headers={"ETag": f'"{version}"'})


def problem(status: int, name: str, headers: Mapping[str, str] | None = None, **fields: object) -> Reply:
    body = {"type": f"https://annulus.dev/problems/{name}", "title": "", "status": status, "detail": f"it is {name}", **fields}
    return Reply(status, body, headers or {})


def granted(valid_ms: int = LEASE_MS, token: int = 7) -> Reply:
    return Reply(200, {"token": token, "owner": "a", "mode": "exclusive", "ttl_ms": LEASE_MS, "valid_ms": valid_ms})


def event(kind: str, id: str, **fields: object) -> bytes:
    return f"event: {kind}\ndata: {json.dumps(fields)}\nid: {id}\n\n".encode()


def stream(*chunks: bytes, hangs: bool = False) -> Reply:
    return Reply(200, headers={"Content-Type": "text/event-stream"}, chunks=chunks, hangs=hangs)


def lines(*results: object) -> bytes:
    """Returns the body of the response to a batch."""
    return "".join(json.dumps(result) + "\n" for result in results).encode()


LOST, HANG, DELETED = Reply(None), Reply(None, hangs=True), Reply(204)
NO_LEADER = problem(503, "no-leader")
WEB_PAGE = Reply(200, b"<html>")
INCREMENTED = Reply(200, {"id": "x", "committed": True, "results": [{"version": 3, "value": "41"}]})


class Server:
    """Responds to each request with the result of `respond`."""

    def __init__(self, respond: Callable[[Request], Reply], tls: ssl.SSLContext | None = None) -> None:
        self.respond, self._tls = respond, tls
        self._listener = socket.create_server((HOST, 0), backlog=128)
        self.address = f"{HOST}:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        """Stops listening. Open connections end with their driver."""
        self._listener.shutdown(socket.SHUT_RDWR)

    def _accept(self) -> None:
        with self._listener, suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=self._listener.accept(), daemon=True).start()

    def _serve(self, plain: socket.socket, peer: tuple[str, int]) -> None:
        with plain, suppress(OSError), self._tls.wrap_socket(plain, server_side=True) if self._tls else plain as connection:
            Handler(connection, peer, self)  # type: ignore[arg-type]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Any

    def log_message(self, format: str, *args: object) -> None:
        pass

    def answer(self) -> None:
        url, headers = urlsplit(self.path), {name.lower(): value for name, value in self.headers.items()}
        body = self.rfile.read(int(headers.get("content-length", 0)))
        reply = self.server.respond(Request(self.server, self.command, url.path, dict(parse_qsl(url.query)), headers, body))
        if reply.status:
            self.send_response(reply.status)
            for name, value in reply.headers.items():
                self.send_header(name, value)
            self.send_body(reply)
        if reply.hangs:
            self.rfile.read()
        if reply.status is None or reply.chunks is not None:
            self.close_connection = True

    def send_body(self, reply: Reply) -> None:
        if reply.chunks is None:
            body = reply.body if isinstance(reply.body, bytes) else json.dumps(reply.body).encode()
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(b"" if self.command == "HEAD" else body)
        else:
            self.send_header("Transfer-Encoding", "chunked")
            self.send_header("Connection", "close")
            self.end_headers()
            for chunk in reply.chunks:
                self.wfile.write(b"%x\r\n%b\r\n" % (len(chunk), chunk))

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = answer


class Script:
    """Gives its answers in order, at any of its addresses, and repeats the last one. It is healthy, and has no ring."""

    def __init__(self, cleanup: ExitStack, answers: Iterable[Answer], addresses: int = 1, tls: ssl.SSLContext | None = None) -> None:
        self.requests: list[Request] = []
        self._answers, self._lock = list(answers), threading.Lock()
        self.endpoints = [cleanup.enter_context(closing(Server(self._respond, tls))).address for _ in range(addresses)]

    def headers(self, name: str) -> list[str | None]:
        """Returns a header of each request."""
        return [request.headers.get(name) for request in self.requests]

    def _respond(self, request: Request) -> Reply:
        if request.path in BACKGROUND:
            return Reply(404 if request.path == "/v1/ring" else 200)
        with self._lock:
            answer = self._answers[min(len(self.requests), len(self._answers) - 1)]
            self.requests.append(request)
        return answer if isinstance(answer, Reply) else answer(request)


def partition_of(key: str) -> int:
    return hashlib.sha256(key.encode()).digest()[0] * PARTITIONS >> 8


def key_in(partition: int) -> str:
    return next(key for key in map(str, range(1000)) if partition_of(key) == partition)


class FakeStore:
    """Three members. Member N leads partition N, and the first one also leads the last partition."""

    def __init__(self, cleanup: ExitStack) -> None:
        self.epoch, self.leaders, self.has_batches = 1, [0, 1, 2, 0], False
        # Whether a member that is not the leader names it in the response to a put. Otherwise only the ring does.
        self.names_leaders = True
        self.members = [FakeMember(cleanup, self, number) for number in range(3)]
        self.advertised = [member.address for member in self.members]

    def ring(self, cluster: str) -> dict[str, object]:
        ids = [str(number) for number in range(len(self.advertised))]
        return {
            "cluster": cluster,
            "epoch": self.epoch,
            "partitions": PARTITIONS,
            "members": [{"id": id, "client_address": address} for id, address in zip(ids, self.advertised, strict=True)],
            "assignments": [{"partition": number, "replicas": ids, "leader": str(leader)} for number, leader in enumerate(self.leaders)],
            **({"batches": True} if self.has_batches else {}),
        }


class FakeMember:
    """Accepts every request for its store. The version of each write is its number plus one."""

    def __init__(self, cleanup: ExitStack, store: FakeStore, number: int) -> None:
        self.cluster, self.version, self._store = CLUSTER, number + 1, store
        self.headers: dict[str, str] = {}
        # These replace the responses for all paths with a prefix. The first match applies.
        self.answers: dict[str, Answer] = {}
        self._requests: list[Request] = []
        self.address = cleanup.enter_context(closing(Server(self._respond))).address

    def requests(self, prefix: str) -> list[Request]:
        """Returns the requests for the paths with a prefix."""
        return [request for request in self._requests if request.path.startswith(prefix)]

    def _respond(self, request: Request) -> Reply:
        self._requests.append(request)
        answer = next((answer for prefix, answer in self.answers.items() if request.path.startswith(prefix)), self._usual_reply)
        reply = answer if isinstance(answer, Reply) else answer(request)
        headers = {"Annulus-Epoch": str(self._store.epoch), **self.headers, **reply.headers}
        return replace(reply, headers={name: value for name, value in headers.items() if value})

    def _usual_reply(self, request: Request) -> Reply:
        if request.headers.get("annulus-cluster", self.cluster) != self.cluster:
            return problem(421, "wrong-cluster", cluster=self.cluster)
        if request.path in BACKGROUND:
            return Reply(200, self._store.ring(self.cluster))
        if request.path == "/v1/batch":
            indexes = range(len(request.json["items"]))
            return Reply(200, lines(*({"index": index, "status": 204, "version": self.version} for index in indexes)))
        if request.path == "/v1/txn":
            return INCREMENTED
        leader = self._store.leaders[partition_of(request.path.removeprefix("/v1/kv/"))]
        hint = {"Annulus-Leader": str(leader)} if self._store.names_leaders and self._store.members[leader] is not self else {}
        return {"POST": granted(), "DELETE": DELETED}.get(request.method, Reply(201, headers={**ok(self.version).headers, **hint}))

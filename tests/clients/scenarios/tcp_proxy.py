"""A proxy that records traffic and injects faults. Only the fault `unready` parses requests, and needs HTTP/1.1."""

import re
import socket
import threading
from base64 import b64encode
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal

HOST = "127.0.0.1"
NOT_READY = b"HTTP/1.1 503 Service Unavailable\r\nRetry-After: 1\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"


class Port:
    """A loopback port that stays reserved while no server listens on it. The server must set SO_REUSEADDR."""

    def __init__(self) -> None:
        self._reservation = socket.socket()
        self._reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._reservation.bind((HOST, 0))
        self.pair: tuple[str, int] = self._reservation.getsockname()
        self.address = f"{HOST}:{self.pair[1]}"

    def close(self) -> None:
        self._reservation.close()


@dataclass
class Faults:
    """Faults of all connections of a proxy."""

    # A connection drops its responses after a request body with one of these texts.
    drop_responses_to: frozenset[str] = frozenset()
    # A connection drops its responses after this many bytes.
    response_bytes: int | None = None
    closes_at_limit: bool = False
    # The server responds only to `/healthz` and `/v1/ring`. `/readyz` gets a 503, and other requests hang or get one, too.
    unready: Literal["hangs", "rejects"] | None = None


class Connection:
    """A client's connection, and its continuation to the server."""

    def __init__(self, client: socket.socket, server: socket.socket, faults: Faults) -> None:
        self.requests, self.responses = bytearray(), bytearray()
        self.drops_responses = False
        self._path, self._drops_requests = b"", False
        self._client, self._server, self._faults = client, server, faults

    def has_sent(self, text: str) -> bool:
        """Whether a request had this text. HTTP/2 compresses paths and headers, so only a body is visible for all clients."""
        return text.encode() in self.requests or b64encode(text.encode()) in self.requests

    def run(self) -> None:
        with self._client, self._server:
            responses = threading.Thread(target=self._pass_responses, daemon=True)
            responses.start()
            self._pass_requests()
            self.sever()
            responses.join()

    def sever(self) -> None:
        for end in (self._client, self._server):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def _pass_requests(self) -> None:
        with suppress(OSError):
            while data := self._client.recv(65536):
                self.requests += data
                if any(map(self.has_sent, self._faults.drop_responses_to)):
                    self.drops_responses = True
                if line := re.match(rb"[A-Z]+ (/[^ ?]*)\S* HTTP/1.1\r\n", data):
                    self._path = line[1]
                    self._drops_requests = self._is_unserved()
                    if self._drops_requests and (self._path == b"/readyz" or self._faults.unready == "rejects"):
                        self._client.sendall(NOT_READY)
                if not self._drops_requests:
                    self._server.sendall(data)

    def _is_unserved(self) -> bool:
        return self._faults.unready is not None and self._path not in (b"/healthz", b"/v1/ring")

    def _pass_responses(self) -> None:
        with suppress(OSError):
            while data := self._server.recv(65536):
                if self._faults.unready and self._path == b"/healthz":
                    data = data.replace(b" 200 OK\r\n", b" 200 OK\r\nAnnulus-Ready: false\r\n")
                if self.drops_responses or self._is_unserved():
                    continue
                limit = self._faults.response_bytes
                passed = data if limit is None else data[: max(0, limit - len(self.responses))]
                self.responses += passed
                self._client.sendall(passed)
                if passed != data:
                    self.drops_responses = True
                    if self._faults.closes_at_limit:
                        break
        # The client can still read what was sent.
        with suppress(OSError):
            self._client.shutdown(socket.SHUT_WR)


class Proxy:
    """Listens on its own port, and forwards each connection to `target`."""

    def __init__(self, target: Port) -> None:
        self._port, self._target = Port(), target
        self.address = self._port.address
        self.faults = Faults()
        self.connections: list[Connection] = []
        self._sockets: list[socket.socket] = []
        self._acceptor: threading.Thread | None = None
        self.forward()

    def forward(self, target: Port | None = None) -> None:
        """Ends all connections and faults, and forwards new connections to `target` or to the original target."""
        self.refuse()
        self.faults, self.connections, self._selected = Faults(), [], target or self._target
        self._acceptor = threading.Thread(target=self._accept, args=(self._listen(128),), daemon=True)
        self._acceptor.start()

    def select(self, target: Port) -> None:
        """Forwards new connections to `target`. Open ones stay with theirs, as with a Service of Kubernetes."""
        self._selected = target

    def refuse(self) -> None:
        """Ends all connections, and stops listening."""
        for open_socket in self._sockets:
            with suppress(OSError):
                open_socket.shutdown(socket.SHUT_RDWR)
        if self._acceptor:
            self._acceptor.join()
        for open_socket in self._sockets:
            open_socket.close()
        self._sockets, self._acceptor = [], None
        self.sever()

    def stay_silent(self) -> None:
        """Lets clients connect, and never responds."""
        self.refuse()
        self._listen(1024)

    def drop_packets(self) -> None:
        """Ignores attempts to connect, like a firewall. Linux does that while the queue of a listener is full."""
        self.refuse()
        self._listen(0)
        filler = socket.socket()
        filler.setblocking(False)
        filler.connect_ex(self._port.pair)
        self._sockets.append(filler)

    def sever(self) -> None:
        for connection in self.connections:
            connection.sever()

    def has_sent(self, text: str) -> bool:
        return any(connection.has_sent(text) for connection in self.connections)

    def count_in_responses(self, text: str) -> int:
        return sum(connection.responses.count(text.encode()) for connection in self.connections)

    def close(self) -> None:
        self.refuse()
        self._port.close()

    def _listen(self, backlog: int) -> socket.socket:
        self._sockets.append(socket.create_server(self._port.pair, backlog=backlog))
        return self._sockets[-1]

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                client, _ = listener.accept()
                try:
                    server = socket.create_connection(self._selected.pair)
                except OSError:
                    client.close()
                    continue
                for end in (client, server):
                    end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self.connections.append(Connection(client, server, self.faults))
                threading.Thread(target=self.connections[-1].run, daemon=True).start()

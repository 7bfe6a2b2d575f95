"""Servers on loopback that respond like the members of a store."""

import contextlib
import threading
from typing import Any

from .fake import TEST_TIMEOUT, Fake, Received, Reply, event, events, granted, ok

BACKGROUND = ("/v1/ring", "/healthz")


class FakeStore:
    """A store with one partition, which the first member leads."""

    def __init__(self, cleanup: contextlib.AsyncExitStack, size: int) -> None:
        self.members = [cleanup.enter_context(Member(self)) for _ in range(size)]
        self.endpoints = [member.endpoint for member in self.members]

    def ring(self) -> dict[str, Any]:
        members = [{"id": address, "client_address": address} for address in self.endpoints]
        assignments = [{"replicas": self.endpoints, "leader": self.endpoints[0]}]
        return {"cluster": "c-1", "epoch": 1, "partitions": 1, "members": members, "assignments": assignments}


class Member(Fake):
    def __init__(self, store: FakeStore) -> None:
        self.store = store
        self.received: list[Received] = []
        self.accepted: list[Received] = []
        """The requests of the program."""
        self.replies: dict[str, Reply] = {}
        """Replaces the reply for a path."""
        self.gate = threading.Event()
        """The requests of the program wait until it is set."""
        self.gate.set()
        super().__init__()

    def count_of(self, method: str, path: str) -> int:
        return sum((request.method, request.path) == (method, path) for request in self.received)

    def reply_to(self, received: Received) -> Reply:
        self.received.append(received)
        if received.path not in BACKGROUND:
            self.accepted.append(received)
            self.gate.wait(TEST_TIMEOUT)
        reply = self.replies.get(received.path) or self._usual_reply(received)
        headers = {"Annulus-Epoch": "1", **(reply.headers or {})}
        return Reply(reply.status, reply.body, headers, reply.hang, reply.parts)

    def _usual_reply(self, received: Received) -> Reply:
        if received.path in BACKGROUND:
            return Reply(200, self.store.ring())
        if received.path == "/v1/watch":
            return events(event("progress", "p"), hang=True)
        return granted() if received.path.startswith("/v1/locks/") else ok()

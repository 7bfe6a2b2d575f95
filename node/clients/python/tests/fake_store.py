"""Servers on loopback that respond like the members of a store."""

import contextlib
import hashlib
import threading
from typing import Any

from .fake import HANG, TEST_TIMEOUT, Fake, Received, Reply, event, events, granted, lines, ok, problem

PARTITIONS = 4
BACKGROUND = ("/v1/ring", "/healthz")


def key_in(partition: int) -> str:
    return next(key for key in map(str, range(1000)) if hashlib.sha256(key.encode()).digest()[0] >> 6 == partition)


class FakeStore:
    """Member N leads partition N, as far as there are members."""

    def __init__(self, cleanup: contextlib.AsyncExitStack, size: int = 3, cluster: str = "c-1") -> None:
        self.cluster = cluster
        self.epoch = 1
        self.has_batches = False
        self.members = [cleanup.enter_context(Member(self)) for _ in range(size)]
        self.endpoints = [member.endpoint for member in self.members]
        self.advertised = list(self.endpoints)

    def ring(self) -> dict[str, Any]:
        ids = [f"m{place}" for place in range(len(self.advertised))]
        return {
            "cluster": self.cluster,
            "epoch": self.epoch,
            "partitions": PARTITIONS,
            "members": [{"id": id, "client_address": address} for id, address in zip(ids, self.advertised, strict=True)],
            "assignments": [{"replicas": ids, "leader": ids[partition % len(ids)]} for partition in range(PARTITIONS)],
            **({"batches": True} if self.has_batches else {}),
        }


class Member(Fake):
    def __init__(self, store: FakeStore) -> None:
        self.store = store
        self.received: list[Received] = []
        self.accepted: list[Received] = []
        """The requests of the program that were for this store."""
        self.is_frozen = False
        self.headers: dict[str, str] = {}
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
        if self.is_frozen:
            return HANG
        if received.headers.get("annulus-cluster", self.store.cluster) != self.store.cluster:
            return problem(421, "wrong-cluster", cluster=self.store.cluster)
        if received.path not in BACKGROUND:
            self.accepted.append(received)
            self.gate.wait(TEST_TIMEOUT)
        reply = self.replies.get(received.path) or self._usual_reply(received)
        headers = {"Annulus-Epoch": str(self.store.epoch), **self.headers, **(reply.headers or {})}
        return Reply(reply.status, reply.body, headers, reply.hang, reply.parts)

    def _usual_reply(self, received: Received) -> Reply:
        if received.path in BACKGROUND:
            return Reply(200, self.store.ring())
        if received.path == "/v1/watch":
            return events(event("progress", "p"), hang=True)
        if received.path == "/v1/batch":
            return Reply(200, lines(*({"index": index, "status": 204, "version": 1} for index in range(len(received.json["items"])))))
        return granted() if received.path.startswith("/v1/locks/") else ok()

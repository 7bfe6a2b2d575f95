"""The background work of a client: discovery and health checks."""

import asyncio
import threading
import unittest
from unittest import mock

from .both import User, both, until
from .fake import HANG
from .fake_store import FakeStore

LONG = 600.0
"""A timeout whose attempts last longer than a test."""


class Background(unittest.TestCase):
    @both
    async def test_closing_ends_the_background_work(self, user: User) -> None:
        (member,) = FakeStore(user.cleanup, 1).members
        member.replies["/v1/ring"] = HANG
        with mock.patch("annulus._members.BACKGROUND_TIMEOUT", LONG):
            client = user.connect(member.endpoint)
            await user.call(client.put, "a", "1")
            await until(lambda: member.count_of("GET", "/v1/ring"))
            await user.call(client.close)
        self.assertEqual([task for task in asyncio.all_tasks() if task.get_name().startswith("annulus")], [])
        await until(lambda: all(thread.name != "annulus-discovery" for thread in threading.enumerate()))

    @both
    async def test_no_member_is_abandoned_while_all_health_checks_hang(self, user: User) -> None:
        store = FakeStore(user.cleanup, 2)
        first = store.members[0]
        for member in store.members:
            member.replies["/healthz"] = HANG
        first.gate.clear()
        put = user.start(user.connect(*store.endpoints, timeout=LONG).put, "a", "1")
        await until(lambda: first.count_of("GET", "/healthz") >= 2)
        first.gate.set()
        await put
        self.assertEqual([len(member.accepted) for member in store.members], [1, 0])

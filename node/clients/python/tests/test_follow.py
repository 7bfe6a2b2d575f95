"""Followers, against a server that gives prepared responses."""

import asyncio
import queue
import unittest
from collections.abc import Iterator
from unittest import mock

from .both import User, both, until
from .fake import TEST_TIMEOUT, Reply, event
from .fake_store import FakeStore


def page(**values: str) -> Reply:
    items = [{"key": key, "version": 1, "value": value} for key, value in values.items()]
    return Reply(200, {"items": items, "cursor": None, "id": "listed"}, {"ETag": '"tag"'})


class Following(unittest.TestCase):
    @both
    async def test_events_cause_listings_and_a_burst_causes_few(self, user: User) -> None:
        def parts() -> Iterator[bytes]:
            while part := stream.get(timeout=TEST_TIMEOUT):
                yield part

        stream: queue.Queue[bytes] = queue.Queue()
        (member,) = FakeStore(user.cleanup, 1).members
        user.cleanup.callback(stream.put, b"")
        user.cleanup.enter_context(mock.patch("annulus._watch.LONGEST_SILENCE", TEST_TIMEOUT))
        user.cleanup.enter_context(mock.patch("annulus._follow.POLL_INTERVAL", 600))
        member.replies = {"/v1/kv": page(a="1"), "/v1/watch": Reply(200, parts=parts())}
        states = user.connect(member.endpoint).follow("")
        self.assertEqual(list(await user.next(states)), ["a"])
        burst = b"".join(event("put", f"p{number}", key="b", version=number) for number in range(200))
        # The last step is a key that is deleted during a reset.
        for part, keys in ((burst, ["a", "b"]), (event("reset", "r", reason="other-store"), ["c"]), (event("progress", "p"), [])):
            member.replies["/v1/kv"] = page(**dict.fromkeys(keys, "1"))
            stream.put(part)
            self.assertEqual(list(await user.next(states)), keys)
        self.assertLess(member.count_of("GET", "/v1/kv"), 10)
        self.assertEqual([each.headers["last-event-id"] for each in member.accepted if each.path == "/v1/watch"], ["listed"])

    @both
    async def test_closing_the_follower_or_the_client_ends_the_wait(self, user: User) -> None:
        for closes_client in (False, True):
            (member,) = FakeStore(user.cleanup, 1).members
            member.replies["/v1/kv"] = page()
            client = user.connect(member.endpoint)
            states = client.follow("")
            self.assertEqual(await user.next(states), {})
            waiting = asyncio.create_task(user.next(states))
            await until(lambda: member.count_of("GET", "/v1/watch"))
            await user.call((client if closes_client else states).close)
            self.assertIsNone(await waiting)

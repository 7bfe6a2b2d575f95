"""Discovery, routing and frozen members."""

import asyncio
import threading
import time
import unittest
from typing import Any
from unittest import mock

from .both import User, both, until
from .fake import HANG, TEST_TIMEOUT, Fake, Reply, problem
from .fake_store import FakeStore, Member, key_in
from .test_calls import refusing

LONG = 600.0
"""A timeout whose attempts last longer than a test."""


async def reach(user: User, client: Any, member: Member, partition: int) -> None:
    """Writes to a partition until the member gets the write."""
    deadline, before = time.monotonic() + TEST_TIMEOUT, len(member.accepted)
    while len(member.accepted) == before:
        assert time.monotonic() < deadline, "the client does not use the member"
        await user.call(client.put, key_in(partition), "1")
        await asyncio.sleep(0.01)


async def routed(user: User, store: FakeStore) -> Any:
    """Returns a client that was given the first member, and has found all others."""
    client = user.connect(store.endpoints[0], timeout=LONG)
    for partition, member in enumerate(store.members):
        await reach(user, client, member, partition)
    return client


class Routing(unittest.TestCase):
    @both
    async def test_keys_locks_and_transactions_go_to_their_leader(self, user: User) -> None:
        store = FakeStore(user.cleanup)
        client, leader = await routed(user, store), store.members[2]
        leader.replies["/v1/txn"] = Reply(200, {"committed": True, "results": [{"value": "1"}]})
        lock = await user.call(client.lock(key_in(2), ttl=LONG).acquire)
        await user.call(lock.release)
        await user.call(client.increment, key_in(2))
        self.assertEqual([request.method for request in leader.accepted], ["PUT", "POST", "DELETE", "POST"])
        self.assertEqual({request.headers["annulus-cluster"] for request in leader.accepted}, {store.cluster})

    @both
    async def test_a_response_corrects_the_leader(self, user: User) -> None:
        store = FakeStore(user.cleanup)
        client = await routed(user, store)
        store.members[1].headers["Annulus-Leader"] = "m2"
        await reach(user, client, store.members[2], 1)

    @both
    async def test_a_newer_epoch_leads_to_a_new_member(self, user: User) -> None:
        store = FakeStore(user.cleanup, 2)
        client, new = await routed(user, store), user.cleanup.enter_context(Member(store))
        store.advertised.append(new.endpoint)
        store.epoch = 2
        await reach(user, client, new, 2)

    @both
    async def test_a_leader_that_only_reports_failures_is_left(self, user: User) -> None:
        store = FakeStore(user.cleanup)
        client = await routed(user, store)
        for failure in (problem(503, "no-leader"), problem(504, "outcome-unknown"), Reply(404, b"another server")):
            store.members[1].replies[f"/v1/kv/{key_in(1)}"] = failure
            await reach(user, client, store.members[1], 1)

    @both
    async def test_unusable_addresses_get_no_requests_of_the_program(self, user: User) -> None:
        store, other = FakeStore(user.cleanup, 1), FakeStore(user.cleanup, 1, "c-2")
        with refusing() as gone, Fake(HANG) as silent, Fake(Reply(200, b"a web page")) as web:
            store.advertised = [other.endpoints[0], silent.endpoint, web.endpoint, gone, "not an address"]
            client = user.connect(store.endpoints[0], timeout=LONG)
            await user.call(client.put, "a", "1")
            await until(lambda: other.members[0].received and silent.count() and web.count())
            for partition in range(4):
                await user.call(client.put, key_in(partition), "1")
            self.assertEqual([request.headers.get("idempotency-age") for request in store.members[0].accepted], [None] * 5)

    @both
    async def test_an_address_that_moves_to_another_store_is_dropped(self, user: User) -> None:
        store = FakeStore(user.cleanup)
        client, moved = await routed(user, store), store.members[1]
        moved.store, before = FakeStore(user.cleanup, 1, "c-2"), len(moved.accepted)
        await user.call(client.put, key_in(1), "1")
        self.assertEqual(len(moved.accepted), before)

    @both
    async def test_the_client_follows_its_endpoint_to_another_store(self, user: User) -> None:
        for partition in (0, 1):
            old, new = FakeStore(user.cleanup), FakeStore(user.cleanup, 2, "c-2")
            client = await routed(user, old)
            old.members[0].store = new
            with mock.patch("annulus._directory.CONFIRM_AFTER", 0.1):
                await reach(user, client, old.members[0] if partition == 0 else new.members[1], partition)
            before = len(old.members[2].accepted)
            await user.call(client.put, key_in(2), "1")
            self.assertEqual(len(old.members[2].accepted), before)

    @both
    async def test_a_sidecar_and_the_option_prevent_discovery(self, user: User) -> None:
        for headers, options, fetches in (({"Annulus-Relay": "required"}, {}, 1), ({}, {"discover": False}, 0)):
            store = FakeStore(user.cleanup, 2)
            given, other = store.members
            given.headers = headers
            client = user.connect(given.endpoint, **options)
            for _ in range(20):
                await user.call(client.put, key_in(1), "1")
            await until(lambda: given.count_of("GET", "/v1/ring") == fetches)
            self.assertEqual(other.received, [])

    @both
    async def test_a_failing_fetch_fails_no_call_and_is_rate_limited(self, user: User) -> None:
        for failure in (HANG, problem(403, "forbidden"), Reply(200, {"cluster": 1})):
            (member,) = FakeStore(user.cleanup, 1).members
            member.replies["/v1/ring"] = failure
            client, began = user.connect(member.endpoint, timeout=LONG), time.monotonic()
            for _ in range(20):
                await user.call(client.put, "a", "1")
            self.assertLessEqual(member.count_of("GET", "/v1/ring"), 1 + time.monotonic() - began)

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


class FrozenMembers(unittest.TestCase):
    @both
    async def test_each_kind_of_call_leaves_a_frozen_member(self, user: User) -> None:
        store = FakeStore(user.cleanup)
        client, frozen = await routed(user, store), store.members[0]
        held, wanted = await user.call(client.lock(key_in(0), ttl=LONG).acquire), client.lock(key_in(0), wait=LONG)
        frozen.is_frozen, before = True, len(frozen.received)
        calls = [user.start(client.put, key_in(0), "1"), user.start(wanted.acquire), user.start(held.release), user.start(client.watch)]
        await asyncio.wait_for(asyncio.gather(*calls), 12)
        await user.call(wanted.release)
        abandoned = {request.headers.get("idempotency-key") for request in frozen.received[before:] if request.method == "PUT"}
        repeated = {request.headers.get("idempotency-key") for member in store.members[1:] for request in member.accepted}
        self.assertLessEqual(abandoned, repeated)

    @both
    async def test_a_first_wait_for_a_lock_discovers_the_members(self, user: User) -> None:
        given, other = FakeStore(user.cleanup, 2).members
        given.replies["/v1/locks/job"] = HANG
        lock = user.connect(given.endpoint, timeout=LONG).lock("job", wait=LONG)
        waiting = user.start(lock.acquire)
        await until(lambda: other.received)
        given.is_frozen = True
        await user.call((await asyncio.wait_for(waiting, 12)).release)

    @both
    async def test_a_slow_member_a_slow_line_and_the_only_address_are_not_abandoned(self, user: User) -> None:
        slow, line, only = FakeStore(user.cleanup, 2), FakeStore(user.cleanup, 2), FakeStore(user.cleanup, 1)
        for member in (*line.members, *only.members):
            member.replies["/healthz"] = HANG
        for store in (slow, line, only):
            store.members[0].gate.clear()
        with mock.patch("annulus._members.FROZEN_AFTER", 3):
            puts = [user.start(user.connect(*store.endpoints, timeout=LONG).put, "a", "1") for store in (slow, line, only)]
            await until(lambda: slow.members[0].count_of("GET", "/healthz") >= 5)
        for store in (slow, line, only):
            store.members[0].gate.set()
        await asyncio.gather(*puts)
        self.assertEqual([sum(len(member.accepted) for member in store.members) for store in (slow, line, only)], [1, 1, 1])
        self.assertEqual(only.members[0].count_of("GET", "/healthz"), 0)

    @both
    async def test_a_member_is_used_again_after_it_has_recovered(self, user: User) -> None:
        store = FakeStore(user.cleanup, 2)
        client, leader = await routed(user, store), store.members[1]
        leader.is_frozen = True
        await user.call(client.put, key_in(1), "1")
        leader.is_frozen = False
        await reach(user, client, leader, 1)

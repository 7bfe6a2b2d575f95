"""A killed or frozen member costs a client seconds, whatever its timeout."""

import threading

from handles import Client, Watch
from local_store import Member
from scenario import Scenarios, User, scenario
from tcp_proxy import Proxy
from waiting import PATIENCE_SECONDS, PROMPT_SECONDS, in_background, throughout, until

LEASE_SECONDS = 9


class FailedMembers(Scenarios):
    def routed_client(self, user: User) -> tuple[Client, Member, str]:
        """Returns a client that knows the leaders, a leader that is the same for all users, and a name in its partition."""
        client = user.connect()
        user.until_routed(client)
        return client, user.together(lambda: self.store.leaders()[0]), user.name_in(0)

    @scenario
    def test_increments_are_applied_once_while_their_leader_is_killed(self, user: User) -> None:
        client, leader, key = self.routed_client(user)
        sums: list[int] = []
        stop = threading.Event()

        def increment() -> None:
            while not stop.is_set():
                sums.append(client.call("increment", key=key, by=1))

        def until_count(count: int) -> None:
            until(f"{count} increments have ended", lambda: len(sums) >= count or any(loop.done() for loop in loops))

        loops = [in_background(increment) for _ in range(2)]
        until_count(5)
        user.together(leader.kill)
        until_count(len(sums) + 10)
        stop.set()
        for loop in loops:
            loop.result()
        self.assertEqual(sorted(sums), list(range(1, len(sums) + 1)))
        self.assertEqual(self.store.get(key), str(len(sums)))

    @scenario
    def test_a_client_continues_when_its_only_endpoint_freezes(self, user: User) -> None:
        member = user.together(lambda: min(self.store.members, key=self.store.leaders().count))
        client = user.connect(member.proxy.address)
        user.until_routed(client)
        user.together(member.freeze)
        puts = [client.start("put", key=user.name_in(partition), value="x") for partition in range(self.store.partitions)]
        user.together(self.store.until_available)
        for put in puts:
            put.result(PROMPT_SECONDS)

    @scenario
    def test_calls_leave_a_leader_that_has_just_frozen(self, user: User) -> None:
        client, leader, key = self.routed_client(user)
        counter, name = user.name_in(0), user.name_in(0)
        held = client.lock(name)
        held.token()
        user.together(leader.freeze)
        calls = [
            client.start("put", key=key, value="x", if_absent=True),
            client.start("increment", key=counter, by=1),
            client.start("get", key=key),
            client.start("scan", prefix=key),
            client.lock(user.name_in(0)).acquisition,
            held.start("release"),
        ]
        user.together(self.store.until_available)
        for call in calls:
            call.result(PROMPT_SECONDS)
        self.assertEqual(self.store.tokens(name), [])
        # The member now reads the abandoned requests.
        user.together(self.store.run_members)
        self.assertEqual((self.store.get(key), self.store.get(counter)), ("x", "1"))

    @scenario
    def test_new_clients_get_a_free_lock_and_a_watch_despite_a_frozen_member(self, user: User) -> None:
        user.together(self.store.members[0].freeze)
        user.together(self.store.until_available)
        calls, endpoints = [], self.store.endpoints[:2]
        # A client can choose its first endpoint by chance.
        for partition in range(self.store.partitions):
            calls.append(user.connect(*endpoints).lock(user.name_in(partition)).acquisition)
            calls.append(user.connect(*endpoints).start("watch", **Watch(user.driver).field, prefix=user.prefix))
        until("all calls have ended", lambda: all(call.future.done() for call in calls), PROMPT_SECONDS)
        for call in calls:
            call.result()

    @scenario
    def test_a_waiting_client_gets_the_lock_after_its_leader_froze(self, user: User) -> None:
        client, leader, name = self.routed_client(user)
        token = self.store.acquire(name)
        lock = client.lock(name)
        until("the client waits", lambda: self.store.has_waiters(name))
        user.together(leader.freeze)
        user.together(self.store.until_available)
        self.store.release(name, token)
        self.assertEqual([lock.token(PROMPT_SECONDS)], self.store.tokens(name))

    @scenario
    def test_a_held_lock_survives_a_frozen_leader(self, user: User) -> None:
        client, leader, name = self.routed_client(user)
        lock = client.lock(name, ttl_ms=LEASE_SECONDS * 1000)
        token = lock.token()
        user.together(leader.freeze)
        throughout("the client holds the lock", lambda: lock.call("held"), LEASE_SECONDS + 2)
        self.assertEqual(self.store.tokens(name), [token])
        lock.call("put", key=name, value="x")

    @scenario
    def test_a_watch_continues_when_its_member_freezes(self, user: User) -> None:
        member, others = self.store.members[0], self.store.proxies[1:]
        user.together_for(others, Proxy.refuse)
        watch, key = user.connect().watch(user.prefix), user.prefix
        self.store.write({key: "before"})
        watch.expect_put(key, "before")
        user.together_for(others, Proxy.forward)
        user.together(member.freeze)
        user.together(self.store.until_available)
        for value in ("first", "second"):
            self.store.write({key: value})
        watch.expect_put(key, "first", PATIENCE_SECONDS / 2)
        watch.expect_put(key, "second")

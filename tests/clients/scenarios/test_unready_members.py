"""Clients and the sidecar leave a member that responds but can't serve, also while the ring names it as the leader."""

import uuid
from typing import Literal

from local_store import Member, send
from scenario import Scenarios, User, scenario
from tcp_proxy import Proxy
from waiting import PATIENCE_SECONDS, PROMPT_SECONDS, in_background, throughout, until

LEASE_SECONDS = 9

Fault = Literal["hangs", "rejects"] | None


def set_unready(user: User, member: Member, fault: Fault) -> None:
    user.together(lambda: setattr(member.proxy.faults, "unready", fault))


class UnreadyMembers(Scenarios):
    def check_calls_leave(self, user: User, fault: Fault) -> None:
        client = user.connect()
        user.until_routed(client)
        leader = user.together(lambda: self.store.leaders()[0])
        key, counter, held_name, wanted_name = (user.name_in(0) for _ in range(4))
        other_token = self.store.acquire(wanted_name)
        held, wanted = client.lock(held_name, ttl_ms=LEASE_SECONDS * 1000), client.lock(wanted_name)
        token = held.token()
        until("the client waits", lambda: self.store.has_waiters(wanted_name))

        set_unready(user, leader, fault)
        for call in [client.start("increment", key=counter, by=1), client.start("get", key=key), client.start("scan", prefix=key)]:
            call.result(PROMPT_SECONDS)
        self.assertEqual(self.store.get(counter), "1")
        self.store.release(wanted_name, other_token)
        self.assertEqual([wanted.token(PROMPT_SECONDS)], self.store.tokens(wanted_name))

        avoided: list[bool] = []

        def writes_and_holds_lock() -> object:
            value = uuid.uuid4().hex
            client.call("put", key=key, value=value)
            avoided.append(not leader.proxy.has_sent(value))
            return held.call("held")

        throughout("the client holds the lock", writes_and_holds_lock, LEASE_SECONDS + 1)
        self.assertEqual(self.store.tokens(held_name), [token])
        # On a busy machine, a probe can time out.
        self.assertLessEqual(avoided.count(False), 2, "later calls must avoid the member")
        set_unready(user, leader, None)
        user.until_routed(client)

    @scenario
    def test_calls_leave_a_member_that_hangs(self, user: User) -> None:
        self.check_calls_leave(user, "hangs")

    @scenario
    def test_calls_leave_a_member_that_rejects_them(self, user: User) -> None:
        self.check_calls_leave(user, "rejects")

    def test_the_sidecar_keeps_a_lock_and_serves_while_the_leader_hangs(self) -> None:
        sidecar, name = self.start_sidecar(), self.store.name_in(0, "sidecar.")
        granted = until("the lock is granted", lambda: send(sidecar, "POST", f"/v1/locks/{name}", {"ttl_ms": LEASE_SECONDS * 1000}))
        self.store.leaders()[0].proxy.faults.unready = "hangs"
        written = in_background(lambda: send(sidecar, "PUT", f"/v1/kv/{name}?timeout=60s", 1)).result(PROMPT_SECONDS)
        self.assertEqual(written and written.status, 201)
        throughout("the sidecar holds the lock", lambda: self.store.tokens(name) == [granted.json()["token"]], LEASE_SECONDS + 1)

    @scenario
    def test_a_watch_continues_at_the_only_ready_member(self, user: User) -> None:
        others = self.store.proxies[1:]
        user.together_for(others, Proxy.refuse)
        watch, key = user.connect().watch(user.prefix), user.prefix
        user.together_for(others, Proxy.forward)
        for member in self.store.members[:2]:
            set_unready(user, member, "hangs")
        self.store.write({key: "x"})
        watch.expect_put(key, "x", PATIENCE_SECONDS / 2)

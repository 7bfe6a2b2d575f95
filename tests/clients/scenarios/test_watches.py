"""A watch has no gaps and no repeats, or sends a reset."""

from handles import Handle
from local_store import Member, Store
from scenario import Scenarios, User, scenario
from waiting import PROMPT_SECONDS, in_background, until

LARGE_KEYS = 300
LARGE_VALUE = "x" * 2048
# About a quarter of a reset with the large keys.
CUT_BYTES = 160_000


def follow_until(states: Handle, expected: dict[str, str], *earlier: dict[str, str]) -> None:
    """Reads states up to the expected one. Only the `earlier` ones may come before it."""

    def has_arrived() -> bool:
        state = states.call("next")
        assert state in (expected, *earlier), f"the store has never had the state {state}"
        return bool(state == expected)

    until("`follow` returns the new state", has_arrived)


class Watches(Scenarios):
    @scenario
    def test_a_watch_sends_changes_and_continues_after_an_id(self, user: User) -> None:
        client, key = user.connect(), user.prefix
        watch = client.watch(user.prefix)
        for value in ("first", "second", None):
            self.store.write({key: value})
        first = watch.expect_put(key, "first")
        for reader in (watch, client.watch(user.prefix, after=first["id"])):
            reader.expect_put(key, "second")
            event = reader.next_change()
            self.assertEqual((event["kind"], event["key"]), ("delete", key))

    @scenario
    def test_a_watch_starts_from_the_id_of_a_listing(self, user: User) -> None:
        self.store.write({user.prefix: "listed"})
        after = self.store.listing(user.prefix)["id"]
        self.store.write({user.prefix: "later"})
        user.connect().watch(user.prefix, after=after).expect_put(user.prefix, "later")

    @scenario
    def test_the_wait_for_an_event_can_be_cancelled(self, user: User) -> None:
        client = user.connect()

        def is_cancelled() -> bool:
            watch = client.watch(user.prefix, current=True)
            watch.read_until({}, resets=["requested"])
            call = watch.start("next")
            client.call("get", key=user.prefix)
            user.driver.cancel(call)
            if "ok" in call.reply(PROMPT_SECONDS):
                self.assertEqual(call.result()["kind"], "progress")
                return False
            call.fails_with("cancelled")
            return True

        until("a wait is cancelled", is_cancelled)

    @scenario
    def test_the_wait_for_a_state_of_follow_can_be_cancelled(self, user: User) -> None:
        client = user.connect()
        states = client.follow(user.prefix)
        self.assertEqual(states.call("next"), {})
        call = states.start("next")
        client.call("get", key=user.prefix)
        user.driver.cancel(call)
        call.fails_with("cancelled", seconds=PROMPT_SECONDS)

    @scenario
    def test_a_watch_has_no_gap_after_it_has_reconnected_during_an_outage(self, user: User) -> None:
        member, *others = self.store.members
        user.together(self.store.disconnect)
        tunnel, key = user.tunnel(member), user.prefix
        watch = user.connect(tunnel.address).watch(user.prefix)
        self.store.write({key: "before"})
        watch.expect_put(key, "before")
        user.together_for(others, Member.freeze)
        tunnel.forward()
        reader = in_background(lambda: watch.expect_put(key, "between", seconds=90))
        until("the member has rejected the watch", lambda: tunnel.count_in_responses("annulus.dev/problems/") or reader.done())
        tunnel.refuse()
        user.together(self.store.run_members)
        self.store.write({key: "between"})
        tunnel.forward()
        self.store.write({key: "after"})
        reader.result()
        watch.expect_put(key, "after")

    @scenario
    def test_follow_uses_a_watch_and_never_shows_half_a_transaction(self, user: User) -> None:
        keys = [user.name_in(partition) for partition in range(self.store.partitions)]
        history = [dict.fromkeys(keys, str(number)) for number in range(10)]
        self.store.write(history[0])
        user.together(self.store.disconnect)
        tunnel = user.tunnel(self.store.members[0])
        states = user.connect(tunnel.address).follow(user.prefix)
        self.assertEqual(states.call("next"), history[0])
        writer = in_background(lambda: list(map(self.store.write, history[1:])))
        follow_until(states, history[-1], *history)
        writer.result()
        self.store.write(dict.fromkeys(keys))
        follow_until(states, {}, history[-1])
        self.assertTrue(tunnel.count_in_responses("event: "), "the client has not opened a watch")


class Resets(Scenarios):
    @classmethod
    def new_store(cls) -> Store:
        return Store(members=1)

    @scenario
    def test_a_watch_starts_with_the_current_state(self, user: User) -> None:
        values = {f"{user.prefix}{number}": "x" for number in range(20)}
        self.store.write(values)
        watch = user.connect().watch(user.prefix, current=True)
        watch.read_until(values, resets=["requested"])
        self.store.write({user.prefix: "later"})
        watch.expect_put(user.prefix, "later")

    @scenario
    def test_a_new_watch_from_the_middle_of_a_reset_gets_the_whole_state(self, user: User) -> None:
        client, values = user.connect(), {f"{user.prefix}{number}": "x" for number in range(20)}
        self.store.write(values)
        watch = client.watch(user.prefix, current=True)
        *_, middle = (watch.next_event() for _ in range(10))
        client.watch(user.prefix, after=middle["id"]).read_until(values, resets=["interrupted"])

    @scenario
    def test_a_reset_replaces_changes_that_are_unavailable(self, user: User) -> None:
        old, new = {user.prefix + "deleted": "x", user.prefix + "kept": "x"}, {user.prefix + "kept": "x", user.prefix + "added": "x"}
        self.store.write(old)
        client = user.connect()
        watch, states = client.watch(user.prefix, current=True), client.follow(user.prefix)
        watch.read_until(old, resets=["requested"])
        follow_until(states, old)
        user.together(self.store.disconnect)
        self.store.write({**dict.fromkeys(old), **new})
        user.together(self.store.restart)
        user.together(self.store.reconnect)
        watch.read_until(new, resets=["requested", "changes-unavailable"])
        follow_until(states, new, old)

    @scenario
    def test_a_watch_follows_a_store_that_was_replaced(self, user: User) -> None:
        old, new = {user.prefix + "old": "x"}, {user.prefix + "new": "x"}
        self.store.write(old)
        watch, states = user.connect().watch(user.prefix, current=True), user.connect().follow(user.prefix)
        watch.read_until(old, resets=["requested"])
        follow_until(states, old)
        user.together(self.store.erase)
        user.together(self.store.reconnect)
        user.together(self.store.bootstrap)
        self.store.write(new)
        watch.read_until(new, resets=["requested", "other-store"])
        follow_until(states, new, old, {})

    def write_large_keys(self, user: User) -> dict[str, str]:
        values = {f"{user.prefix}{number}": LARGE_VALUE for number in range(LARGE_KEYS)}
        self.store.write(values)
        return values

    @scenario
    def test_a_reset_ends_although_each_connection_is_cut(self, user: User) -> None:
        values, faults = self.write_large_keys(user), self.store.proxies[0].faults
        faults.response_bytes, faults.closes_at_limit = CUT_BYTES, True
        user.connect().watch(user.prefix, current=True).read_until(values, resets=["requested"])

    @scenario
    def test_a_reset_that_is_cut_gets_the_changes_of_the_meantime(self, user: User) -> None:
        values = self.write_large_keys(user)
        self.store.proxies[0].faults.response_bytes = CUT_BYTES
        watch = user.connect().watch(user.prefix, current=True)
        while len(watch.copy) < 10:
            watch.next_change()
        user.together(self.store.disconnect)
        received, missing = list(watch.copy), [key for key in values if key not in watch.copy]
        self.store.write({**dict.fromkeys(received[:5] + missing[:20]), **dict.fromkeys(received[5:] + missing[-20:], "changed")})
        self.store.write({f"{user.prefix}added{number}": "x" for number in range(20)})
        user.together(self.store.reconnect)
        watch.read_until(self.store.values(user.prefix), resets=["requested"])

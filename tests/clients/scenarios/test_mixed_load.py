"""Programs continue with exact results while members are killed and frozen."""

import functools
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future

from drivers import WITHOUT_RUST
from handles import Client, Lock, Watch
from local_store import Member
from scenario import Scenarios, User, scenario
from waiting import in_background, until

# More than one page of a listing.
LISTED = {f"listed/{number}": str(number) for number in range(1100)}
# Short enough that a lease can end while its partition has no leader.
LEASE_SECONDS = 2
# The pause of each loop between two rounds. It leaves CPU time for the members.
PAUSE_SECONDS = 0.2


class Load:
    """Loops with a client each. Only the lock and its fence keep the number in `ledger` exact."""

    def __init__(self, user: User) -> None:
        self.counter, self.ledger, self.pair = user.prefix + "counter", user.prefix + "ledger", [user.name_in(0), user.name_in(1)]
        self.sums: list[int] = []
        self.entries: list[int] = []
        self.transactions = 0
        self.stop = threading.Event()
        self._user, self._locks = user, dict[int, Lock]()
        steps = [self.increment, self.increment, self.transact, self.write_ledger, self.write_ledger, self.scan]
        self._rounds = [0] * len(steps)
        self.loops = [self._start(number, step) for number, step in enumerate(steps)]

    def _start(self, number: int, step: Callable[[Client], None]) -> Future[None]:
        def repeat() -> None:
            client = self._user.connect()
            while not self.stop.wait(PAUSE_SECONDS):
                step(client)
                self._rounds[number] += 1

        return in_background(repeat)

    def until_progress(self) -> None:
        """Waits until each loop has started and ended a round."""
        before = list(self._rounds)

        def has_progressed() -> bool:
            for loop in filter(Future.done, self.loops):
                loop.result()
            return all(rounds >= earlier + 2 for rounds, earlier in zip(self._rounds, before, strict=True))

        until("each loop has continued", has_progressed)

    def increment(self, client: Client) -> None:
        self.sums.append(client.call("increment", key=self.counter, by=1))

    def transact(self, client: Client) -> None:
        """Changes two partitions. A condition fails if the transaction is applied twice, or if the previous one was not applied."""
        old = {"value": str(self.transactions)} if self.transactions else {"exists": False}
        puts = [{"key": key, "value": str(self.transactions + 1)} for key in self.pair]
        outcome = client.call("txn", **{"if": [{"key": key, **old} for key in self.pair], "then": puts})
        assert outcome["committed"], f"transaction {self.transactions + 1} has failed: {outcome}"
        self.transactions += 1

    def write_ledger(self, client: Client) -> None:
        lock = client.lock(self.ledger, ttl_ms=LEASE_SECONDS * 1000)
        assert self._locks.setdefault(lock.token(), lock) is lock, "two clients have the same token"
        earlier = max((token for token in list(self._locks) if token < lock.token()), default=None)
        assert earlier is None or not self._locks[earlier].call("held"), "the lock is held twice"
        number = int((client.call("get", key=self.ledger) or {"value": 0})["value"]) + 1
        written, released = lock.start("put", key=self.ledger, value=str(number)).reply(), lock.start("release").reply()
        assert {written.get("error"), released.get("error")} <= {None, "lock-lost", "outcome-unknown"}, (written, released)
        if "ok" in written:
            self.entries.append(number)

    def scan(self, client: Client) -> None:
        """Lists keys that stay, between keys that come and go."""
        extra = f"listed/{len(self.sums) * 37 % len(LISTED)}+{self._user.prefix}"
        client.call("put", key=extra, value="x")
        found = client.call("scan", prefix="listed/")
        assert extra in found and {key: value for key, value in found.items() if "+" not in key} == LISTED, "the listing is wrong"
        client.call("delete", key=extra)


def read_values(watch: Watch) -> list[int]:
    """Returns the values of a key until it is deleted."""
    values = []
    while (event := watch.next_change())["kind"] == "put":
        values.append(int(event["value"]))
    assert event["kind"] == "delete", event
    return values


class MixedLoad(Scenarios):
    clients = WITHOUT_RUST

    @scenario
    def test_results_are_exact_while_members_fail(self, user: User) -> None:
        first, second, third = self.store.members
        user.together(lambda: self.store.write(LISTED))
        watches = [user.connect(endpoint).watch(user.prefix + "counter") for endpoint in self.store.endpoints]
        load = Load(user)
        try:
            load.until_progress()
            user.together(first.kill)
            # Until now, the program has read no event.
            readers = [in_background(functools.partial(read_values, watch)) for watch in watches]
            self.continue_without(user, load, first)
            user.together(second.freeze)
            self.continue_without(user, load, second)
            user.together(third.kill)
            self.continue_without(user, load, third)
            user.together_for([first, third], Member.freeze)
            time.sleep(LEASE_SECONDS + 1)
            user.together(self.store.run_members)
            load.until_progress()
        finally:
            load.stop.set()
        for loop in load.loops:
            loop.result()

        counted = list(range(1, len(load.sums) + 1))
        self.assertEqual((sorted(load.sums), self.store.get(load.counter)), (counted, str(len(counted))))
        self.assertEqual([self.store.get(key) for key in load.pair], [str(load.transactions)] * 2)
        self.assertEqual(len(set(load.entries)), len(load.entries), "two holders of the lock have written the same number")
        self.assertLessEqual(max(load.entries), int(self.store.get(load.ledger) or 0))
        self.store.write({load.counter: None})
        for reader in readers:
            self.assertEqual(reader.result(), counted)

    def continue_without(self, user: User, load: Load, member: Member) -> None:
        """Waits until the load has continued despite a failed member, and ends the fault."""
        load.until_progress()
        user.together(self.store.run_members)
        user.together(member.proxy.forward)

"""Programs that continue, with exact results, while members of their store are killed and frozen."""

import contextlib
import itertools
import math
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor

from annulus import Client, Lock, LockLost, Outcome, OutcomeUnknown, Transaction

from .processes import TEST_TIMEOUT, Store, fill, needs_binary

DISTURBANCE = 15.0
"""Time in seconds for which members are killed and frozen."""
KEYS = [f"listing/{number:04}" for number in range(1200)]


def settle(transaction: Transaction) -> Outcome:
    """Runs a transaction until its outcome is known."""
    while True:
        with contextlib.suppress(OutcomeUnknown):
            return transaction.run()


class Turns:
    """Takes turns under a lock, and counts them without an atomic increment. Only the lock and its fence keep the count exact."""

    def __init__(self) -> None:
        self.done: set[int] = set()
        """Tokens of the turns that were counted."""
        self.rejected: set[int] = set()
        """Tokens of the turns that were not counted, because the lock was lost."""
        self._newest: Lock | None = None
        self._change = threading.Lock()

    def take(self, client: Client) -> None:
        """Waits for the lock and takes a turn."""
        with contextlib.suppress(LockLost), client.lock("turn", ttl=2, wait=math.inf) as lock:
            with self._change:
                before, self._newest = self._newest, lock
                if before is not None and before.held:
                    raise AssertionError("the lock is held twice")
            with contextlib.suppress(OutcomeUnknown):
                (self.done if self._count(client, lock) else self.rejected).add(lock.token)
            with self._change:
                newest = self._newest
                if newest is not lock and lock.held:
                    raise AssertionError("the lock was given to another client")

    def _count(self, client: Client, lock: Lock) -> bool:
        item = client.get("turns")
        number = str(int(item.text) + 1 if item else 1)
        transaction = lock.transaction().if_lock(lock).put("turns", number).put(f"turns/{lock.token:012}", number)
        try:
            return transaction.run().committed
        except LockLost:
            return False


@needs_binary
class Failures(unittest.TestCase):
    def test_results_are_exact_while_members_fail(self) -> None:
        singles: list[int] = []
        pairs: list[int | None] = []
        turns = Turns()
        listings = itertools.count()

        def increment(client: Client) -> None:
            singles.append(client.increment("single"))

        def increment_both(client: Client) -> None:
            outcome = settle(client.transaction().increment("left").increment("right"))
            self.assertTrue(outcome.committed)
            try:
                left, right = outcome.results
            except OutcomeUnknown:
                # The member that did the transaction was killed before it responded, and the sums are lost with it.
                pairs.append(None)
            else:
                self.assertEqual(left, right)
                pairs.append(left)

        def list_keys(client: Client) -> None:
            found = list(client.keys("listing/"))
            self.assertEqual([key for key in found if "+" not in key], KEYS)
            self.assertEqual(found, sorted(set(found)))
            next(listings)

        def change_listing(client: Client) -> None:
            for key in ("listing/0000+", "listing/0500+", "listing/0999+"):
                client.put(key, "1")
            client.delete_prefix("listing/0500+")

        with Store() as store:
            with Client(*store.endpoints, timeout=TEST_TIMEOUT) as client:
                fill(client, KEYS)
            self._repeat(store, [increment, increment, increment_both, increment_both, *[turns.take] * 3, list_keys, change_listing])
            with Client(*store.endpoints, timeout=TEST_TIMEOUT) as client:
                totals = [client.increment(key, 0) for key in ("single", "left", "right")]
                counted = {int(item.key.removeprefix("turns/")): int(item.text) for item in client.scan("turns/")}
        self.assertEqual(totals, [len(singles), len(pairs), len(pairs)])
        self.assertEqual(sorted(singles), list(range(1, len(singles) + 1)))
        sums = [each for each in pairs if each is not None]
        self.assertEqual(len(set(sums)), len(sums))
        self.assertEqual(list(counted.values()), list(range(1, len(counted) + 1)))
        self.assertLessEqual(turns.done, counted.keys())
        self.assertFalse(turns.rejected & counted.keys())
        self.assertTrue(singles and sums and turns.done and next(listings))

    def _repeat(self, store: Store, work: list[Callable[[Client], None]]) -> None:
        """Repeats each piece of work with a client of its own while members are killed and frozen."""
        stop = threading.Event()

        def repeat(one: Callable[[Client], None]) -> None:
            with Client(*store.endpoints, timeout=TEST_TIMEOUT) as client:
                while not stop.is_set():
                    one(client)

        with ThreadPoolExecutor(len(work)) as threads:
            running: list[Future[None]] = [threads.submit(repeat, one) for one in work]
            try:
                store.disturb(DISTURBANCE)
            finally:
                stop.set()
            for each in running:
                each.result()

"""The types of events, with a real store."""

import contextlib
import itertools
import threading
import unittest

from annulus import Client, DeleteEvent, Event, InvalidRequest, LockEvent, LockHolder, ProgressEvent, PutEvent, ResetEvent, Watch

from .processes import TEST_TIMEOUT, Store, fill, needs_binary
from .test_watches import take


def changes(watch: Watch, count: int) -> list[Event]:
    """Returns the next events except progress, or fewer if they don't arrive in time."""
    limit = threading.Timer(TEST_TIMEOUT, watch.close)
    limit.start()
    try:
        return list(itertools.islice((event for event in watch if not isinstance(event, ProgressEvent)), count))
    finally:
        limit.cancel()


def puts(events: list[Event]) -> list[PutEvent]:
    found = [event for event in events if isinstance(event, PutEvent)]
    assert len(found) == len(events), [event for event in events if not isinstance(event, PutEvent)]
    return found


@needs_binary
class Events(unittest.TestCase):
    client: Client

    @classmethod
    def setUpClass(cls) -> None:
        resources = contextlib.ExitStack()
        cls.addClassCleanup(resources.close)
        cls.client = resources.enter_context(Client(*resources.enter_context(Store()).endpoints, timeout=TEST_TIMEOUT))

    def test_writes_deletes_and_expiries_arrive_in_order(self) -> None:
        key = "one/\udcff &+"
        with self.client.watch(key=key, values=True) as watch:
            self.client.put(key + "other", "1")
            version = self.client.put(key, b"\xfe")
            self.client.delete(key)
            self.client.put(key, "", ttl=1)
            written, deleted, expiring, expired = changes(watch, 4)
        self.assertEqual(written, PutEvent(written.id, key, b"\xfe", version))
        assert isinstance(deleted, DeleteEvent) and isinstance(expiring, PutEvent) and isinstance(expired, DeleteEvent)
        self.assertEqual((deleted.key, deleted.expired, expiring.value, expired.expired), (key, False, b"", True))
        self.assertTrue(version < deleted.version < expiring.version < expired.version)
        self.assertIsNotNone(expiring.ttl)

    def test_a_lock_event_has_the_holders(self) -> None:
        with self.client.watch(lock="locks/a") as one, self.client.watch(lock_prefix="locks/") as prefix:
            with self.client.lock("locks/a", shared=True, owner="o", description="d") as lock:
                holder = LockHolder("o", "d", lock.token, "shared")
            for watch in (one, prefix):
                held, free = changes(watch, 2)
                self.assertEqual([held, free], [LockEvent(held.id, "locks/a", (holder,)), LockEvent(free.id, "locks/a", ())])

    def test_the_current_state_is_between_a_reset_and_progress(self) -> None:
        keys = [f"current/{number:02}" for number in range(50)]
        fill(self.client, keys)
        with self.client.watch("current/", current=True) as watch:
            reset, *state, progress = take(watch, len(keys) + 2)
        self.assertEqual([reset, progress], [ResetEvent(reset.id, "requested"), ProgressEvent(progress.id)])
        self.assertEqual(sorted((event.key, event.value) for event in puts(state)), [(key, None) for key in keys])

    def test_a_watch_continues_after_a_listing_and_after_an_event(self) -> None:
        fill(self.client, [f"listed/{number:04}" for number in range(1100)])
        listing = self.client.listing("listed/")
        self.assertEqual(len(listing.items), 1100)
        after = listing.id
        for version in [self.client.put("listed/new", "1") for _ in range(3)]:
            with self.client.watch("listed/", after=after) as watch:
                (event,) = puts(changes(watch, 1))
            self.assertEqual((event.key, event.version), ("listed/new", version))
            after = event.id

    def test_the_largest_value_arrives(self) -> None:
        value = b"\x01" * 1024 * 1024
        with self.client.watch(key="large", values=True) as watch:
            self.client.put("large", value)
            self.assertTrue(puts(changes(watch, 1))[0].value == value)

    def test_an_invalid_watch_is_rejected(self) -> None:
        self.assertRaises(InvalidRequest, self.client.watch, after="invalid")
        self.assertRaises(InvalidRequest, self.client.watch, key=[str(number) for number in range(65)])

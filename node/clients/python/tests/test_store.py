"""Each operation, with a real store."""

import contextlib
import unittest
from collections.abc import Callable

from annulus import Client, ConditionFailed, InvalidRequest, LockHeld, LockLost

from .both import User, both
from .processes import TEST_TIMEOUT, Store, fill, needs_binary


@needs_binary
class Operations(unittest.TestCase):
    endpoints: list[str]
    client: Client

    @classmethod
    def setUpClass(cls) -> None:
        resources = contextlib.ExitStack()
        cls.addClassCleanup(resources.close)
        cls.endpoints = resources.enter_context(Store()).endpoints
        cls.client = resources.enter_context(Client(*cls.endpoints, timeout=TEST_TIMEOUT))

    def test_any_bytes_can_be_written_and_read(self) -> None:
        key = b"any/\xff\x00 ?%+../\xc3\xa4"
        version = self.client.put(key, b"\xfe", ttl=600)
        item = self.client.get(key)
        assert item is not None and item.ttl is not None
        self.assertEqual((item.value, item.version), (b"\xfe", version))
        self.assertTrue(590 < item.ttl <= 600)
        (listed,) = self.client.scan("any/")
        self.assertEqual((listed.key, listed.value, listed.version), (item.key, b"\xfe", version))
        (read,) = self.client.transaction().get(item.key).run().results
        self.assertEqual((read.key, read.value, read.version), (item.key, b"\xfe", version))
        self.assertTrue(self.client.delete(item.key))
        self.assertIsNone(self.client.get(key))
        self.assertFalse(self.client.delete(key))

    def test_a_condition_protects_a_key(self) -> None:
        client = self.client
        version = client.put("condition", "1", if_version=0)
        writes: list[Callable[[], object]] = [
            lambda: client.put("condition", "2", if_absent=True),
            lambda: client.put("condition", "2", if_version=0),
            lambda: client.put("condition", "2", if_version=version + 1),
            lambda: client.delete("condition", if_version=version + 1),
        ]
        for write in writes:
            with self.assertRaises(ConditionFailed) as caught:
                write()
            self.assertEqual(caught.exception.version, version)
        self.assertGreater(client.put("condition", "2", if_version=version), version)

    def test_the_remaining_time_can_be_changed(self) -> None:
        client = self.client
        self.assertFalse(client.touch("time", ttl=60))
        version = client.put("time", "1")
        for ttl in (60.0, None):
            self.assertTrue(client.touch("time", ttl=ttl))
            item = client.get("time")
            assert item is not None
            self.assertEqual((item.version, item.ttl is None), (version, ttl is None))
        client.touch("time", ttl=60)
        client.put("time", "2", ttl="keep")
        self.assertIsNotNone([item.ttl for item in client.scan("time")][0])

    def test_a_listing_can_start_at_a_key_and_be_deleted(self) -> None:
        client, keys = self.client, [f"listing/{number:04}" for number in range(1100)]
        fill(client, keys)
        self.assertEqual(list(client.keys("listing/")), keys)
        self.assertEqual(list(client.keys("listing/", start="listing/0042")), keys[42:])
        self.assertEqual(list(client.keys("listing/", start="listing/0042+")), keys[43:])
        self.assertEqual(client.delete_prefix("listing/"), 1100)
        self.assertEqual(list(client.scan("listing/")), [])

    def test_a_number_is_incremented(self) -> None:
        client = self.client
        self.assertEqual([client.increment("number"), client.increment("number", -(2**62))], [1, 1 - 2**62])
        self.assertRaises(InvalidRequest, client.increment, "number", -(2**62) - 2)
        client.put("number", "one")
        self.assertRaises(InvalidRequest, client.increment, "number")

    def test_a_transaction_is_done_once_and_as_a_whole(self) -> None:
        client = self.client
        create = client.transaction().if_absent("from").if_version("to", 0).put("from", "100").put("to", "0").or_else().get("from")
        first, again = create.run(), create.run()
        self.assertTrue(first.committed)
        self.assertEqual(again.results, first.results)
        transfer = client.transaction().if_value("from", "100").increment("from", -30).increment("to", 30).delete("draft")
        self.assertEqual(transfer.run().results, [70, 30, False])
        late = client.transaction().if_value("from", "100").delete("from").or_else().get("from").get("draft").run()
        self.assertEqual((late.committed, late.results[0].text, late.results[1]), (False, "70", None))

    def test_a_lock_excludes_others_and_fences_writes(self) -> None:
        client = self.client
        with client.lock("a lock/1", owner="one", description="test") as lock:
            with self.assertRaises(LockHeld) as caught:
                client.lock("a lock/1", owner="two").acquire()
            holder = caught.exception.holder
            assert holder is not None
            self.assertEqual((holder.owner, holder.description, holder.token), ("one", "test", lock.token))
            lock.put("fenced/1", "1")
            lock.put("fenced/2", "2")
            self.assertTrue(lock.transaction().if_lock(lock).increment("fenced/1").run().committed)
            self.assertEqual(len(lock.transaction().get("fenced/1").get("fenced/2").run().results), 2)
            self.assertEqual(lock.delete_prefix("fenced/"), 2)
            token, fence = lock.token, lock.fence
        with client.lock("a lock/1") as lock:
            self.assertGreater(lock.token, token)
        with Client(*self.endpoints, fence=fence) as late:
            self.assertRaises(LockLost, late.put, "fenced/1", "late")

    @both
    async def test_a_moment_keeps_the_state_until_its_end(self, user: User) -> None:
        client = user.connect(self.endpoints[0], timeout=TEST_TIMEOUT)
        await user.call(client.put, "moment/a", "before")
        moment = await user.call(client.moment, keep=600)
        await user.call(client.transaction().put("moment/a", "after").put("moment/b", "after").run)
        self.assertEqual([item.text for item in await user.all(moment.scan("moment/"))], ["before"])
        self.assertEqual(await user.all(moment.keys("moment/", start="moment/b")), [])
        self.assertEqual((await user.call(client.open_moment(moment.id).get, "moment/a")).text, "before")
        self.assertIsNone(await user.call(moment.get, "moment/b"))
        await user.call(moment.end)
        with self.assertRaises(InvalidRequest) as caught:
            await user.call(moment.get, "moment/a")
        self.assertEqual(caught.exception.problem, "moment-ended")
        self.assertEqual(await user.call(client.delete_prefix, "moment/"), 2)

    @both
    async def test_the_largest_value_is_written_and_a_larger_one_is_rejected(self, user: User) -> None:
        client, value = user.connect(*self.endpoints, timeout=TEST_TIMEOUT), bytes(range(256)) * 4096
        await user.call(client.put, "large", value)
        self.assertTrue((await user.call(client.get, "large")).value == value)
        for factor in (2, 30):
            with self.assertRaises(InvalidRequest):
                await user.call(client.put, "large", value * factor)

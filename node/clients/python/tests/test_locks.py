"""Locks, against a server that gives prepared responses."""

import contextlib
import os
import signal
import threading
import time
import unittest

from annulus import Client, Holder, LockHeld, LockLost

from .fake import HANG, LOST, TEST_TIMEOUT, Fake, Reply, granted, ok, problem

NOT_HELD = problem(409, "lock-not-held")


class Acquiring(unittest.TestCase):
    def test_a_lock_is_held_in_the_block_and_released_after_it(self) -> None:
        with Fake(granted(), ok(3), ok()) as fake, Client(fake.endpoint) as store:
            with store.lock("jobs/a b", owner="pod-1", description="nightly") as lock:
                self.assertTrue(lock.held)
                self.assertEqual((lock.token, lock.fence, lock.lost.is_set()), (7, "jobs%2Fa%20b=7", False))
                self.assertEqual(lock.put("report", "line 1"), 3)
            self.assertFalse(lock.held)
            acquire, put, release = fake.next(), fake.next(), fake.next()
            self.assertEqual((acquire.method, acquire.path), ("POST", "/v1/locks/jobs%2Fa%20b"))
            self.assertEqual(
                acquire.json, {"owner": "pod-1", "description": "nightly", "mode": "exclusive", "ttl_ms": 10_000, "wait_ms": 0}
            )
            self.assertEqual(put.headers["annulus-fence"], "jobs%2Fa%20b=7")
            self.assertEqual((release.method, release.query["token"]), ("DELETE", "7"))

    def test_the_holder_is_reported(self) -> None:
        holder = {"owner": "pod-2", "token": 6, "description": "nightly"}
        with Fake(problem(423, "lock-held", holder=holder, waiting=0), problem(423, "lock-held")) as fake, Client(fake.endpoint) as store:
            for expected in (Holder("pod-2", "nightly", 6), None):
                with self.assertRaises(LockHeld) as caught:
                    store.lock("job").acquire()
                self.assertEqual(caught.exception.holder, expected)

    @unittest.skipUnless(hasattr(signal, "pthread_kill"), "this platform cannot send a signal to a thread")
    def test_an_interrupted_wait_leaves_the_queue(self) -> None:
        # Programs that a script starts in the background ignore the signal.
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, signal.default_int_handler))
        with Fake(HANG, granted(), ok()) as fake, Client(fake.endpoint) as store:
            waiting = []

            def interrupt() -> None:
                waiting.append(fake.next())
                signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)

            threading.Thread(target=interrupt).start()
            self.assertRaises(KeyboardInterrupt, store.lock("job", wait=60).acquire)
            again, release = fake.next(), fake.next()
            self.assertEqual(again.headers["idempotency-key"], waiting[0].headers["idempotency-key"])
            self.assertEqual((again.json["wait_ms"], release.method, release.query["token"]), (0, "DELETE", "7"))


class Losing(unittest.TestCase):
    def test_a_lock_is_lost_when_the_store_reports_it(self) -> None:
        reported: list[Exception] = []
        called = threading.Event()

        def on_lost(error: Exception) -> None:
            reported.append(error)
            called.set()

        with Fake(granted(), NOT_HELD) as fake, Client(fake.endpoint) as store:
            lock = store.lock("job", ttl=0.6, on_lost=on_lost).acquire()
            self.assertTrue(lock.lost.wait(TEST_TIMEOUT))
            self.assertTrue(called.wait(TEST_TIMEOUT))
            self.assertIsInstance(reported[0], LockLost)
            before = fake.count()
            for write in (lambda: lock.put("a", "1"), lambda: lock.increment("a"), lambda: lock.delete_prefix("a")):
                self.assertRaises(LockLost, write)
            self.assertRaises(LockLost, lock.release)
            self.assertEqual(fake.count(), before)

    def test_a_lock_is_lost_when_its_lease_ends_without_a_response(self) -> None:
        with Fake(granted(valid_ms=700), HANG) as fake, Client(fake.endpoint) as store:
            began = time.monotonic()
            lock = store.lock("job", ttl=0.6).acquire()
            self.assertTrue(lock.lost.wait(TEST_TIMEOUT))
            self.assertGreaterEqual(time.monotonic() - began, 0.69)
            self.assertFalse(lock.held)

    def test_a_stale_token_ends_the_lock(self) -> None:
        with Fake(granted(), problem(409, "stale-token")) as fake, Client(fake.endpoint) as store:
            with self.assertRaises(LockLost), store.lock("job") as lock:
                lock.put("a", "1")
            self.assertTrue(fake.count() == 2, "a lost lock is not released")

    def test_the_end_of_a_block_reports_a_loss_unless_the_block_failed(self) -> None:
        for error in (None, ZeroDivisionError):
            fake, expected = Fake(granted(), NOT_HELD), self.assertRaises(error or LockLost)
            with fake, Client(fake.endpoint) as store, expected, store.lock("job", ttl=0.6) as lock:
                lock.lost.wait(TEST_TIMEOUT)
                if error:
                    raise error

    def test_a_release_without_a_response_is_no_error(self) -> None:
        with Fake(granted(), LOST) as fake, Client(fake.endpoint, timeout=0.3) as store, store.lock("job"):
            pass
        with Fake(granted(), LOST, NOT_HELD) as fake, Client(fake.endpoint) as store, store.lock("job"):
            pass

    def test_a_transaction_that_only_reads_has_no_fence(self) -> None:
        read = Reply(200, {"id": "~1", "committed": True, "results": [{"key": "a", "version": None, "value": None}]})
        with Fake(granted(), read, ok()) as fake, Client(fake.endpoint) as store, store.lock("job") as lock:
            self.assertEqual(lock.transaction().get("a").run().results, [None])
            fake.next()
            self.assertNotIn("annulus-fence", fake.next().headers)

    def test_a_lock_can_be_acquired_again(self) -> None:
        with Fake(granted()) as fake, Client(fake.endpoint) as store:
            lock = store.lock("job")
            for _ in range(2):
                with lock:
                    self.assertRaises(RuntimeError, lock.acquire)
            names = [fake.next().headers.get("idempotency-key") for _ in range(4)]
            self.assertNotEqual(names[0], names[2])
            self.assertRaises(RuntimeError, lock.put, "a", "1")

    @unittest.skipUnless(hasattr(os, "fork"), "this platform has no fork")
    def test_a_lock_stays_with_the_parent_process(self) -> None:
        with Fake(granted()) as fake, Client(fake.endpoint) as store:
            lock = store.lock("job").acquire()
            child = os.fork()
            if child == 0:
                code = 1
                with contextlib.suppress(LockLost):
                    if not lock.held and lock.lost.is_set():
                        code = 2
                        lock.put("a", "1")
                if code == 2:
                    lock.release()
                    code = 0
                os._exit(code)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            self.assertTrue(lock.held)
            self.assertEqual(fake.count(), 1)
            lock.release()

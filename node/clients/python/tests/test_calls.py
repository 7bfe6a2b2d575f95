"""Retries, errors and connections, against a server that gives prepared responses."""

import contextlib
import os
import socket
import threading
import time
import unittest

from annulus import (
    AnnulusError,
    Client,
    ConditionFailed,
    FailedCondition,
    InvalidRequest,
    Item,
    LockLost,
    Outcome,
    OutcomeUnknown,
)
from annulus._sync.runtime import SocketConnection

from .fake import LOST, Fake, Reply, ok, problem

NO_LEADER = problem(503, "no-leader")


class Retries(unittest.TestCase):
    def test_the_store_is_asked_to_give_up_before_the_client(self) -> None:
        with Fake(ok()) as fake, Client(fake.endpoint, timeout=8) as store:
            store.put("a", "1", ttl=1.5)
            self.assertEqual(fake.next().query, {"ttl": "1500ms", "timeout": "1600ms"})


class Errors(unittest.TestCase):
    def test_a_stale_token_settles_a_retried_write(self) -> None:
        with Fake(LOST, problem(409, "stale-token")) as fake, Client(fake.endpoint) as store, self.assertRaises(LockLost):
            store.put("a", "1")

    def test_a_failed_condition_reports_the_version(self) -> None:
        failed = problem(412, "condition-failed", {"ETag": '"9"'})
        with Fake(failed, problem(412, "condition-failed")) as fake, Client(fake.endpoint) as store:
            for version in (9, None):
                with self.assertRaises(ConditionFailed) as caught:
                    store.put("a", "1", if_version=8)
                self.assertEqual(caught.exception.version, version)
            self.assertEqual(fake.next().headers["if-match"], '"8"')

    def test_invalid_arguments_are_rejected_without_a_request(self) -> None:
        with Fake(ok()) as fake, Client(fake.endpoint) as store:
            for call in (
                lambda: store.put("", "1"),
                lambda: store.put("a", "1", ttl=float("nan")),
                lambda: store.put("a", "1", timeout=0),
                lambda: store.delete_prefix(""),
                lambda: Client("127.0.0.1"),
                lambda: Client("ftp://127.0.0.1:7070"),
                lambda: Client("127.0.0.1:7070/path"),
                lambda: Client("127.0.0.1:99999"),
            ):
                self.assertRaises(InvalidRequest, call)
            self.assertRaises(TypeError, store.put, "a", 1)
            self.assertEqual(fake.count(), 0)


class Connections(unittest.TestCase):
    def test_a_connection_is_reused(self) -> None:
        with Fake(ok(), problem(404, "key-not-found")) as fake, Client(fake.endpoint) as store:
            store.put("a", "1")
            self.assertIsNone(store.get("a"))
            self.assertFalse(store.delete("a"))
            self.assertEqual(len({fake.next().connection for _ in range(3)}), 1)

    def test_a_connection_that_the_server_has_closed_is_replaced(self) -> None:
        with Fake(ok()) as fake, Client(fake.endpoint) as store:
            store.put("a", "1")
            idle = store._calls.transport._idle
            for connections in idle.values():
                for connection in connections:
                    assert isinstance(connection, SocketConnection)
                    connection.sock.shutdown(socket.SHUT_RD)
            store.put("a", "1")
            first, second = fake.next(), fake.next()
            self.assertNotEqual(first.connection, second.connection)
            self.assertNotIn("idempotency-age", second.headers)

    def test_threads_share_a_client(self) -> None:
        item = Reply(200, b"x" * 100_000, {"ETag": '"1"'})
        wrong: list[Item | None] = []

        def work() -> None:
            for _ in range(20):
                found = store.get("a")
                if found is None or len(found.value) != 100_000:
                    wrong.append(found)

        with Fake(item) as fake, Client(fake.endpoint) as store:
            threads = [threading.Thread(target=work) for _ in range(8)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            self.assertEqual((wrong, fake.count()), ([], 160))

    @unittest.skipUnless(hasattr(os, "fork"), "this platform has no fork")
    def test_a_forked_process_uses_connections_of_its_own(self) -> None:
        with Fake(ok()) as fake, Client(fake.endpoint) as store:
            store.put("a", "1")
            child = os.fork()
            if child == 0:
                code = 1
                with contextlib.suppress(AnnulusError):
                    store.put("a", "1")
                    code = 0
                os._exit(code)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            store.put("a", "1")
            before, forked, after = (fake.next().connection for _ in range(3))
            self.assertNotEqual(before, forked)
            self.assertEqual(before, after)


class Operations(unittest.TestCase):
    def test_keys_and_values_are_text_or_any_bytes(self) -> None:
        page = {"items": [{"key_base64": "/y8=", "version": 2, "value_base64": "/w==", "ttl_ms": 1500}], "cursor": None}
        with Fake(Reply(200, page), ok()) as fake, Client(fake.endpoint) as store:
            (item,) = store.scan(b"\xff")
            self.assertEqual(item, Item("\udcff/", b"\xff", 2, 1.5))
            store.delete(item.key)
            store.put("ä b/../%", "é")
            self.assertEqual(fake.next().query["values"], "true")
            self.assertEqual(fake.next().path, "/v1/kv/%FF/")
            put = fake.next()
            self.assertEqual((put.path, put.body), ("/v1/kv/%C3%A4%20b/../%25", "é".encode()))

    def test_a_scan_requests_the_next_page(self) -> None:
        pages = [
            {"items": [{"key": "a/1", "version": 1, "value": "x"}], "cursor": "c+/="},
            {"items": [{"key": "a/2", "version": 2, "value": ""}], "cursor": None},
        ]
        with Fake(*(Reply(200, page) for page in pages)) as fake, Client(fake.endpoint) as store:
            self.assertEqual([item.text for item in store.scan("a/", start="a/1")], ["x", ""])
            first, second = fake.next().query, fake.next().query
            self.assertEqual((first["prefix"], first["start"], second["prefix"], second["cursor"]), ("a/", "a/1", "a/", "c+/="))
            self.assertNotIn("start", second)

    def test_a_prefix_is_deleted_in_several_requests(self) -> None:
        replies = [Reply(200, {"deleted": 1000, "more": True}), LOST, Reply(200, {"deleted": 5, "more": False})]
        with Fake(*replies) as fake, Client(fake.endpoint) as store:
            self.assertEqual(store.delete_prefix("a/"), 1005)
        with Fake(replies[0], NO_LEADER) as fake, Client(fake.endpoint, timeout=0.3) as store:
            self.assertRaisesRegex(OutcomeUnknown, "1000 keys were deleted", store.delete_prefix, "a/")

    def test_touch_repeats_only_what_can_succeed_later(self) -> None:
        def touched(**fields: object) -> Reply:
            return Reply(200, {"keys": [{"key": "a", **fields}]})

        def failed(status: int, name: str) -> Reply:
            return touched(problem=problem(status, name).body)

        replies = [failed(503, "no-leader"), touched(version=1, ttl_ms=30000), failed(404, "key-not-found"), failed(422, "invalid-ttl")]
        with Fake(*replies) as fake, Client(fake.endpoint) as store:
            self.assertTrue(store.touch("a", ttl=30))
            self.assertFalse(store.touch("a", ttl=None))
            self.assertRaises(InvalidRequest, store.touch, "a", ttl=0)
            times = [fake.next().json["keys"][0]["ttl_ms"] for _ in range(4)]
            self.assertEqual(times, [30000, 30000, None, 0])
        with Fake(failed(504, "outcome-unknown"), NO_LEADER) as fake, Client(fake.endpoint, timeout=0.3) as store:
            self.assertRaises(OutcomeUnknown, store.touch, "a", ttl=30)

    def test_a_follower_gets_only_changes(self) -> None:
        def page(tag: str, version: int) -> Reply:
            return Reply(200, {"items": [{"key": "c/a", "version": version, "value": str(version)}], "cursor": None}, {"ETag": tag})

        with Fake(page('"x"', 1), Reply(304), NO_LEADER, page('"y"', 2)) as fake, Client(fake.endpoint) as store:
            follower = store.follow("c/", interval=0.01)
            self.assertEqual([next(follower)["c/a"].text for _ in range(2)], ["1", "2"])
            tags = [fake.next().headers.get("if-none-match") for _ in range(4)]
            self.assertEqual(tags, [None, '"x"', '"x"', '"x"'])
            store.close()
            self.assertEqual(list(follower), [])

    def test_a_transaction_returns_what_each_operation_returns(self) -> None:
        results = [
            {"version": 5},
            {"deleted": False},
            {"version": 6, "value": "42"},
            {"version": 3, "value": "x"},
            {"version": None, "value": None},
        ]
        replies = [
            Reply(200, {"id": "t", "committed": True, "results": results}),
            Reply(200, {"id": "t", "committed": False, "results": [{"version": 1, "value_base64": "/w=="}]}),
            Reply(200, {"id": "t", "committed": True, "results": None}),
        ]
        with Fake(*replies) as fake, Client(fake.endpoint) as store:
            transaction = store.transaction().if_value("a", "1").if_version("b", 0).if_exists(b"\xff")
            transaction.put("a", "2", ttl="keep").delete("b").increment("n", 2).get("g").get("h").or_else().get("a")
            done = transaction.run()
            self.assertEqual((done.committed, done.results), (True, [5, False, 42, Item("g", b"x", 3), None]))
            done = transaction.run()
            self.assertEqual((done.committed, done.results), (False, [Item("a", b"\xff", 1)]))
            done = transaction.run()
            self.assertTrue(done.committed)
            self.assertRaises(OutcomeUnknown, lambda: done.results)
            sent = fake.next().json
            self.assertAlmostEqual(int(sent["id"][4:12], 16), time.time(), delta=600)
            self.assertRegex(sent.pop("id"), "^txn-[0-9a-f]{32}$")
            self.assertEqual(
                sent,
                {
                    "if": [{"key": "a", "value": "1"}, {"key": "b", "exists": False}, {"key_base64": "/w==", "exists": True}],
                    "then": [
                        {"put": {"key": "a", "value": "2", "ttl": "keep"}},
                        {"delete": {"key": "b"}},
                        {"increment": {"key": "n", "by": 2}},
                        {"get": {"key": "g"}},
                        {"get": {"key": "h"}},
                    ],
                    "else": [{"get": {"key": "a"}}],
                },
            )

    def test_an_outcome_names_the_conditions_that_failed(self) -> None:
        failed = [{"index": 0, "key": "a"}, {"index": 1, "key_base64": "/w=="}, {"index": 3, "lock": "job"}]
        older = {"committed": False, "results": []}
        with Fake(Reply(200, {**older, "failed_conditions": failed}), Reply(200, older)) as fake, Client(fake.endpoint) as store:
            named, unnamed = (store.transaction().if_exists("a").run() for _ in range(2))
        self.assertEqual(named.failed_conditions, (FailedCondition(0, "a"), FailedCondition(1, "\udcff"), FailedCondition(3, lock="job")))
        self.assertEqual((unnamed.failed_conditions, named), ((), Outcome(False, [])))

    def test_a_transaction_that_only_reads_has_no_id(self) -> None:
        done = Reply(200, {"id": "~x", "committed": True, "results": [{"version": None, "value": None}]})
        with Fake(done) as fake, Client(fake.endpoint) as store:
            store.transaction().get("a").run()
            self.assertNotIn("id", fake.next().json)

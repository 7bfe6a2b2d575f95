"""Watches, against a server that gives prepared responses."""

import itertools
import os
import signal
import socket
import threading
import time
import unittest
from collections.abc import Iterator
from concurrent import futures
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from annulus import (
    AccessDenied,
    AnnulusError,
    Client,
    DeleteEvent,
    Event,
    InvalidRequest,
    LockEvent,
    LockHolder,
    ProgressEvent,
    PutEvent,
    ResetEvent,
    Watch,
)
from annulus._events import MAX_EVENT_BYTES, Message, Parser

from .fake import HANG, TEST_TIMEOUT, Fake, Reply, event, events, problem

START = event("progress", "p0")
ERROR = event("error", "e", type="https://annulus.dev/problems/no-leader", status=503)


def put(number: int) -> bytes:
    return event("put", f"p{number}", key="a", version=number)


def take(watch: Watch, count: int) -> list[Event]:
    """Returns the next events, or fewer if they don't arrive in time."""
    limit = threading.Timer(TEST_TIMEOUT, watch.close)
    limit.start()
    try:
        return list(itertools.islice(watch, count))
    finally:
        limit.cancel()
        limit.join()


def ids(watch: Watch, count: int) -> list[str]:
    return [each.id for each in take(watch, count)]


class Parsing(unittest.TestCase):
    def test_any_split_and_any_line_end_give_the_same_messages(self) -> None:
        text = ": comment\nretry: 9\n\nevent: put\ndata: ä\ndata:2\nnew: x\nid: 1\n\nid:2\n\nevent: put\ndata: 3\nid: 3\n".encode()
        for end, size in itertools.product((b"\n", b"\r\n", b"\r"), range(1, len(text))):
            whole, parser = text.replace(b"\n", end), Parser()
            found = [message for first in range(0, len(whole), size) for message in parser.feed(whole[first : first + size])]
            self.assertEqual(found, [Message("put", "ä\n2".encode(), "1"), Message("", b"", "2")])

    def test_a_large_event_in_small_parts_takes_linear_time(self) -> None:
        parser, began = Parser(), time.process_time()
        parser.feed(b"data: ")
        for _ in range(100_000):
            parser.feed(b"x" * 100)
        self.assertEqual(len(parser.feed(b"\n\n")[0].data), 10_000_000)
        self.assertLess(time.process_time() - began, 5)

    def test_the_size_limit_covers_one_line_and_many_lines(self) -> None:
        for part in (b"x" * 65536, b"data: " + b"x" * 65536 + b"\n"):
            parser = Parser()
            with self.assertRaisesRegex(AnnulusError, "larger than the limit"):
                for _ in range(MAX_EVENT_BYTES // 65536 + 1):
                    parser.feed(part)

    def test_events_have_types_and_unknown_parts_are_ignored(self) -> None:
        holder = {"token": 7, "owner": "o", "description": "d", "mode": "shared", "new": 1}
        reply = events(
            event("reset", "1", reason="requested"),
            event("put", "2", key_base64="/w==", version=3, value_base64="/g==", ttl_ms=1500, new=1),
            event("put", "3", key="a", version=4, value=""),
            b"event: new\ndata: not JSON\nid: 4\n\n",
            event("put", "5", key="a", version=5),
            event("delete", "6", key="a", version=6, expired=True),
            event("lock", "7", name="l", holders=[holder]),
            event("progress", "8"),
        )
        expected = [
            ResetEvent("1", "requested"),
            PutEvent("2", "\udcff", b"\xfe", 3, 1.5),
            PutEvent("3", "a", b"", 4),
            PutEvent("5", "a", None, 5),
            DeleteEvent("6", "a", 6, True),
            LockEvent("7", "l", (LockHolder("o", "d", 7, "shared"),)),
            ProgressEvent("8"),
        ]
        with Fake(reply) as fake, Client(fake.endpoint) as store:
            self.assertEqual(take(store.watch(), len(expected)), expected)

    def test_an_invalid_event_is_raised_after_the_events_before_it(self) -> None:
        for invalid in (event("put", "2", version=1), event("progress", ""), event("new", "ä"), b"event: lock\ndata: [\nid: 2\n\n"):
            with Fake(events(START + put(1) + invalid)) as fake, Client(fake.endpoint) as store:
                watch = store.watch()
                self.assertEqual(ids(watch, 2), ["p0", "p1"])
                self.assertRaisesRegex(AnnulusError, "invalid event", take, watch, 1)


class Opening(unittest.TestCase):
    def test_the_request_has_all_options(self) -> None:
        with Fake(events(hang=True)) as fake, Client(fake.endpoint) as store:
            store.watch(["a/", b"\xff"], key="k &", lock="l", lock_prefix=("m",), values=True, current=True, after="x")
            request = fake.next()
            query = "prefix=a%2F&prefix=%FF&key=k%20%26&locks=l&lock_prefix=m&values=true&current=true&progress=2s&timeout=2000ms"
            self.assertEqual((request.target, request.headers["last-event-id"]), (f"/v1/watch?{query}", "x"))

    def test_an_empty_selection_and_an_invalid_id_are_rejected(self) -> None:
        with Fake(events(START)) as fake, Client(fake.endpoint) as store:
            self.assertRaisesRegex(InvalidRequest, "selects nothing", store.watch, key=[])
            for after in ("", "a\r\nb", "ä"):
                self.assertRaisesRegex(InvalidRequest, "`after` is invalid", store.watch, after=after)
            self.assertEqual(fake.count(), 0)

    def test_a_listing_has_the_id_of_its_first_page(self) -> None:
        def page(key: str, cursor: str | None, **fields: str) -> Reply:
            return Reply(200, {"items": [{"key": key, "version": 1}], "cursor": cursor, **fields})

        with Fake(page("a", "c", id="1"), page("b", None, id="2"), page("a", None)) as fake, Client(fake.endpoint) as store:
            listing = store.listing()
            self.assertEqual(([item.key for item in listing.items], listing.id), (["a", "b"], "1"))
            self.assertRaisesRegex(InvalidRequest, "older release", store.listing)


class Reconnects(unittest.TestCase):
    def test_permanent_errors_are_raised_and_close_the_watch(self) -> None:
        for status, name, kind in [
            (400, "invalid-parameter", InvalidRequest),
            (401, "unauthenticated", AccessDenied),
            (403, "forbidden", AccessDenied),
            (409, "update-unfinished", InvalidRequest),
            (421, "wrong-cluster", InvalidRequest),
        ]:
            with Fake(events(START, ERROR), problem(status, name)) as fake, Client(fake.endpoint) as store:
                watch = store.watch()
                self.assertRaisesRegex(kind, name, take, watch, 2)
                self.assertEqual(take(watch, 1), [])
                self.assertRaisesRegex(kind, name, store.watch)
                self.assertEqual(fake.count(), 3)

    def test_the_first_reconnect_has_no_pause_and_later_pauses_grow(self) -> None:
        replies = [events(START), *[events(START)] * 7, problem(503, "no-leader", {"Retry-After": "7"}), events(put(1))]
        with Fake(*replies) as fake, Client(fake.endpoint) as store, mock.patch("random.uniform", return_value=1):
            watch = store.watch()
            with mock.patch.object(watch._closed, "wait") as wait, mock.patch("annulus._watch.STABLE_AFTER", TEST_TIMEOUT):
                self.assertEqual(ids(watch, 9)[-1], "p1")
            self.assertEqual([call.args[0] for call in wait.call_args_list], [0.05, 0.1, 0.2, 0.4, 0.8, 1.6, 2, 9])

    def test_a_stable_connection_ends_the_backoff(self) -> None:
        with Fake(events(START)) as fake, Client(fake.endpoint) as store, mock.patch("annulus._watch.STABLE_AFTER", 0):
            watch = store.watch()
            with mock.patch.object(watch._closed, "wait") as wait:
                self.assertEqual(len(take(watch, 5)), 5)
            wait.assert_not_called()


class Closing(unittest.TestCase):
    def test_another_thread_ends_each_kind_of_wait(self) -> None:
        for reply in (events(hang=True), HANG, problem(503, "no-leader", {"Retry-After": "20"})):
            with Fake(events(START), reply) as fake, Client(fake.endpoint) as store, ThreadPoolExecutor() as pool, store.watch() as watch:
                reader = pool.submit(ids, watch, 2)
                fake.next()
                fake.next()
                self.assertFalse(futures.wait([reader], 0.1).done)
                watch.close()
                self.assertEqual(reader.result(2), ["p0"])

    def test_closing_the_client_ends_its_watches(self) -> None:
        with Fake(events(START + put(1), hang=True)) as fake, Client(fake.endpoint) as store:
            watch = store.watch()
            store.close()
            self.assertEqual((take(watch, 1), ids(store.watch(), 1)), ([], ["p0"]))

    def test_closing_closes_the_connection(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
            server.settimeout(TEST_TIMEOUT)
            opening = pool.submit(Client(f"127.0.0.1:{server.getsockname()[1]}").watch)
            with server.accept()[0] as member, member.makefile("rb") as received:
                member.settimeout(TEST_TIMEOUT)
                member.sendall(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\nConnection: close\r\n\r\n" + START)
                with opening.result() as watch:
                    self.assertEqual(ids(watch, 1), ["p0"])
                self.assertTrue(received.read().startswith(b"GET /v1/watch?"))

    def test_a_signal_handler_can_close_or_interrupt_a_watch(self) -> None:
        self.addCleanup(signal.signal, signal.SIGALRM, signal.getsignal(signal.SIGALRM))
        with Fake(events(hang=True), events(put(1), hang=True)) as fake, Client(fake.endpoint) as store, store.watch(after="p0") as watch:
            signal.signal(signal.SIGALRM, signal.default_int_handler)
            signal.setitimer(signal.ITIMER_REAL, 0.2)
            self.assertRaises(KeyboardInterrupt, next, watch)
            self.assertEqual(ids(watch, 1), ["p1"])
            signal.signal(signal.SIGALRM, lambda *_: watch.close())
            signal.setitimer(signal.ITIMER_REAL, 0.2)
            self.assertEqual(take(watch, 1), [])

    def test_a_forked_process_does_not_use_the_connection(self) -> None:
        def parts() -> Iterator[bytes]:
            yield START
            has_exited.wait(TEST_TIMEOUT)
            yield put(1)

        has_exited = threading.Event()
        with Fake(Reply(200, parts=parts())) as fake, Client(fake.endpoint) as store, store.watch() as watch:
            child = os.fork()
            if child == 0:
                try:
                    self.assertRaisesRegex(RuntimeError, "parent process", next, watch)
                    store.close()
                    os._exit(0)
                finally:
                    os._exit(1)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            has_exited.set()
            self.assertEqual((ids(watch, 2), fake.count()), (["p0", "p1"], 1))

"""Exceptions of the program pass through a call unchanged."""

import json
import signal
import socket
import threading
import unittest
from collections.abc import Callable
from typing import Any
from unittest import mock

from annulus import Client

from .fake import HANG, Fake, Reply, event, events, granted, ok, problem

ERRORS = (TimeoutError, socket.timeout, ValueError, KeyError, ConnectionResetError)


class SignalHandlers(unittest.TestCase):
    def raise_on_signal(self, error: BaseException) -> None:
        def handler(*_: object) -> None:
            raise error

        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, handler))

    def test_an_exception_during_a_wait_is_raised_without_a_retry(self) -> None:
        calls: list[Callable[[Client], object]] = [
            lambda store: store.put("a", "1"),
            lambda store: store.watch(),
            lambda store: next(store.follow("a")),
        ]
        for kind in ERRORS:
            for call in calls:
                with Fake(HANG) as fake, Client(fake.endpoint, timeout=600) as store:
                    self.check_interruption(kind("of the program"), fake, call, store)
                    self.assertEqual(fake.count(), 0)

    def test_an_exception_during_the_wait_for_a_lock_leaves_the_queue(self) -> None:
        with Fake(HANG, granted(), ok()) as fake, Client(fake.endpoint) as store:
            self.check_interruption(TimeoutError(), fake, lambda store: store.lock("job", wait=600).acquire(), store)
            self.assertEqual([fake.next().method for _ in range(2)], ["POST", "DELETE"])

    def test_an_exception_during_parsing_is_not_taken_for_an_invalid_response(self) -> None:
        def loads(*_: object) -> Any:
            signal.raise_signal(signal.SIGUSR1)

        cases: list[tuple[Reply, Callable[[Client], object]]] = [
            (Reply(200, {}), lambda store: store.increment("a")),
            (problem(503, "no-leader"), lambda store: store.get("a")),
            (events(event("progress", "1")), lambda store: store.watch()),
        ]
        for reply, call in cases:
            with Fake(reply) as fake, Client(fake.endpoint) as store, mock.patch.object(json, "loads", loads):
                self.raise_on_signal(ValueError("of the program"))
                self.assertRaisesRegex(ValueError, "of the program", call, store)

    def check_interruption(self, error: Exception, fake: Fake, call: Callable[[Client], object], store: Client) -> None:
        def interrupt() -> None:
            fake.next()
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGUSR1)

        self.raise_on_signal(error)
        with self.assertRaises(type(error)) as caught:
            threading.Thread(target=interrupt).start()
            call(store)
        self.assertIs(caught.exception, error)

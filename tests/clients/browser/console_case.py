"""What the tests of the console share."""

import atexit
import functools
import http.client
import ssl
import threading
import unittest
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from typing import ClassVar
from urllib.parse import quote

from devtools import Browser, browser
from shared import PATIENCE_SECONDS, Store, in_background
from tab import Tab


@functools.cache
def shared_browser() -> Browser:
    stack = ExitStack()
    atexit.register(stack.close)
    return stack.enter_context(browser())


def key_path(key: bytes | str) -> str:
    return f"/v1/kv/{quote(key, safe='')}"


@contextmanager
def repeated(request: Callable[[], object], pause_seconds: float = 0.005) -> Iterator[None]:
    """Repeats a request in the background."""
    stop = threading.Event()

    def run() -> None:
        while not stop.wait(pause_seconds):
            request()

    running = in_background(run)
    try:
        yield
    finally:
        stop.set()
        running.result(PATIENCE_SECONDS)


class ConsoleCase(unittest.TestCase):
    """The tests of a class share a store. Each has its own tab, which must log no error, and contact only that store."""

    store: ClassVar[Store]
    tls: ClassVar[ssl.SSLContext | None] = None

    @classmethod
    def new_store(cls) -> Store:
        return Store(members=1)

    @classmethod
    def setUpClass(cls) -> None:
        cls.store = cls.enterClassContext(cls.new_store())

    def setUp(self) -> None:
        self.tab = self.enterContext(closing(Tab(shared_browser())))
        self.origin = f"{'https' if self.tls else 'http'}://{self.store.members[0].client_port.address}"

    def tearDown(self) -> None:
        self.assertEqual(self.tab.errors, [])
        addresses = [*self.store.endpoints, *(member.client_port.address for member in self.store.members)]
        self.assertEqual([url for url in self.tab.requests if url.split("/")[2] not in addresses], [])

    def open(self, page: str = "", **parameters: bytes | str) -> None:
        query = "&".join(f"{name}={quote(value)}" for name, value in parameters.items())
        self.tab.open(f"{self.origin}/ui/#/{page}{'?' if query else ''}{query}")

    def connect(self) -> http.client.HTTPConnection:
        """Returns a connection to the first member."""
        host, port = self.store.members[0].client_port.pair
        if self.tls:
            return http.client.HTTPSConnection(host, port, timeout=PATIENCE_SECONDS, context=self.tls)
        return http.client.HTTPConnection(host, port, timeout=PATIENCE_SECONDS)

    def send(self, method: str, path: str, body: bytes | None = None, headers: Mapping[str, str] | None = None) -> Reply:
        """Sends one request to the first member."""
        with closing(self.connect()) as connection:
            connection.request(method, path, body, dict(headers or {}))
            return Reply(connection.getresponse())

    def put(self, key: bytes | str, value: bytes, query: str = "", headers: Mapping[str, str] | None = None) -> None:
        reply = self.send("PUT", f"{key_path(key)}?timeout=30s{query}", value, headers)
        self.assertLess(reply.status, 300, reply.body)

    def get(self, key: bytes | str) -> Reply:
        return self.send("GET", f"{key_path(key)}?timeout=30s")

    def edit(self, text: str) -> None:
        """Changes the value of the open key, up to the confirmation."""
        self.tab.click("Edit")
        self.tab.fill("Value", text)
        self.tab.click("Review")

    def save(self) -> None:
        self.tab.click("Save")
        self.tab.wait("the dialog has closed", lambda: not self.tab.text("dialog"))


class Reply:
    def __init__(self, response: http.client.HTTPResponse) -> None:
        self.status, self.headers, self.body = response.status, response.headers, response.read()

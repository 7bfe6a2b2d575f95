"""Serves page.html, and collects what it reports from a browser."""

import json
import queue
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from programs import chromium
from shared import HOST, PATIENCE_SECONDS

PAGE = Path(__file__).with_name("page.html")
# The first start of Chromium reads several hundred megabytes.
REPORT_SECONDS = 2 * PATIENCE_SECONDS


@dataclass
class Event:
    """An event of a watch, or another report of the page."""

    kind: str
    data: Any
    id: str


class Handler(BaseHTTPRequestHandler):
    server: Site

    def do_GET(self) -> None:
        self.respond(b"<!doctype html><title>Empty</title>" if self.path == "/empty" else PAGE.read_bytes())

    def do_POST(self) -> None:
        self.server.reports.put(Event(**json.loads(self.rfile.read(int(self.headers["Content-Length"])))))
        self.respond(b"")

    def respond(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html; charset=utf-8")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


class Site(ThreadingHTTPServer):
    """An origin for one page."""

    def __init__(self) -> None:
        super().__init__((HOST, 0), Handler)
        self.origin = f"http://{HOST}:{self.server_port}"
        self.reports: queue.Queue[Event] = queue.Queue()
        self._browser_log: Path | None = None
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def server_close(self) -> None:
        self.shutdown()
        super().server_close()

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignores the connections that a killed browser leaves."""

    @contextmanager
    def open(self, url: str, headers: dict[str, str] | None = None) -> Iterator[None]:
        """Runs a browser that opens `url` with an `EventSource`, or fetches it with `headers`."""
        parameters = {"url": url} if headers is None else {"url": url, "headers": json.dumps(headers)}
        with chromium(f"{self.origin}/?{urlencode(parameters)}") as self._browser_log:
            yield

    def expect(self, kind: str, skip: tuple[str, ...] = ("progress", "error"), **data: object) -> Event:
        """Returns the next report, which must have this kind and these fields."""
        assert self._browser_log, "no browser is running"
        deadline = time.monotonic() + REPORT_SECONDS
        while True:
            try:
                event = self.reports.get(timeout=max(0, deadline - time.monotonic()))
            except queue.Empty:
                log = self._browser_log.read_text(errors="replace")[-2000:]
                raise AssertionError(f"the page has not reported `{kind}`. Log of the browser:\n{log}") from None
            if event.kind == kind or event.kind not in skip:
                assert event.kind == kind and data.items() <= event.data.items(), f"expected `{kind}` with {data}, but got {event}"
                return event

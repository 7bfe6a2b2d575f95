"""An HTTP proxy that can respond to a request itself."""

import http.client
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from commands import REQUEST_SECONDS

# Returns a JSON body, or the address and the path to which a request goes.
Route = Callable[[str], bytes | tuple[str, str]]
OWN_HEADERS = ("connection", "content-length", "date", "server", "transfer-encoding")


@contextmanager
def relay(host: str, port: int, route: Route) -> Iterator[None]:
    """It reads whole responses, so it can't pass a watch."""

    class Handler(BaseHTTPRequestHandler):
        def respond(self) -> None:
            body, target = self.rfile.read(int(self.headers["Content-Length"] or 0)), route(self.path)
            with suppress(OSError, http.client.HTTPException):
                if isinstance(target, bytes):
                    status, headers, body = 200, [("Content-Type", "application/json")], target
                else:
                    with closing(http.client.HTTPConnection(target[0], timeout=REQUEST_SECONDS)) as connection:
                        connection.request(self.command, target[1], body or None, dict(self.headers))
                        response = connection.getresponse()
                        status, headers, body = response.status, response.getheaders(), response.read()
                self.send_response(status)
                for name, value in headers:
                    if name.lower() not in OWN_HEADERS:
                        self.send_header(name, value)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    for method in ("GET", "PUT", "POST", "PATCH", "DELETE"):
        setattr(Handler, f"do_{method}", Handler.respond)
    with ThreadingHTTPServer((host, port), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()

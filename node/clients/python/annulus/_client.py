"""The client of a store."""

from __future__ import annotations

import contextlib
import json
import os
import threading
import weakref
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from types import TracebackType
from typing import Any, TypeVar

from ._calls import Again, Calls, Effect, Request, problem_error
from ._credentials import Credentials, File
from ._errors import InvalidRequest, Unavailable
from ._lock import Lock
from ._transport import Endpoint, Response
from ._watch import Names, Watch, selection_query
from ._wire import Data, Item, Listing, key_path, pack, read_item, segment, to_bytes, to_key, to_ms, to_text
from ._writes import Writes, version_of

T = TypeVar("T")

PAGE_KEYS = 1000


class Client(Writes):
    """A client of one store. Threads can share it, and it works after a `fork`.

    `endpoints` are addresses of members or of a sidecar, such as `127.0.0.1:7070`. Without any, `$ANNULUS_ENDPOINT` has them, separated by
    commas, and the default is `127.0.0.1:7070`. Name several members, so that the client continues when one is lost.

    `timeout` is the time in seconds that each call may take with all its retries. Each method can set another one.

    `fence` makes all writes depend on a lock that another process holds. It has the form of `Lock.fence` and of `$ANNULUS_FENCE`, which
    `annulus lock` sets for its command. The store rejects `touch` then, because a remaining time cannot depend on a lock.

    `ca` is the CA bundle that verifies members, in place of the system's root certificates. `token_file`, or `cert` with `cert_key`,
    identifies this client. All four are paths of files, which are read again when they change. The defaults are `$ANNULUS_CA`,
    `$ANNULUS_TOKEN_FILE`, `$ANNULUS_CERT` and `$ANNULUS_CERT_KEY`; an empty path turns off the default. With any of these files, or with an
    `https://` endpoint, all endpoints use TLS.
    """

    def __init__(
        self,
        *endpoints: str,
        timeout: float = 10.0,
        fence: str | None = None,
        ca: File = None,
        token_file: File = None,
        cert: File = None,
        cert_key: File = None,
    ) -> None:
        named = endpoints or (os.environ.get("ANNULUS_ENDPOINT") or "127.0.0.1:7070").split(",")
        named = [text.strip() for text in named]
        self._calls = Calls([Endpoint.parse(text) for text in named], timeout, Credentials(named, ca, token_file, cert, cert_key))
        self._fence = fence
        self._closed = threading.Event()
        self._watches: weakref.WeakSet[Watch] = weakref.WeakSet()

    def get(self, key: Data, *, timeout: float | None = None) -> Item | None:
        """Returns a key with its value, or `None` if it does not exist."""
        name = to_text(to_key(key))

        def read(response: Response) -> Item | None:
            if response.status == 404:
                return None
            ttl = response.headers.get("Annulus-TTL")
            seconds = None if ttl is None else int(ttl.removesuffix("ms")) / 1000
            return Item(name, response.body, version_of(response), seconds)

        return self._call(Request("GET", key_path(key)), read, timeout)

    def scan(self, prefix: Data = "", *, start: Data | None = None, timeout: float | None = None) -> Iterator[Item]:
        """Yields the keys that begin with `prefix`, in the order of their bytes, with their values.

        `start` is the first key, or the next one if it does not exist. Further keys are requested as needed, and `timeout` applies to each
        request. Keys that change during the scan can have their old or new value.
        """
        return self._items(prefix, start, True, timeout)

    def keys(self, prefix: Data = "", *, start: Data | None = None, timeout: float | None = None) -> Iterator[str]:
        """Yields the keys that begin with `prefix` without their values. Otherwise it is like `scan`."""
        return (item.key for item in self._items(prefix, start, False, timeout))

    def listing(self, prefix: Data = "", *, values: bool = True, timeout: float | None = None) -> Listing:
        """Returns all keys that begin with `prefix`, and an id from which a watch receives every later change.

        `timeout` applies to each request. With more than one page of keys, the watch can repeat changes that the listing already shows.
        """
        pages = self._pages(prefix, None, values, timeout)
        first = next(pages)
        if first.id is None:
            raise InvalidRequest("the listing has no id, because members of an older release have no watches; finish the upgrade")
        return Listing(first.items + [item for page in pages for item in page.items], first.id)

    def watch(
        self,
        prefix: Names = None,
        *,
        key: Names = None,
        lock: Names = None,
        lock_prefix: Names = None,
        values: bool = False,
        current: bool = False,
        after: str | None = None,
        timeout: float | None = None,
    ) -> Watch:
        """Opens a watch, which receives every change after this call has returned. Use it with `with`.

        `prefix`, `key`, `lock` and `lock_prefix` each take one name or a list, up to 64 in total. Without any, the watch covers all keys.
        With `values`, each `PutEvent` has its value.

        `after` is the id of an event or of a listing, after which the watch continues. Without it, the watch starts now. With `current`, it
        then sends a `ResetEvent` and the current state first.

        `timeout` applies only to this call. If members of an older release are in the store, it raises `InvalidRequest` with the problem
        `update-unfinished`.
        """
        query = selection_query(prefix=prefix, key=key, locks=lock, lock_prefix=lock_prefix)
        query += [f"{option}=true" for option, is_set in (("values", values), ("current", current)) if is_set]
        watch = Watch(self._calls, query, after, timeout)
        self._watches.add(watch)
        return watch

    def follow(self, prefix: Data, *, interval: float = 1.0) -> Iterator[dict[str, Item]]:
        """Yields all keys that begin with `prefix`: first as they are now, then after each change.

        It polls the store every `interval` seconds, and the store sends the keys only if something was changed. If several changes happen
        between two requests, it yields the last state. While the store is unavailable, it waits. It ends when the client is closed.
        """
        listing = _PolledListing(self, prefix)
        listing.refresh()
        yield listing.items()
        while not self._closed.wait(interval):
            try:
                changed = listing.refresh()
            except Unavailable:
                continue
            if changed:
                yield listing.items()

    def touch(self, key: Data, *, ttl: float | None, timeout: float | None = None) -> bool:
        """Sets the remaining time of a key in seconds, without a new version. With `None`, the key no longer expires.

        Returns whether the key exists.
        """
        fields = {**pack("key", to_key(key)), "ttl_ms": None if ttl is None else to_ms(ttl)}
        request = Request("POST", "/v1/touch", Effect.WRITE, body=json.dumps({"keys": [fields]}).encode())
        return self._call(request, _read_touched, timeout)

    def lock(
        self,
        name: Data,
        *,
        ttl: float = 10.0,
        wait: float = 0.0,
        shared: bool = False,
        owner: str | None = None,
        description: str = "",
        on_lost: Callable[[Exception], object] | None = None,
        timeout: float | None = None,
    ) -> Lock:
        """Returns a lock that is not acquired yet. Use it with `with`.

        `ttl` is the lease in seconds: if this process ends without a release, other clients get the lock after that time. `wait` is the
        time to wait for the lock; `math.inf` means no limit. `timeout` is the time for the response in addition to the wait.

        With `shared`, several clients can hold the lock if all of them set this option.

        `owner` and `description` are shown in lock listings. The default owner is the name of the host and the process id.
        `on_lost` is called in another thread if the lock is lost.
        """
        return Lock(
            self._calls, name, ttl=ttl, wait=wait, shared=shared, owner=owner, description=description, on_lost=on_lost, timeout=timeout
        )

    def close(self) -> None:
        """Closes the connections and ends `follow` and open watches. Locks that are held stay held, and later calls still work."""
        self._closed.set()
        # An iteration over the set would fail if another thread opened a watch.
        with contextlib.suppress(KeyError):
            while True:
                self._watches.pop().close()
        self._calls.transport.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        self.close()

    def _call(self, request: Request, read: Callable[[Response], T], timeout: float | None) -> T:
        if self._fence is not None and request.effect is not Effect.READ:
            request.headers["Annulus-Fence"] = self._fence
        return self._calls.call(request, read, timeout)

    def _items(self, prefix: Data, start: Data | None, values: bool, timeout: float | None) -> Iterator[Item]:
        for page in self._pages(prefix, start, values, timeout):
            yield from page.items

    def _pages(self, prefix: Data, start: Data | None, values: bool, timeout: float | None) -> Iterator[_Page]:
        query = f"&start={segment(to_bytes(start))}" if start is not None else ""
        while True:
            page = self._page(prefix, values, query, {}, timeout)
            assert page is not None, "without a tag, the store sends the page"
            yield page
            if page.cursor is None:
                return
            query = _cursor_query(page.cursor)

    def _page(self, prefix: Data, values: bool, query: str, headers: dict[str, str], timeout: float | None = None) -> _Page | None:
        """Returns a page of keys, or `None` if it has not changed."""
        path = f"prefix={segment(to_bytes(prefix))}&limit={PAGE_KEYS}&values={str(values).lower()}{query}"
        return self._call(Request("GET", "/v1/kv", query=path, headers=headers), _read_page, timeout)


@dataclass(frozen=True)
class _Page:
    items: list[Item]
    cursor: str | None
    tag: str | None
    id: str | None


class _PolledListing:
    """The keys under a prefix. Requests the pages that have changed."""

    def __init__(self, client: Client, prefix: Data) -> None:
        self._client = client
        self._prefix = prefix
        self._pages: dict[str, _Page] = {}

    def items(self) -> dict[str, Item]:
        return {item.key: item for page in self._pages.values() for item in page.items}

    def refresh(self) -> bool:
        """Returns whether a key was added, changed or removed."""
        pages: dict[str, _Page] = {}
        query: str | None = ""
        while query is not None:
            old = self._pages.get(query)
            headers = {"If-None-Match": old.tag} if old and old.tag else {}
            page = self._client._page(self._prefix, True, query, headers) or old
            assert page is not None, "without a tag, the store sends the page"
            pages[query] = page
            query = _cursor_query(page.cursor) if page.cursor is not None else None
        before, self._pages = self._versions(), pages
        return self._versions() != before

    def _versions(self) -> dict[str, int]:
        return {key: item.version for key, item in self.items().items()}


def _cursor_query(cursor: str) -> str:
    return f"&cursor={segment(cursor.encode())}"


def _read_page(response: Response) -> _Page | None:
    if response.status == 304:
        return None
    page = json.loads(response.body)
    cursor = page["cursor"]
    if cursor is not None and not isinstance(cursor, str):
        raise ValueError("the cursor is not a string")
    return _Page([read_item(item) for item in page["items"]], cursor, response.headers.get("ETag"), page.get("id"))


def _read_touched(response: Response) -> bool:
    (touched,) = json.loads(response.body)["keys"]
    problem: dict[str, Any] | None = touched.get("problem")
    if problem is None:
        return True
    error = problem_error(int(problem["status"]), problem)
    if error.problem == "key-not-found":
        return False
    if int(problem["status"]) in (408, 429) or int(problem["status"]) >= 500:
        raise Again(str(error), unknown=error.problem in ("outcome-unknown", "internal"))
    raise error

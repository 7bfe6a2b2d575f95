"""Read operations, shared by clients and moments."""

import json
from dataclasses import dataclass

from . import _arguments
from ._calls import Calls
from ._errors import InvalidRequest
from ._http import Response
from ._responses import version_of
from ._retry import Request
from ._runtime import Flag
from ._wire import Data, Item, Listing, key_path, read_item, segment, to_text

PAGE_KEYS = 1000


@dataclass(frozen=True)
class Page:
    """A page of a listing. `next` is the query of the next page, or `None` for the last one."""

    items: list[Item]
    next: str | None
    tag: str | None
    id: str | None


class Pages:
    """Requests the pages of one listing in turn."""

    def __init__(self, calls: Calls, query: str, first: str, timeout: float, snapshot: bool) -> None:
        self._calls = calls
        self._headers = {"Prefer": "snapshot"} if snapshot else {}
        self._query = query
        self._next: str | None = first
        self._timeout = timeout

    async def next(self) -> Page | None:
        """Returns the next page, or `None` after the last one."""
        if self._next is None:
            return None
        page = await self.fetch(self._next)
        self._next = page.next
        return page

    async def fetch(self, position: str, cached: Page | None = None, stop: Flag | None = None) -> Page:
        """Returns the page at a position. The store does not send it if it is the same as `cached`."""
        headers = self._headers | ({"If-None-Match": cached.tag} if cached and cached.tag else {})
        request = Request("GET", "/v1/kv", query=self._query + position, headers=headers, stop=stop)
        return await self._calls.call(request, lambda it: _read_page(it, cached), self._timeout)


class Reads:
    """Reads the current keys, or those of a moment."""

    def __init__(self, calls: Calls, moment: str | None = None) -> None:
        self._calls = calls
        self._scope = [] if moment is None else [f"moment={moment}"]

    async def get(self, key: Data, timeout: float | None) -> Item | None:
        """Returns a key, or `None` if it does not exist."""
        raw = _arguments.filled("key", key)
        request = Request("GET", key_path(raw), query="&".join(self._scope), key=raw)
        return await self._calls.call(request, lambda response: read_key(raw, response), timeout)

    def pages(self, prefix: Data, start: Data | None, values: bool, timeout: float | None, snapshot: bool = True) -> Pages:
        """Checks the arguments of a listing, without a request."""
        shows_values = str(_arguments.flag("values", values)).lower()
        query = [f"prefix={segment(_arguments.data('prefix', prefix))}", f"limit={PAGE_KEYS}", f"values={shows_values}", *self._scope]
        first = "" if start is None else f"&start={segment(_arguments.data('start', start))}"
        return Pages(self._calls, "&".join(query), first, self._calls.time_limit(timeout), _arguments.flag("snapshot", snapshot))

    async def listing(self, prefix: Data, values: bool, timeout: float | None) -> Listing:
        """Returns all pages, with the id of the first one."""
        pages = self.pages(prefix, None, values, timeout)
        first = await pages.next()
        if first is None or first.id is None:
            raise InvalidRequest("the listing has no id, because members of an older release have no watches; finish the upgrade")
        items = first.items
        while page := await pages.next():
            items += page.items
        return Listing(items, first.id)


def read_key(key: bytes, response: Response) -> Item | None:
    """Returns the result of a get."""
    if response.status == 404:
        return None
    ttl = response.headers.get("annulus-ttl")
    return Item(to_text(key), response.body, version_of(response), None if ttl is None else int(ttl.removesuffix("ms")) / 1000)


def _read_page(response: Response, cached: Page | None) -> Page:
    if cached and response.status == 304:
        # The known cursor leads to an earlier snapshot.
        cursor = response.headers.get("annulus-next")
        return cached if cursor is None else Page(cached.items, f"&cursor={segment(cursor.encode())}", cached.tag, cached.id)
    page = json.loads(response.body)
    position = None if page["cursor"] is None else f"&cursor={segment(page['cursor'].encode())}"
    return Page([read_item(item) for item in page["items"]], position, response.headers.get("etag"), page.get("id"))

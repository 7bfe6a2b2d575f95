"""Moments: snapshots of all keys that stay readable while writes continue."""

import contextlib
import json

from . import _arguments
from ._calls import Calls
from ._errors import Cancelled, Unavailable
from ._reads import Reads
from ._retry import Request


class Snapshot:
    """A moment of the store. Its requests count as reads: if a response is lost, a moment only stays until it expires."""

    def __init__(self, calls: Calls, id: str) -> None:
        self.id = _arguments.matching("id", id, r"[0-9A-Za-z]{1,64}", "the `id` of a moment")
        self.reads = Reads(calls, self.id)
        self._calls = calls

    @classmethod
    async def create(cls, calls: Calls, keep: float, timeout: float | None) -> Snapshot:
        """Creates a moment that lasts for `keep` seconds."""
        request = Request("POST", "/v1/moments", body=json.dumps({"keep_ms": _arguments.milliseconds("keep", keep)}).encode())
        return cls(calls, await calls.call(request, lambda response: str(json.loads(response.body)["id"]), timeout))

    async def end(self, timeout: float | None) -> None:
        """Ends the moment."""
        await self._calls.call(Request("DELETE", f"/v1/moments/{self.id}"), lambda _: None, timeout)

    async def end_or_expire(self) -> None:
        """Ends the moment if the store is available."""
        with contextlib.suppress(Unavailable, Cancelled):
            await self.end(None)

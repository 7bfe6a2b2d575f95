"""Single attempts at members, and the background requests that keep the directory current.

| background request | when                                                       | purpose                              |
| ------------------ | ---------------------------------------------------------- | ------------------------------------ |
| `GET /v1/ring`     | a response has a newer epoch, or a member has failed       | the members and leaders              |
| `HEAD /v1/ring`    | an address is new, or is down                              | the proof that it leads to the store |
| `GET /healthz`     | an attempt has had no response, and there is another route | to detect a frozen member            |
| `GET /readyz`      | after `Annulus-Ready: false`, a 503 or a 504               | to detect a member that can't serve  |

Only attempts start this work, so an idle client does nothing. No call waits for it, or fails because of it.
"""

import contextlib
import functools
import math
import time
from collections.abc import Awaitable, Callable

from . import _fork
from ._directory import Directory, Route
from ._endpoint import Endpoint
from ._errors import AnnulusError, Cancelled
from ._http import Message, Response
from ._responses import NOT_PRIMARY, FailedAttempt, is_misdirected, names_other_store, read_response, refusal
from ._ring import Ring
from ._runtime import Broken, Job, Limit, Runtime
from ._signals import raise_if_from_handler
from ._transport import NotSent, ResponseLost, TlsRejected, Transport

Send = Callable[[Endpoint, Message, Limit], Awaitable[Response]]
"""A function with the arguments of `Transport.send`."""

SUSPECT_AFTER = 1.0
"""Seconds without a response after which a member is checked."""
COMPARE_AFTER = 0.5
"""Seconds without a response to that check after which other addresses are checked too."""
FROZEN_AFTER = 1.5
"""Seconds without a response to that check after which the member counts as frozen, if another address has responded."""
SUPERVISION_STEP = 0.25
COMPARED_ADDRESSES = 3
BACKGROUND_TIMEOUT = 3.0
LONGEST_DOWNLOAD = 60.0
MAX_PROOFS = 8
"""No proof starts while this many background requests are running."""


class Members:
    """Sends single attempts, and records their results in the directory."""

    def __init__(self, runtime: Runtime, transport: Transport, directory: Directory, discover: bool) -> None:
        self.directory = directory
        self._runtime = runtime
        self._transport = transport
        self._discovers = discover
        self._stop = runtime.flag()
        self._running: dict[object, object] = {}
        _fork.register(self)

    def after_fork(self) -> None:
        """Forgets the background work of the parent process."""
        self._running, self._stop = {}, self._runtime.flag()

    def close(self) -> None:
        """Ends the background work. Later calls check only the members that they wait for."""
        self._discovers = False
        stop, self._stop = self._stop, self._runtime.flag()
        stop.set()

    async def attempt(self, to: Endpoint, key: bytes | None, message: Message, limit: Limit, send: Send) -> Response:
        """Returns the response of the store, or raises `FailedAttempt`."""
        limit.supervise = _Supervisor(self, to, is_long_wait=limit.until > limit.connect_by)
        try:
            route, response = await self._exchange(to, message, limit, send)
            self.note_response(route, key, response)
            return response
        finally:
            for endpoint in self.directory.unready():
                self.probe(endpoint)
            self.maintain()

    def note_response(self, route: Route, key: bytes | None, response: Response) -> None:
        """Learns from the response to a request, or to an item of a batch."""
        self.directory.note_response(route, key, response)
        if response.status >= 500 or response.status == 429:
            self.directory.note_busy(route.endpoint, time.monotonic())
        if response.status == 503 and refusal(response).problem in NOT_PRIMARY:
            # Behind a load balancer, open connections stay with the old store.
            for endpoint in self.directory.note_not_primary(time.monotonic()):
                self._transport.close_idle(endpoint)
        elif response.status in (503, 504) and self.directory.has_members():
            self.probe(route.endpoint)

    def note_down(self, endpoint: Endpoint) -> None:
        """Stops using an address until it has proved itself again."""
        self.directory.note_down(endpoint, time.monotonic())
        self._transport.close_idle(endpoint)

    def maintain(self) -> None:
        """Starts the background work that is due."""
        if not self._discovers:
            return
        now = time.monotonic()
        source = self.directory.due_fetch(now)
        if source is not None:
            self._start("ring", functools.partial(self._fetch, source))
        for endpoint in self.directory.due_proofs(now):
            if len(self._running) < MAX_PROOFS:
                self._start(("proof", endpoint), functools.partial(self._prove, endpoint))

    def check(self, endpoint: Endpoint) -> None:
        """Starts a health check, unless one is running."""
        self._start(("health", endpoint), functools.partial(self._check, endpoint))

    def probe(self, endpoint: Endpoint) -> None:
        """Starts to find out whether a member can serve, unless that is known or there is no other route."""
        now = time.monotonic()
        if not self.directory.is_probe_due(endpoint, now):
            return
        others = [each for each in self.directory.candidates(None, now) if each != endpoint]
        if others:
            self._start(("readiness", endpoint), functools.partial(self._probe, endpoint, others[:COMPARED_ADDRESSES]))
        else:
            self.directory.note_probe(endpoint, now, is_unready=False)

    async def _exchange(self, to: Endpoint, message: Message, limit: Limit, send: Send) -> tuple[Route, Response]:
        route = self.directory.route(to)
        if not route.is_given and not route.cluster:
            raise FailedAttempt("the address belongs to the previous store", sent=False)
        try:
            response = await send(to, message.with_headers(route.headers), limit)
        except NotSent as error:
            self.note_down(to)
            raise FailedAttempt(str(error), sent=False, rejected=route.is_given and isinstance(error, TlsRejected)) from error
        except ResponseLost as error:
            is_late = time.monotonic() >= limit.until
            if not (is_late and limit.is_routine):
                self.note_down(to)
            raise FailedAttempt(str(error), unknown=True, late=is_late and not limit.is_routine) from error
        if route.cluster and (response.status == 421 if route.is_given else is_misdirected(response)):
            if names_other_store(response) and self.directory.follow_other_store(to):
                return await self._exchange(to, message, limit, send)
            self.note_down(to)
            raise FailedAttempt(str(refusal(response)), sent=False)
        self.directory.note_alive(to, time.monotonic())
        return route, response

    def _start(self, name: object, job: Job[None]) -> None:
        """Starts a job, unless one with this name is running."""
        running = self._running

        async def run() -> None:
            try:
                with contextlib.suppress(FailedAttempt, Cancelled):
                    await job()
            finally:
                running.pop(name, None)

        if running.setdefault(name, run) is not run:
            return
        try:
            self._runtime.spawn(run, "annulus-discovery")
        except BaseException as error:
            running.pop(name, None)
            raise_if_from_handler(error)
            # A process that cannot start a thread can still make calls.
            if not isinstance(error, RuntimeError):
                raise

    async def _fetch(self, source: Endpoint) -> None:
        route, ring, limit = self.directory.route(source), None, self._limit()
        limit.is_routine = True
        with contextlib.suppress(FailedAttempt, AnnulusError):
            route, response = await self._exchange(source, Message("GET", "/v1/ring", {}), limit, self._transport.send)
            ring = read_response(response, Ring.read)
        self.directory.note_fetch(route, ring, time.monotonic())
        self.maintain()

    async def _prove(self, endpoint: Endpoint) -> None:
        # Only the body of a rejection names the other store, which matters for the preferred endpoint.
        method = "GET" if endpoint == self.directory.preferred() else "HEAD"
        route, response = await self._exchange(endpoint, Message(method, "/v1/ring", {}), self._limit(), self._transport.send)
        if response.status == 200 and "annulus-epoch" in response.headers:
            self.directory.note_proof(route)
        else:
            self.note_down(endpoint)

    async def _check(self, endpoint: Endpoint) -> None:
        try:
            response = await self._transport.send(endpoint, Message("GET", "/healthz", {}), self._limit())
        except NotSent, ResponseLost:
            self.note_down(endpoint)
        else:
            self.directory.note_alive(endpoint, time.monotonic())
            if response.headers.get("annulus-ready") == "false":
                self.probe(endpoint)

    async def _probe(self, endpoint: Endpoint, others: list[Endpoint]) -> None:
        is_unready = False
        if await self._readiness(endpoint) == 503:
            for other in others:
                is_unready = is_unready or await self._readiness(other) == 200
        self.directory.note_probe(endpoint, time.monotonic(), is_unready=is_unready)

    async def _readiness(self, endpoint: Endpoint) -> int | None:
        try:
            return (await self._transport.send(endpoint, Message("GET", "/readyz", {}), self._limit())).status
        except NotSent, ResponseLost:
            return None

    def _limit(self) -> Limit:
        now = time.monotonic()
        return Limit(now + BACKGROUND_TIMEOUT, self._stop, latest=now + LONGEST_DOWNLOAD)


class _Supervisor:
    """Ends an attempt whose member is frozen or can't serve. If no other address is better, the attempt continues."""

    def __init__(self, members: Members, endpoint: Endpoint, *, is_long_wait: bool) -> None:
        self._members = members
        self._endpoint = endpoint
        self._is_long_wait = is_long_wait
        self._suspected = -math.inf
        self._checked = -math.inf

    def __call__(self, progressed: float) -> float:
        directory, now = self._members.directory, time.monotonic()
        if now - progressed >= SUSPECT_AFTER and directory.is_unready(self._endpoint):
            raise Broken("the member is not ready")
        heard = max(progressed, directory.responded(self._endpoint))
        if now - heard < SUSPECT_AFTER:
            return heard + SUSPECT_AFTER - now
        # The wait for a lock can be the first request of a client, so no response has started the discovery.
        if self._is_long_wait:
            directory.request_first_ring()
        self._members.maintain()
        others = [each for each in directory.candidates(None, now) if each != self._endpoint]
        if not others:
            return SUSPECT_AFTER
        if self._suspected <= heard:
            self._suspected = now
        has_alternative = any(directory.responded(each) >= max(self._suspected, now - FROZEN_AFTER) for each in others)
        if now - self._suspected >= FROZEN_AFTER and has_alternative:
            raise Broken("the member does not respond to health checks")
        if now - self._checked >= COMPARE_AFTER:
            self._checked = now
            compared = others[:COMPARED_ADDRESSES] if now - self._suspected >= COMPARE_AFTER and not has_alternative else []
            for endpoint in (self._endpoint, *compared):
                self._members.check(endpoint)
        return SUPERVISION_STEP

"""Routing without I/O: chooses among the given endpoints and the members of the cached ring.

```text
 untested ──a proof succeeds──▶ up ──no response, or another store──▶ down
     │                          ▲                                      │
     └──────▶ down              └────a proof succeeds, after a pause───┘
```

Members advertise the addresses at which they reach each other. From a client, such an address can be unreachable, or lead to another
store. So it gets requests only while it is up. Given endpoints need no proof, and are used if no address is up.

Threads share a directory without a lock. Its state consists of hints, so a lost update costs at most one attempt.
"""

import math
import random
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ._endpoint import Endpoint
from ._http import Response
from ._ring import Ring

FIRST_PROOF_PAUSE = 0.1
LONGEST_PROOF_PAUSE = 2.0
LONGEST_UNREACHED_PAUSE = 30.0
"""Longest pause in seconds between the proofs of an address that has never responded."""
CONFIRM_AFTER = 5.0
"""The preferred endpoint is checked after this many seconds without a request, because it may lead to another store by now."""
AVOID_FOR = 2.0
"""A member that has reported a failure is tried last for this many seconds."""
GIVEN_ONLY_FOR = 3.0
"""Seconds for which only the given endpoints get requests, after the store has reported that it is not the primary."""
PROBE_PAUSE = 0.5
"""Seconds between two probes of the readiness of a member."""
FETCH_PAUSE = 1.0
LONGEST_FETCH_PAUSE = 30.0


class Route(NamedTuple):
    """The destination of an attempt. `cluster` is the id of the expected store, if the client knows its members."""

    endpoint: Endpoint
    is_given: bool
    cluster: str | None

    @property
    def headers(self) -> dict[str, str]:
        """The headers with which another store rejects the request."""
        return {"Annulus-Cluster": self.cluster} if self.cluster else {}


@dataclass
class _Health:
    is_up: bool = False
    failures: int = 0
    responded: float = -math.inf
    prove_at: float = -math.inf
    avoided_until: float = -math.inf
    is_unready: bool = False
    """Whether the last probe has found that the member can't serve, and that another one can."""
    probed: float = -math.inf


class Directory:
    """The addresses of one store, and their health. `now` is always a time of `time.monotonic`."""

    def __init__(self, given: Sequence[Endpoint]) -> None:
        self._given = list(dict.fromkeys(given))
        # Clients with the same list begin with different members.
        self._preferred = random.randrange(len(self._given))
        self._ring: Ring | None = None
        self._health: defaultdict[Endpoint, _Health] = defaultdict(_Health)
        self._given_only_until = -math.inf
        self._is_stale = False
        self._ring_source: Endpoint | None = None
        self._fetch_at = -math.inf
        self._fetch_pause = FETCH_PAUSE

    def candidates(self, key: bytes | None, now: float) -> list[Endpoint]:
        """Returns the addresses for a request about `key`, the best one first."""
        ring, given = self._ring, self._given_in_order()
        if ring is None or not ring.members or now < self._given_only_until:
            return given
        known = dict.fromkeys([*(ring.holders(key) if key else []), *given, *ring.members.values()])
        up = sorted((each for each in known if self._health[each].is_up), key=lambda each: self._health[each].avoided_until > now)
        untested = [each for each in given if not self._health[each].is_up and not self._health[each].failures]
        return [each for each in up + untested if not self.is_unready(each)] or up + untested or given

    def preferred(self) -> Endpoint:
        """Returns the given endpoint that is used until it fails."""
        return self._given[self._preferred]

    def route(self, endpoint: Endpoint) -> Route:
        """Returns the route to one of the candidates."""
        ring, is_given = self._ring, endpoint in self._given
        return Route(endpoint, is_given, ring.cluster if ring and ring.members else None)

    def knows(self, endpoint: Endpoint) -> bool:
        """Returns whether an address is given, or belongs to the current store."""
        ring = self._ring
        return endpoint in self._given or (ring is not None and endpoint in ring.members.values())

    def responded(self, endpoint: Endpoint) -> float:
        """Returns the time of the last response from an address."""
        return self._health[endpoint].responded

    def has_members(self) -> bool:
        """Returns whether the client routes by a ring."""
        ring = self._ring
        return ring is not None and bool(ring.members)

    def may_have_batches(self) -> bool:
        """Returns false if the ring shows that a member does not serve batches."""
        ring = self._ring
        return ring is None or ring.has_batches

    def is_unready(self, endpoint: Endpoint) -> bool:
        """Returns whether a member can't serve, while another one can."""
        return self._health[endpoint].is_unready

    def unready(self) -> list[Endpoint]:
        """Returns the addresses that calls avoid until a probe has another result."""
        return [each for each, health in self._health.copy().items() if health.is_unready and self.knows(each)]

    def is_probe_due(self, endpoint: Endpoint, now: float) -> bool:
        """Returns whether the last probe of the readiness is outdated."""
        return now - self._health[endpoint].probed >= PROBE_PAUSE

    def note_probe(self, endpoint: Endpoint, now: float, *, is_unready: bool) -> None:
        """Records the result of a probe of the readiness."""
        health = self._health[endpoint]
        health.is_unready, health.probed = is_unready, now

    def note_alive(self, endpoint: Endpoint, now: float) -> None:
        """Records a response of any kind."""
        self._health[endpoint].responded = now

    def note_response(self, route: Route, key: bytes | None, response: Response) -> None:
        """Learns from a response of the expected store."""
        ring, epoch = self._ring, response.number("annulus-epoch")
        if route.is_given:
            self.note_proof(route)
        if epoch is not None and (ring is None or epoch > ring.epoch):
            self._is_stale, self._ring_source = True, route.endpoint
        if ring is not None and key and response.headers.get("annulus-leader") in ring.members:
            ring.leaders[ring.partition_of(key)] = response.headers["annulus-leader"]

    def note_proof(self, route: Route) -> None:
        """Records that an address leads to the expected store."""
        if route.cluster == self.route(route.endpoint).cluster:
            health = self._health[route.endpoint]
            health.is_up, health.failures = True, 0

    def note_busy(self, endpoint: Endpoint, now: float) -> None:
        """Records that a member has responded with a temporary failure."""
        self._health[endpoint].avoided_until = now + AVOID_FOR
        self._is_stale = self._is_stale or self._ring is not None
        self._prefer_another(endpoint)

    def note_not_primary(self, now: float) -> list[Endpoint]:
        """Records that the store is not the primary. Returns the given endpoints, which may soon lead to the next one."""
        self._given_only_until = now + GIVEN_ONLY_FOR
        return self._given

    def note_down(self, endpoint: Endpoint, now: float) -> None:
        """Records that an address has not responded, or not for this store."""
        health = self._health[endpoint]
        longest = LONGEST_PROOF_PAUSE if health.responded > -math.inf or endpoint in self._given else LONGEST_UNREACHED_PAUSE
        self._is_stale = self._is_stale or (health.is_up and self._ring is not None)
        health.prove_at = now + min(FIRST_PROOF_PAUSE * 2 ** min(health.failures, 10), longest)
        health.is_up, health.failures = False, health.failures + 1
        self._prefer_another(endpoint)

    def follow_other_store(self, endpoint: Endpoint) -> bool:
        """Records that an address leads to another store. Returns whether the client uses that store from now on.

        Only the preferred endpoint decides that. So one outdated entry in a list of endpoints does not move a working client.
        """
        if endpoint != self.preferred():
            return False
        self._ring, self._health, self._fetch_at = None, defaultdict(_Health), -math.inf
        return True

    def due_proofs(self, now: float) -> list[Endpoint]:
        """Returns the addresses that need a proof now."""
        ring = self._ring
        if ring is None or not ring.members:
            return []
        known, preferred = dict.fromkeys([*self._given, *ring.members.values()]), self.preferred()
        due = [each for each in known if not self._health[each].is_up and self._health[each].prove_at <= now]
        is_unused = self._health[preferred].is_up and now - self.responded(preferred) > CONFIRM_AFTER
        return sorted(due, key=lambda each: self._health[each].failures) + ([preferred] if is_unused else [])

    def request_first_ring(self) -> None:
        """Makes a fetch due if there is no ring."""
        self._is_stale = self._is_stale or self._ring is None

    def due_fetch(self, now: float) -> Endpoint | None:
        """Returns the address from which to fetch the ring now, if the ring may be outdated."""
        if not self._is_stale or now < self._fetch_at:
            return None
        candidates, source = self.candidates(None, now), self._ring_source
        return source if source in candidates else candidates[0]

    def note_fetch(self, route: Route, ring: Ring | None, now: float) -> None:
        """Caches a fetched ring, unless it is older than the current one. `None` means that the fetch has failed."""
        self._fetch_pause = FETCH_PAUSE if ring else min(self._fetch_pause * 2, LONGEST_FETCH_PAUSE)
        self._fetch_at, self._ring_source, self._is_stale = now + self._fetch_pause, None, ring is None
        old = self._ring
        if ring is None:
            return
        if old is not None and old.cluster == ring.cluster:
            if ring.epoch >= old.epoch:
                self._ring = ring
        elif route.is_given and (old is None or self.follow_other_store(route.endpoint)):
            # Other endpoints may have responded for another store.
            self._health = defaultdict(_Health, {route.endpoint: _Health(is_up=True, responded=now), **self._down()})
            self._ring = ring

    def _down(self) -> dict[Endpoint, _Health]:
        return {endpoint: health for endpoint, health in self._health.copy().items() if health.failures}

    def _given_in_order(self) -> list[Endpoint]:
        first = self._preferred
        return self._given[first:] + self._given[:first]

    def _prefer_another(self, endpoint: Endpoint) -> None:
        first = self._preferred
        if self._given[first] == endpoint:
            self._preferred = (first + 1) % len(self._given)

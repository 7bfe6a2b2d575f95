"""A browser's `EventSource` watches a store at another origin."""

import unittest

from shared import Store
from web_page import Site

WATCH = "/v1/watch?prefix=config/&values=true"


class EventSource(unittest.TestCase):
    def setUp(self) -> None:
        self.site = self.enterContext(Site())

    def start_store(self, origins: str, members: int = 1) -> Store:
        return self.enterContext(Store(members, settings={"ANNULUS_ALLOWED_ORIGINS": origins}))

    def start_watch(self, store: Store) -> None:
        self.enterContext(self.site.open(f"http://{store.endpoints[0]}{WATCH}"))
        self.site.expect("progress")
        store.write({"config/first": "x"})
        self.site.expect("put", key="config/first", value="x")

    def test_only_a_listed_origin_gets_events(self) -> None:
        listed, other = self.enterContext(Site()), self.enterContext(Site())
        store = self.start_store(f"{listed.origin},{self.site.origin}")
        self.start_watch(store)
        with other.open(f"http://{store.endpoints[0]}{WATCH}&current=true"):
            other.expect("closed", skip=())

    def test_no_origin_gets_events_by_default(self) -> None:
        store = self.enterContext(Store(members=1))
        with self.site.open(f"http://{store.endpoints[0]}{WATCH}"):
            self.site.expect("closed", skip=())

    def test_a_star_allows_every_origin_only_to_watch(self) -> None:
        store = self.start_store("*")
        self.start_watch(store)
        other = self.enterContext(Site())
        with other.open(f"http://{store.endpoints[0]}/v1/kv/config/first", headers={}):
            other.expect("blocked")

    def test_a_request_with_an_id_passes_its_preflight(self) -> None:
        store = self.start_store(self.site.origin)
        headers = {"Last-Event-ID": store.listing("config/")["id"], "Prefer": "continue-reset"}
        with self.site.open(f"http://{store.endpoints[0]}{WATCH}", headers):
            self.site.expect("response", status=200)

    def test_no_change_is_missed_after_a_reconnect_during_an_outage(self) -> None:
        store = self.start_store(self.site.origin, members=3)
        self.start_watch(store)
        for member in store.members[1:]:
            member.freeze()
        # The first error ends the open watch, and the second one rejects the next request.
        self.site.expect("error")
        self.site.expect("error")
        store.disconnect()
        store.run_members()
        store.write({"config/first": "between"})
        store.reconnect()
        self.site.expect("put", key="config/first", value="between")
        store.write({"config/first": None})
        self.site.expect("delete", key="config/first")

    def test_a_reset_ends_although_each_connection_is_cut(self) -> None:
        store = self.start_store(self.site.origin)
        values = {f"config/{number}": "x" * 4096 for number in range(20)}
        store.write(values)
        faults = store.proxies[0].faults
        faults.response_bytes, faults.closes_at_limit = 20_000, True
        with self.site.open(f"http://{store.endpoints[0]}{WATCH}&current=true&continue_reset=true"):
            self.site.expect("reset", reason="requested")
            self.assertCountEqual([self.site.expect("put", skip=("error",)).data["key"] for _ in values], values)
            self.site.expect("progress")

    def test_the_browser_follows_a_member_that_is_replaced_by_an_empty_one(self) -> None:
        store = self.start_store(self.site.origin)
        self.start_watch(store)
        store.erase()
        store.members[0].run()
        store.reconnect()
        self.site.expect("error")
        self.site.expect("error")
        store.bootstrap()
        self.site.expect("reset", reason="other-store")
        store.write({"config/new": "x"})
        self.site.expect("put", key="config/new")

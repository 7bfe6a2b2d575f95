"""The ids of a store with the most partitions fit into the default limits of nginx."""

import http.client
import itertools
import json
import random
import string
import unittest
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from typing import ClassVar

from programs import nginx
from shared import PATIENCE_SECONDS, Port, Proxy, Store
from web_page import Event, Site

PARTITIONS = 4096
MAX_KEY_BYTES = 4096
MAX_ID_LENGTH = 8000
# Neighbouring partitions then differ so much that a list of all positions has about 8,900 characters.
EXTRA_WRITES = 14


def write_to_all_partitions(store: Store) -> None:
    """Writes to each partition, and more often to every second one."""
    keys: dict[int, str] = {}
    numbers = itertools.count()
    while len(keys) < PARTITIONS:
        key = f"filler/{next(numbers)}"
        keys[store.partition_of(key)] = key
    store.write(dict.fromkeys(keys.values(), "x"))
    for _ in range(EXTRA_WRITES):
        store.write({keys[partition]: "x" for partition in range(0, PARTITIONS, 2)})


def longest_keys(store: Store, prefix: str) -> list[str]:
    """Returns keys that can't be compressed. Three of them share a partition, so that a reset can stop inside it."""
    chance = random.Random(0)
    stems = [prefix + "".join(chance.choices(string.ascii_letters, k=MAX_KEY_BYTES - len(prefix) - 8)) for _ in range(8)]

    def key_in(partition: int, stem: str) -> str:
        return next(key for number in itertools.count() if store.partition_of(key := f"{stem}{number:08}") == partition)

    return list(map(key_in, [0, 700, 2000, 2000, 2000, 3000, 4000, PARTITIONS - 1], stems, strict=True))


def parse_events(lines: Iterable[bytes]) -> Iterator[Event]:
    fields: dict[str, str] = {}
    for line in lines:
        name, _, value = line.decode().rstrip("\n").partition(": ")
        if name:
            fields[name] = value
        elif "event" in fields:
            assert len(fields["id"]) <= MAX_ID_LENGTH, f"an id has {len(fields['id'])} characters"
            yield Event(fields["event"], json.loads(fields["data"]), fields["id"])
            fields = {}


def next_change(events: Iterator[Event]) -> Event:
    return next(event for event in itertools.islice(events, 20) if event.kind != "progress")


class Nginx(unittest.TestCase):
    store: ClassVar[Store]
    port: ClassVar[Port]

    @classmethod
    def setUpClass(cls) -> None:
        cls.store = cls.enterClassContext(Store(1, PARTITIONS, settings={"ANNULUS_ALLOWED_ORIGINS": "*"}))
        write_to_all_partitions(cls.store)
        cls.port = cls.enterClassContext(nginx(cls.store.members[0].client_port.address))

    def get(self, path: str, headers: dict[str, str]) -> http.client.HTTPResponse:
        connection = self.enterContext(closing(http.client.HTTPConnection(*self.port.pair, timeout=PATIENCE_SECONDS)))
        connection.request("GET", path, headers=headers)
        response = self.enterContext(connection.getresponse())
        if response.status != 200:
            self.fail(f"status {response.status}: {response.read(500)!r}")
        return response

    def listing_id(self, prefix: str) -> str:
        listed: str = json.load(self.get(f"/v1/kv?prefix={prefix}", {}))["id"]
        self.assertLessEqual(len(listed), MAX_ID_LENGTH)
        return listed

    def watch_with_parameter(self, prefix: str, after: str) -> Iterator[Event]:
        return parse_events(self.get(f"/v1/watch?prefix={prefix}&values=true&continue_reset=true&from={after}", {}))

    def watch_with_header(self, prefix: str, after: str) -> Iterator[Event]:
        return parse_events(self.get(f"/v1/watch?prefix={prefix}&values=true", {"Last-Event-ID": after, "Prefer": "continue-reset"}))

    def check_changes(self, prefix: str, watch: Callable[[str, str], Iterator[Event]]) -> None:
        after = self.listing_id(prefix)
        for value in ("first", "second"):
            self.store.write({prefix: value})
        for value in ("first", "second"):
            event = next_change(watch(prefix, after))
            self.assertEqual((event.kind, event.data.get("value")), ("put", value), event.data)
            after = event.id

    def check_reset(self, prefix: str, watch: Callable[[str, str], Iterator[Event]]) -> None:
        """Reconnects after each key of a reset."""
        keys = longest_keys(self.store, prefix)
        self.store.write(dict.fromkeys(keys, "x"))
        events = parse_events(self.get(f"/v1/watch?prefix={prefix}&values=true&current=true", {}))
        self.assertEqual(next(events).kind, "reset")
        received = []
        for _ in keys:
            event = next(events)
            self.assertEqual(event.kind, "put", event.data)
            received.append(event.data["key"])
            events = watch(prefix, event.id)
        self.assertCountEqual(map(keys.index, received), range(len(keys)))
        self.assertEqual(next(events).kind, "progress")

    def test_a_watch_continues_from_the_parameter(self) -> None:
        self.check_changes("parameter/", self.watch_with_parameter)

    def test_a_watch_continues_from_the_header(self) -> None:
        self.check_changes("header/", self.watch_with_header)

    def test_a_reset_with_the_longest_keys_continues_from_the_parameter(self) -> None:
        self.check_reset("reset-parameter/", self.watch_with_parameter)

    def test_a_reset_with_the_longest_keys_continues_from_the_header(self) -> None:
        self.check_reset("reset-header/", self.watch_with_header)

    def test_a_browser_reconnects_with_an_id_in_the_parameter_and_in_the_header(self) -> None:
        site, line = self.enterContext(Site()), self.enterContext(closing(Proxy(self.port)))
        after = self.listing_id("browser/")
        self.store.write({"browser/key": "first"})
        with site.open(f"http://{line.address}/v1/watch?prefix=browser/&values=true&from={after}"):
            site.expect("put", value="first")
            line.refuse()
            self.store.write({"browser/key": "second"})
            line.forward()
            site.expect("put", value="second")

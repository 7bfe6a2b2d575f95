"""The objects of a client library, as a scenario uses them."""

import itertools
import time
from collections.abc import Mapping
from typing import Any

from drivers import Call, Driver
from waiting import PATIENCE_SECONDS

# A timeout or a lease that never ends during a scenario.
LONG_MS = 120_000

_numbers = itertools.count()


class Handle:
    """An object in a driver. `kind` is the field that names it in requests."""

    def __init__(self, driver: Driver, kind: str) -> None:
        self.driver = driver
        self.field = {kind: f"{kind}-{next(_numbers)}"}

    def start(self, op: str, **fields: object) -> Call:
        return self.driver.start(op, **self.field, **fields)

    def call(self, op: str, **fields: object) -> Any:
        return self.start(op, **fields).result()


class Lock(Handle):
    """A lock, and the call that acquires it."""

    def __init__(self, client: Handle, **fields: object) -> None:
        super().__init__(client.driver, "lock")
        self.acquisition = client.start("acquire", **self.field, **fields)

    def token(self, seconds: float = PATIENCE_SECONDS) -> int:
        return int(self.acquisition.result(seconds))


class Watch(Handle):
    """Keeps a copy of the watched keys, as docs/watches.md describes."""

    def __init__(self, driver: Driver) -> None:
        super().__init__(driver, "watch")
        self.copy: dict[str, str] = {}
        self.resets: list[str] = []
        self.is_resetting = False

    def next_event(self, seconds: float = PATIENCE_SECONDS) -> Any:
        event = self.start("next").result(seconds)
        if event["kind"] == "reset":
            self.copy, self.is_resetting = {}, True
            self.resets.append(event["reason"])
        elif event["kind"] == "progress":
            self.is_resetting = False
        elif event["kind"] == "put":
            self.copy[event["key"]] = event["value"]
        else:
            self.copy.pop(event["key"], None)
        return event

    def next_change(self, seconds: float = PATIENCE_SECONDS) -> Any:
        """Returns the next event other than `progress`."""
        deadline = time.monotonic() + seconds
        while (event := self.next_event(seconds))["kind"] == "progress":
            assert time.monotonic() < deadline, f"the watch has had no change for {seconds:g} s"
        return event

    def expect_put(self, key: str, value: str, seconds: float = PATIENCE_SECONDS) -> Any:
        event = self.next_change(seconds)
        assert (event["kind"], event.get("key"), event.get("value")) == ("put", key, value), f"expected {key}={value}, but got {event}"
        return event

    def read_until(self, expected: Mapping[str, str], resets: list[str]) -> None:
        """Reads until the copy is complete. The watch must have had exactly these resets since its start."""
        deadline = time.monotonic() + PATIENCE_SECONDS
        while self.is_resetting or self.copy != expected or self.resets != resets:
            assert self.resets == resets[: len(self.resets)], f"expected the resets {resets}, but got {self.resets}"
            if time.monotonic() > deadline:
                wrong = sorted({key for key, _ in self.copy.items() ^ expected.items()})
                raise AssertionError(f"after the resets {self.resets}, {len(wrong)} keys of the copy are wrong: {wrong[:5]}")
            self.next_event()


class Client(Handle):
    def __init__(self, driver: Driver, endpoints: list[str], **options: object) -> None:
        super().__init__(driver, "client")
        self.call("connect", endpoints=endpoints, **options)

    def lock(self, name: str, ttl_ms: int = LONG_MS, wait_ms: int = LONG_MS, **options: object) -> Lock:
        """Starts to acquire a lock."""
        return Lock(self, name=name, ttl_ms=ttl_ms, wait_ms=wait_ms, **options)

    def watch(self, prefix: str, **options: object) -> Watch:
        watch = Watch(self.driver)
        self.call("watch", **watch.field, prefix=prefix, **options)
        return watch

    def follow(self, prefix: str) -> Handle:
        states = Handle(self.driver, "watch")
        self.call("follow", **states.field, prefix=prefix)
        return states

    def moment(self) -> Handle:
        moment = Handle(self.driver, "moment")
        self.call("moment", **moment.field, keep_ms=LONG_MS)
        return moment

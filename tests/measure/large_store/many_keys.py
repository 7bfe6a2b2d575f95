"""Compares stores with many keys of 256 bytes with a small one.

The speed of a shared machine changes within minutes, so the stores take turns. One that waits is paused, because it would otherwise use
that time for its merges.
"""

import random
import signal
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from store import MIB, Store, transactions

RECORD_BYTES = len("bench/") + 12 + 256
SMALL_KEYS = 100_000
ROUNDS = 4
LISTINGS = 1000
# The rounds at half load last ten minutes in a store of this size.
FULL_KEYS = 10_000_000
# A larger store needs many minutes to insert all its runs.
MAX_RESTED_KEYS = 1_000_000


class Subject:
    """A store and its samples. It is paused outside `running`."""

    def __init__(self, store: Store, keys: int, build: str) -> None:
        self.store, self.keys, self.name = store, keys, f"{keys} keys, {build}"
        self.samples: defaultdict[str, list[float]] = defaultdict(list)
        # Otherwise the first regular check would run during some of the measurements.
        store.run("check")
        store.send_all(transactions(range(keys)))
        # Most partitions then have been through all kinds of merges. Older builds have none.
        if b"annulus_lane_runs" in store.members[0].fetch("/metrics"):
            store.send_all(transactions(random.Random(1).sample(range(keys), keys // 2)))
        self.send(signal.SIGSTOP)

    def send(self, number: signal.Signals) -> None:
        for member in self.store.members:
            member.process.send_signal(number)

    @contextmanager
    def running(self, *warm_up_flags: str) -> Iterator[None]:
        self.send(signal.SIGCONT)
        for member in self.store.members:
            member.until_ready()
        self.store.run("bench", "--keys", str(self.keys), "--secs", "5", *warm_up_flags)
        yield
        self.send(signal.SIGSTOP)

    def bench(self, operation: str, seconds: int, *flags: str) -> Any:
        output = self.store.run("bench", "--op", operation, "--keys", str(self.keys), "--secs", str(seconds), *flags)
        if output["errors"]:
            sys.exit(f"{self.name}: requests have failed: {output['errors']}")
        return output["operations"][operation] | {"per_second": output["per_second"]}

    def full_load(self) -> None:
        """The reads follow the puts at once, so they meet the runs."""
        member = self.store.members[0]
        with self.running():
            written = member.metric("lane_checkpoint_bytes")
            puts = self.bench("put", 20)
            self.samples["puts/s"].append(puts["per_second"])
            if written:
                self.samples["bytes written for a put"].append((member.metric("lane_checkpoint_bytes") - written) / puts["count"])
            self.sample_disk("disk in % of the data")
            self.samples["gets/s"].append(self.bench("get", 4)["per_second"])
            began = time.monotonic()
            self.store.send_all([("GET", "/v1/kv?prefix=bench/&limit=10", b"")] * LISTINGS)
            self.samples["first pages/s"].append(LISTINGS / (time.monotonic() - began))

    def half_load(self, rate: float, seconds: int) -> None:
        # With fewer clients, requests would wait in the benchmark for a client that is free.
        flags = ("--rate", str(int(rate)), "--clients", "512")
        with self.running(*flags):
            self.samples["p99 µs at half load"].append(self.bench("put", seconds, *flags)["latency_us"]["p99"])

    def sample_disk(self, figure: str) -> None:
        self.samples[figure].append(100 * self.store.members[0].disk_bytes() / (self.keys * RECORD_BYTES))

    def mean(self, figure: str) -> float:
        return statistics.mean(self.samples[figure])

    def restart(self) -> None:
        member = self.store.members[2]
        with self.running():
            self.samples["peak memory in MiB"].append(member.peak_memory_bytes() / MIB)
            member.kill()
            member.start()
            self.samples["ms from a kill to ready"].append(1000 * member.until_ready())
            if self.keys <= MAX_RESTED_KEYS:
                self.store.rest()
                self.sample_disk("disk in % of the data, when idle")


def compare(subjects: list[Subject]) -> None:
    """The first store is the small one. Half load is measured only there and in the second one, with half the rate of each."""
    small, large = subjects[:2]
    for _ in range(ROUNDS):
        for subject in subjects:
            subject.full_load()
    rates = small.mean("puts/s"), large.mean("puts/s")
    report_and_clear(subjects)
    seconds = max(10, 600 * large.keys // FULL_KEYS // ROUNDS)
    for _ in range(ROUNDS):
        small.half_load(rates[0] / 2, min(seconds, 20))
        large.half_load(rates[1] / 2, seconds)
    report_and_clear(subjects)
    for subject in subjects:
        subject.restart()
    report_and_clear(subjects)


def report_and_clear(subjects: list[Subject]) -> None:
    """Prints the mean of each figure, and its ratio to that of the first store."""
    for subject in subjects:
        for figure, samples in subject.samples.items():
            ratio = subject.mean(figure) / subjects[0].mean(figure)
            print(f"{subject.name}: {figure}: {subject.mean(figure):.0f}, {ratio:.2f} x, from {list(map(round, samples))}", flush=True)
    for subject in subjects:
        subject.samples.clear()

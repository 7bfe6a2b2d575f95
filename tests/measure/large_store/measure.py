#!/usr/bin/env python3
"""Measures how the costs of a store grow with its data, and tries a repair, a new member and restarts under load.

Needs Linux, the ports 21001 to 21253, and 4.5 times --gib of space in the temporary folder.
"""

import argparse
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import beyond_memory
import standby
from many_keys import FULL_KEYS, SMALL_KEYS, Subject, compare
from store import GIB, MIB, Member, Store, new_store, transactions, until

LARGE = 32 << 10
# Size of `data/` and a number of the benchmark.
KEY_BYTES = 17


class Measurements:
    """Each method measures one part, with its own stores."""

    def __init__(self, program: str, older: str | None, gib: float) -> None:
        self.program, self.total_bytes = program, gib * GIB
        self.builds = {"this build": program} | ({"older build": older} if older else {})

    def load(self) -> None:
        """Loading, restart, disk space and deletion, with a tenth of the data."""
        for build, program in self.builds.items():
            with new_store(program, self.program) as store:
                load_and_restart(store, self.total_bytes / 10, build)
                if program == self.program:
                    keys, before = (int(self.total_bytes / 10) // LARGE, store.members[0].disk_bytes())
                    store.send_all(("DELETE", f"/v1/kv/data/{at:012}", b"") for at in range(keys) if at % 10)
                    store.rest()
                    report(f"disk after deleting 90 % of the keys: {store.members[0].disk_bytes() / before:.2f} x")

    def disk(self) -> None:
        """Disk space for smaller values."""
        for value_bytes in (256, 1024, 2100, 4096):
            with new_store(self.program, self.program) as store:
                keys = int(min(self.total_bytes / 32 / value_bytes, self.total_bytes / 32768))
                store.fill(keys * value_bytes, value_bytes)
                report_disk(store, keys, value_bytes)

    def puts(self) -> None:
        """Puts, gets and listings with 100,000, 1,000,000 and 10,000,000 keys."""
        largest = max(SMALL_KEYS, int(FULL_KEYS * self.total_bytes / (8 * GIB)))
        sizes = [SMALL_KEYS, largest] + ([1_000_000] if largest > 1_000_000 else [])
        with ExitStack() as stores:
            subjects: list[Subject] = []
            for build, program in self.builds.items():
                for keys in sizes:
                    store = stores.enter_context(new_store(program, self.program, number=len(subjects)))
                    subjects.append(Subject(store, keys, build))
            compare(subjects)

    def etcd(self) -> None:
        """Puts and gets with 3,000,000 keys, compared with the etcd on the PATH. Needs Cargo."""
        if not shutil.which("etcd"):
            report("the part `etcd` is skipped, because etcd is not on the PATH")
            return
        keys = max(SMALL_KEYS, int(3_000_000 * self.total_bytes / (8 * GIB)))
        command = ["cargo", "run", "--release", "--package", "annulus-compare", "--", os.path.abspath(self.program)]
        command += ["--keys", str(keys), "--operations", "put,get", "--pause", "--rounds", "3", "--seconds", "30"]
        subprocess.run(command, cwd=os.path.dirname(os.path.abspath(__file__)), check=True)

    def cold(self) -> None:
        """Gets and puts of 10,000,000 keys, with 256 MiB for each member and the kernel's cache of its files. Needs root and `cc`."""
        if os.geteuid() != 0:
            report("the part `cold` is skipped, because only root can limit memory")
            return
        with new_store(self.program, self.program, memory_bytes=256 * MIB) as store:
            store.run("check")
            keys = int(10_000_000 * self.total_bytes / (8 * GIB))
            store.send_all(transactions(range(keys)))
            beyond_memory.measure(store, keys)

    def usage(self) -> None:
        """`annulus usage` for 10,000,000 keys of 256 bytes in 20 prefixes, and the first count of a quota."""
        with new_store(self.program, self.program) as store:
            keys = int(10_000_000 * self.total_bytes / (8 * GIB))
            store.send_all(transactions(range(keys), lambda number: f"team-{number % 20}/{number:012}"))
            store.rest()
            for is_exact in [False] * 5 + [True]:
                flags = ["--exact"] if is_exact else []
                began, usage = time.monotonic(), store.run("usage", *flags)
                error = max(abs(entry["keys"] * 20 / keys - 1) for entry in usage["entries"])
                report(f"usage {flags}: {time.monotonic() - began:.2f} s, {usage['total']}, largest error {error:.1%}")
            store.run("access", "quota", "", "--keys", str(2 * keys))
            used = 'quota_used{prefix="",resource="keys"}'
            seconds = until("the quota is counted", lambda: store.members[0].metric(used) == keys)
            report(f"first count of a quota with {keys} keys: {seconds:.1f} s")

    def operate(self) -> None:
        """The whole data: loading, a restart, a lost volume, a fourth member, a rolling restart and a check."""
        with new_store(self.program, self.program) as store:
            load_and_restart(store, self.total_bytes, "this build")
            highest = store.run("bench", "--fill", "--retries", "10", "--secs", "15")["per_second"]
            # With fewer clients, requests would wait in the benchmark for a client that is free.
            moderate = ("bench", "--rate", str(int(0.45 * highest)), "--clients", "512", "--retries", "10")
            repair(store, moderate)
            join(store, moderate)
            with Load(store, moderate, "rolling restart"):
                for member in store.members:
                    member.process.terminate()
                    member.process.wait()
                    member.start()
                    member.until_ready()
                    time.sleep(3)
            began = time.monotonic()
            store.run("check")
            report(f"`annulus check` passes in {time.monotonic() - began:.0f} s")

    def partition(self) -> None:
        """One partition with a quarter of the data, under writes of 2 MB/s."""
        with new_store(self.program, self.program, partitions=1) as store:
            store.fill(self.total_bytes / 4, LARGE)
            keys = str(int(self.total_bytes / 4) // LARGE)
            writes = ("bench", "--prefix", "data/", "--keys", keys, "--value", str(LARGE), "--retries", "10")
            steady = (*writes, "--rate", str(2_000_000 // LARGE), "--clients", "4")
            absent = next(member for member in reversed(store.members) if member.status()["leaders"] == 0)
            absent.kill()
            # The writes of ten minutes, without the wait.
            store.fill(min(600 * 2e6, self.total_bytes / 4), LARGE)
            with Load(store, steady, "return of a follower"):
                absent.start()
                report(f"a follower that missed ten minutes catches up in {catch_up(store, absent):.0f} s")
            with Load(store, steady, "move of the partition"):
                store.run("members", "add", store.start_member().admin)
                store.run("members", "drain", absent.name)
                report(f"a partition of {self.total_bytes / 4 / GIB:.1f} GiB moves in {until('moved', store.is_settled):.0f} s")

    def restore(self) -> None:
        """An eighth of the data, in values of 4 KiB."""
        with tempfile.TemporaryDirectory() as folder:
            with new_store(self.program, self.program) as store:
                store.fill(self.total_bytes / 8, 4096)
                store.run("backup", "create", f"file://{folder}", "--name", "all")
            runs: list[tuple[str, str, int | None]] = [(build, program, None) for build, program in self.builds.items()]
            runs += [("this build with 256 MiB", self.program, 256 * MIB)] if os.geteuid() == 0 else []
            for build, program, memory_bytes in runs:
                with new_store(program, self.program, memory_bytes=memory_bytes) as store:
                    seconds = store.run("backup", "restore", f"file://{folder}")["seconds"]
                    peak = max(member.peak_memory_bytes() for member in store.members)
                    report(f"restore, {build}: {seconds:.1f} s, peak memory {peak / MIB:.0f} MiB")

    def standby(self) -> None:
        """An eighth of the data, in values of 4 KiB."""
        standby.measure(self.program, self.total_bytes / 8, report)

    def first_copy(self) -> None:
        """The first copy of a standby and the restore of each build, twice in turns. An eighth of the data, in values of 4 KiB."""
        with tempfile.TemporaryDirectory() as folder:
            with new_store(self.program, self.program) as store:
                store.fill(self.total_bytes / 8, 4096)
                store.run("backup", "create", folder)
            for memory_bytes in [None, 256 * MIB if os.geteuid() == 0 else None] * 2:
                limit = f", with {memory_bytes // MIB} MiB" if memory_bytes else ""
                for build, program in self.builds.items():
                    with new_store(program, program, memory_bytes=memory_bytes) as store:
                        report(f"restore, {build}{limit}: {store.run('backup', 'restore', folder)['seconds']:.1f} s")
                with new_store(self.program, self.program, memory_bytes=memory_bytes) as store:
                    seconds, peak = (standby.follow(store, folder), max(member.peak_memory_bytes() for member in store.members))
                    report(f"first copy{limit}: {seconds:.1f} s, peak memory {peak / MIB:.0f} MiB")

    def promotion(self) -> None:
        """A promotion with one key, and with all the data."""
        for total_bytes in (LARGE, self.total_bytes):
            standby.promote_copy(self.program, total_bytes, LARGE, report)

    def listing(self) -> None:
        """CPU time of all members for a page of 10 keys out of 100,000, without that of an idle store."""
        requests = {
            "get": "/v1/kv/users/{:04}/0",
            "listing of all keys": "/v1/kv?prefix=users/&limit=10",
            "listing of a prefix with 10 keys": "/v1/kv?prefix=users/{:04}/&limit=10",
            "the same without its last slash": "/v1/kv?prefix=users/{:04}&limit=10",
        }
        for partitions in (128, 4096):
            for build, program in self.builds.items():
                with new_store(program, self.program, partitions) as store:
                    store.send_all(transactions(range(100_000), lambda number: f"users/{number // 10:04}/{number % 10}", partitions))
                    if program == self.program:
                        store.run("check")
                    store.rest()
                    for name, path in requests.items():
                        report(f"{name}, {partitions} partitions, {build}: {read_cpu_seconds(store, path) * 1000:.2f} ms")


class Load:
    """Runs a benchmark during a `with` block. Exits if a request fails."""

    def __init__(self, store: Store, arguments: tuple[str, ...], during: str) -> None:
        self.process, self.during = store.start(*arguments, "--secs", "36000"), during

    def __enter__(self) -> None:
        time.sleep(1)

    def __exit__(self, error: object, *_: object) -> None:
        self.process.send_signal(signal.SIGINT)
        output = json.loads(self.process.communicate()[0])
        if not error:
            report(f"{self.during}: {describe(output)}")
            if output["errors"]:
                sys.exit(f"requests have failed: {output['errors']}, the last one with {output['last_error']}")


def report(line: str) -> None:
    print(line, flush=True)


def describe(output: Any) -> str:
    p99, retried = (output["operations"]["put"]["latency_us"]["p99"], sum(output["retried"].values()))
    return f"{output['per_second']:.0f} puts/s, p99 {p99 / 1000:.1f} ms, {retried} retried"


def report_disk(store: Store, keys: int, value_bytes: int) -> None:
    store.rest()
    ratio = max(member.disk_bytes() for member in store.members) / (keys * (KEY_BYTES + value_bytes))
    report(f"disk for {keys} values of {value_bytes} bytes: {ratio:.2f} x")


def load_and_restart(store: Store, total_bytes: float, build: str) -> None:
    rate, member = store.fill(total_bytes, LARGE), store.members[2]
    member.kill()
    member.start()
    report(f"{total_bytes / GIB:.1f} GiB, {build}: loaded at {rate / 1e6:.0f} MB/s, ready {member.until_ready():.1f} s after a kill")
    report_disk(store, int(total_bytes) // LARGE, LARGE)


def copy_rate(store: Store, receiver: Member, until_bytes: float) -> float:
    """Returns the MiB/s at which a member's data grows, until it has this size or the moves end."""
    before = receiver.disk_bytes()
    seconds = until("data has moved", lambda: receiver.disk_bytes() >= until_bytes or store.is_settled())
    return (receiver.disk_bytes() - before) / MIB / seconds


def repair(store: Store, moderate: tuple[str, ...]) -> None:
    lost = store.members[2]
    size = lost.disk_bytes()
    with Load(store, moderate, "loss of a volume"):
        lost.kill()
        shutil.rmtree(lost.data)
        lost.start()
        lost.status()
        store.run("members", "add", lost.admin)
        copy_rate(store, lost, 0.1 * size)
    idle = copy_rate(store, lost, 0.4 * size)
    with Load(store, ("bench", "--retries", "10"), "repair at full load"):
        busy = copy_rate(store, lost, 0.6 * size)
    with Load(store, moderate, "rest of the repair"):
        until("the repair ends", store.is_settled)
    if min(idle, busy) <= 0:
        report("repair: it has ended too soon for a rate; raise --gib")
    else:
        report(f"repair: {idle:.0f} MiB/s without load, {busy:.0f} MiB/s at full load, {busy / idle:.2f} x")


def join(store: Store, moderate: tuple[str, ...]) -> None:
    report(f"without a move: {describe(store.run(*moderate, '--secs', '30'))}")
    new = store.start_member()
    with Load(store, moderate, "a fourth member joins"):
        store.run("members", "add", new.admin)
        report(f"join: {copy_rate(store, new, float('inf')):.1f} MiB/s")


def catch_up(store: Store, follower: Member) -> float:
    """Returns the seconds until a follower has a new write."""
    began = time.monotonic()
    follower.status()
    report(f"the follower responds after {time.monotonic() - began:.1f} s")
    store.send_all([("PUT", "/v1/kv/latest", b"")])
    url = f"http://{follower.client}/v1/kv/latest?consistency=stale"
    until("the follower has caught up", lambda: urllib.request.urlopen(url, timeout=10).close() is None)
    return time.monotonic() - began


def read_cpu_seconds(store: Store, path: str) -> float:
    """Each request has another user's number in the path."""

    def cpu_of(work: Callable[[], object]) -> tuple[float, float]:
        before, began = (sum(member.cpu_seconds() for member in store.members), time.monotonic())
        work()
        return sum(member.cpu_seconds() for member in store.members) - before, time.monotonic() - began

    count = 2000
    idle, idle_seconds = cpu_of(lambda: time.sleep(5))
    busy, seconds = cpu_of(lambda: store.send_all(("GET", path.format(at * 7919 % 10_000), b"") for at in range(count)))
    return (busy - idle * seconds / idle_seconds) / count


def main() -> None:
    parts = [name for name in vars(Measurements) if not name.startswith("_")]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("annulus", help="path of the binary")
    parser.add_argument("--older", help="another binary to compare with")
    parser.add_argument("--gib", type=float, default=8, help="size of the largest store's values (default: 8)")
    parser.add_argument("--only", nargs="+", choices=parts, default=parts, help="parts to measure")
    arguments = parser.parse_args()
    measurements = Measurements(arguments.annulus, arguments.older, arguments.gib)
    for part in arguments.only:
        getattr(measurements, part)()


if __name__ == "__main__":
    main()

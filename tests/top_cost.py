#!/usr/bin/env python3
"""Compares the CPU time for each request of a build that counts requests, and of one that does not: tests/top_cost.py BASELINE ANNULUS.

The difference is smaller than the changes in the speed of a shared machine. So two stores run at the same time on one core, under full load
from another core, and each round has new stores. Needs Linux, two cores, and the ports 21000 to 22202. docs/benchmarks.md describes the baseline.
"""

import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

BASELINE, CURRENT = sys.argv[1:3]
# The control shows the noise.
PROGRAMS = {"counting": CURRENT, "watched": CURRENT, "control": BASELINE}
STORE_CORE, LOAD_CORE = sorted(os.sched_getaffinity(0))[:2]
ROUNDS = 8
RUN_SECONDS = "4"
OPERATIONS = ("get", "put")


class Store:
    def __init__(self, stack: ExitStack, program: str, port: int) -> None:
        self.endpoint = f"--endpoint=127.0.0.1:{port}"
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.description = folder / "data/dev.json"
        # Stores that run the same file would share its code in the caches of the CPU, and be faster than the others.
        copy = str(shutil.copy(program, folder / "annulus"))
        start(stack, [copy, "dev", "--data", str(folder / "data"), "--client-port", str(port)])

    def cpu_seconds(self) -> float:
        members = json.loads(self.description.read_text())["members"]
        threads = (thread for member in members for thread in Path(f"/proc/{member['pid']}/task").glob("*/schedstat"))
        return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9

    def bench(self, *flags: str) -> subprocess.Popen[bytes]:
        command = [CURRENT, "bench", self.endpoint, "--keys", "10000", "-o", "json", *flags]
        return subprocess.Popen(command, stdout=subprocess.PIPE)


def start(stack: ExitStack, command: list[str]) -> None:
    process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
    stack.callback(process.terminate)


def costs(stores: list[Store], *flags: str) -> list[float]:
    """Returns the CPU time of each store, divided by its rate."""
    before = [store.cpu_seconds() for store in stores]
    loads = [store.bench(*flags) for store in stores]
    rates = [float(json.loads(load.communicate()[0])["per_second"]) for load in loads]
    return [(store.cpu_seconds() - used) / rate for store, used, rate in zip(stores, before, rates, strict=True)]


def measure(name: str, is_first: bool) -> dict[str, float]:
    """Returns the cost of each operation, divided by that of the baseline."""
    order = [name, "baseline"] if is_first else ["baseline", name]
    with ExitStack() as stack:
        os.sched_setaffinity(0, {STORE_CORE})
        stores = [Store(stack, PROGRAMS.get(store, BASELINE), 21000 + 1000 * at) for at, store in enumerate(order)]
        os.sched_setaffinity(0, {LOAD_CORE})
        # The stores start, and their leaders spread over the members.
        time.sleep(5)
        if name == "watched":
            start(stack, [CURRENT, "top", "--watch", stores[order.index(name)].endpoint])
        costs(stores, "--op", "get", "--fill", "--secs", "1")
        found = {op: dict(zip(order, costs(stores, "--op", op, "--secs", RUN_SECONDS), strict=True)) for op in OPERATIONS}
        return {op: cost[name] / cost["baseline"] for op, cost in found.items()}


def main() -> None:
    for name in PROGRAMS:
        rounds = [measure(name, is_first=at % 2 == 0) for at in range(ROUNDS)]
        for op in OPERATIONS:
            low, median, high = statistics.quantiles(found[op] for found in rounds)
            print(f"{op}, {name}: {median:.3f} times the CPU time of the baseline (quartiles {low:.3f} and {high:.3f})", flush=True)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Compares the CPU time for each request of a build that counts requests, and of one that does not: tests/top_cost.py OLDER-ANNULUS ANNULUS.

The difference is smaller than the changes in the speed of a shared machine. So both stores run at the same time, with the same rate of
requests, and each round has new stores. `annulus top` refreshes all the time. Needs Linux, and the ports 21000 to 22202.
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

OLDER, CURRENT = sys.argv[1:3]
ROUNDS = 7
RUN_SECONDS = "5"
# Requests per second for each store. Two cores serve both.
RATES = {"get": "20000", "put": "4000"}


class Store:
    def __init__(self, stack: ExitStack, program: str, port: int) -> None:
        self.endpoint = f"--endpoint=127.0.0.1:{port}"
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.description = folder / "dev.json"
        start(stack, [program, "dev", "--data", str(folder), "--client-port", str(port)])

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


def measure() -> dict[str, float]:
    with ExitStack() as stack:
        stores = [Store(stack, OLDER, 21000), Store(stack, CURRENT, 22000)]
        # The stores start, and their leaders spread over the members.
        time.sleep(5)
        start(stack, [CURRENT, "top", "--watch", stores[1].endpoint])
        costs(stores, "--op", "get", "--fill", "--secs", "1")
        found = {op: costs(stores, "--op", op, "--rate", rate, "--secs", RUN_SECONDS) for op, rate in RATES.items()}
        return {op: current / older for op, (older, current) in found.items()}


def main() -> None:
    rounds = [measure() for _ in range(ROUNDS)]
    for op in RATES:
        low, median, high = statistics.quantiles(found[op] for found in rounds)
        print(f"{op}: {median:.3f} times the CPU time of the older build (quartiles {low:.3f} and {high:.3f})")


if __name__ == "__main__":
    main()

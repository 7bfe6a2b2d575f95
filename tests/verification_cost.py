#!/usr/bin/env python3
"""Compares puts, and gets that miss the cache, of two builds: tests/verification_cost.py OLDER-ANNULUS ANNULUS.

Starts one store of each build, and measures them in turns with the load of the second. Needs Linux, and the ports 21000 to 22202.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

OLDER, CURRENT = sys.argv[1:3]
# Many short rounds, because the speed of a shared machine changes within seconds.
ROUNDS = 15
RUN_SECONDS = "4"
# The 100,000 keys of the load take about 30 times the cache.
SETTINGS = {"ANNULUS_CACHE_BYTES": "1MiB", "ANNULUS_OVERLAY_MAX_AGE": "1s"}


class Store:
    def __init__(self, stack: ExitStack, program: str, port: int) -> None:
        self.port = port
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        command = [program, "dev", "--data", str(folder), "--client-port", str(port)]
        process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL, env=os.environ | SETTINGS))
        stack.callback(process.terminate)
        while not (folder / "dev.json").exists():
            if process.poll() is not None:
                sys.exit(f"the store of {program} did not start")
            time.sleep(0.2)
        # Leaders spread over the members.
        time.sleep(5)

    def bench(self, operation: str, *flags: str) -> float:
        command = [CURRENT, "bench", "-e", f"127.0.0.1:{self.port}", "--op", operation, "--secs", RUN_SECONDS]
        output = subprocess.check_output([*command, "-o", "json", *flags])
        if operation == "put" or flags:
            # The last checkpoint must not slow down the other store.
            time.sleep(1.5)
        return float(json.loads(output)["per_second"])


def ratio(older: Store, current: Store, operation: str, number: int) -> float:
    """Measures one round. The store that goes first alternates."""
    rates = {store: store.bench(operation) for store in ([older, current] if number % 2 else [current, older])}
    return rates[current] / rates[older]


def main() -> None:
    with ExitStack() as stack:
        older, current = Store(stack, OLDER, 21000), Store(stack, CURRENT, 22000)
        for store in (older, current):
            store.bench("get", "--fill")
        for operation in ["get", "put"]:
            low, median, high = statistics.quantiles(ratio(older, current, operation, n) for n in range(ROUNDS))
            print(f"{operation}: {median:.2f} times the older build (quartiles {low:.2f} and {high:.2f})", flush=True)


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures moments, backups and restores: tests/backup_cost.py PATH-OF-ANNULUS URL.

URL is an empty folder of a bucket, and the environment has its endpoint and credentials. Needs Linux, 15 GiB of disk space,
and the ports 21000 to 21202.
"""

import base64
import json
import os
import random
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

ANNULUS, URL = sys.argv[1:3]
ENDPOINT = "127.0.0.1:21000"
KEYS = 262_144
VALUE_BYTES = 4096
MOMENTS = 200
LOAD_SECONDS = 15
ROUNDS = 3


def start(*arguments: str) -> subprocess.Popen[bytes]:
    command = [ANNULUS, *arguments, "--endpoint", ENDPOINT, "--output", "json"]
    return subprocess.Popen(command, stdout=subprocess.PIPE)


def result(process: subprocess.Popen[bytes]) -> Any:
    output, _ = process.communicate()
    if process.returncode:
        sys.exit(f"{process.args!r} has failed")
    return json.loads(output)


@contextmanager
def new_store() -> Iterator[list[int]]:
    """Runs a store of three members, and yields their process ids."""
    with tempfile.TemporaryDirectory() as folder:
        command = [ANNULUS, "dev", "--data", folder, "--client-port", ENDPOINT.split(":")[1]]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                description = Path(folder, "dev.json")
                while not description.exists():
                    if process.poll() is not None:
                        sys.exit("the store did not start")
                    time.sleep(0.2)
                # Leaders spread over the members.
                time.sleep(5)
                yield [member["pid"] for member in json.loads(description.read_text())["members"]]
            finally:
                process.terminate()


def write_random_values(numbers: Iterable[int]) -> None:
    with subprocess.Popen([ANNULUS, "import", "--endpoint", ENDPOINT], stdin=subprocess.PIPE) as process:
        assert process.stdin
        for number in numbers:
            line = {"key": f"data/{number:09}", "value_base64": base64.b64encode(os.urandom(VALUE_BYTES)).decode()}
            process.stdin.write(json.dumps(line).encode() + b"\n")
    if process.returncode:
        sys.exit("the import has failed")


def transfer(what: str, members: list[int], *arguments: str) -> Any:
    """Runs `annulus backup`, and prints its speed and the highest growth of a member's memory."""

    def resident() -> list[int]:
        pages = (int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in members)
        return [count * os.sysconf("SC_PAGE_SIZE") for count in pages]

    before, growth, process = resident(), 0, start("backup", *arguments)
    while process.poll() is None:
        growth = max(growth, *(now - then for now, then in zip(resident(), before, strict=True)))
        time.sleep(0.05)
    done = result(process)
    rate = done["bytes"] / done["seconds"] / 1e6
    print(f"{what}: {done['seconds']:.1f} s, {rate:.0f} MB/s; memory {max(before) / 1e6:.0f} + {growth / 1e6:.0f} MB")
    return done


def puts(*flags: str) -> subprocess.Popen[bytes]:
    return start("bench", "--op", "put", *flags)


def p99_ms(load: subprocess.Popen[bytes]) -> float:
    return float(result(load)["operations"]["put"]["latency_us"]["p99"]) / 1000


def measure_pauses() -> None:
    load, moments = puts("--secs", "3600"), []
    time.sleep(2)
    for _ in range(MOMENTS):
        with urllib.request.urlopen(f"http://{ENDPOINT}/v1/moments", b'{"keep_ms": 1}') as response:
            moments.append(json.load(response))
        time.sleep(0.1)
    load.terminate()
    load.communicate()
    pauses = statistics.quantiles((moment["pause_ms"] for moment in moments), n=100)
    attempts = [moment["attempts"] for moment in moments]
    print(f"pause at full load: p50 {pauses[49]:.1f} ms, p99 {pauses[98]:.1f} ms")
    print(f"attempts for a moment: mean {statistics.mean(attempts):.2f}, at most {max(attempts)}")


def measure_latency() -> None:
    half = str(int(result(puts("--secs", "5"))["per_second"] / 2))
    flags = ("--rate", half, "--secs", str(LOAD_SECONDS))
    for number in range(ROUNDS):
        alone = p99_ms(puts(*flags))
        # Another URL has no chunks to reuse.
        backup = start("backup", "create", f"{URL}/load-{number}", "--name", "load")
        began = time.monotonic()
        during = p99_ms(puts(*flags))
        state = "still running" if backup.poll() is None else "finished"
        result(backup)
        took = time.monotonic() - began
        print(f"p99 at {half} puts/s: {alone:.1f} ms alone, {during:.1f} ms with a backup ({state}; {took:.0f} s)")
        subprocess.run([ANNULUS, "backup", "delete", f"{URL}/load-{number}", "--name", "load"], check=True)


def main() -> None:
    with new_store() as members:
        write_random_values(range(KEYS))
        # The store counts as idle after 30 s.
        time.sleep(35)
        first = transfer("first backup", members, "create", f"{URL}/idle", "--name", "first")
        write_random_values(random.sample(range(KEYS), KEYS // 100))
        time.sleep(35)
        second = transfer("second backup", members, "create", f"{URL}/idle", "--name", "second")
        print(f"the second backup uploaded {100 * second['uploaded_bytes'] / first['bytes']:.1f} % of the bytes")
        measure_pauses()
        measure_latency()
    with new_store() as members:
        transfer("restore", members, "restore", f"{URL}/idle")


if __name__ == "__main__":
    main()

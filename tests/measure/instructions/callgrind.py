"""Runs programs under Callgrind, the form of Cachegrind that can count only a function or a period."""

import subprocess
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

# The options that simulate caches. Fixed sizes make the misses independent of the machine: size, ways and bytes of a line.
CACHES = ["--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=1048576,16,64"]


@dataclass(frozen=True)
class Counts:
    """The average work of one operation."""

    instructions: float
    system_calls: float
    # Misses of a simulated second-level cache.
    cache_misses: float


def command(output: Path, *options: str) -> list[str]:
    """Returns the start of a command line whose profile is written to `output`."""
    files = [f"--callgrind-out-file={output}", f"--log-file={output}.log", "--compress-strings=no"]
    return ["valgrind", "--tool=callgrind", "--collect-systime=yes", *files, *options]


def control(pid: int, *words: str) -> None:
    """Sends a command to a running Callgrind, and waits for its end."""
    subprocess.run(["vgdb", f"--pid={pid}", *words], check=True, capture_output=True, timeout=120)


def read(profile: Path, operations: int, excluded: str = "") -> Counts:
    """Divides the totals of a profile by the number of operations. Calls of functions that start with `excluded` don't count."""
    events: list[str] = []
    totals: Counter[str] = Counter()
    caller = callee = ""
    lines = iter(profile.read_text().splitlines())
    for line in lines:
        name, _, rest = line.partition(": " if line.startswith(("events:", "totals:")) else "=")
        if name == "events":
            events = rest.split()
        elif name == "totals":
            # A line omits zeros at its end.
            totals.update(dict(zip(events, map(int, rest.split()), strict=False)))
        elif name == "fn":
            caller = rest
        elif name == "cfn":
            callee = rest
        elif name == "calls" and excluded and callee.startswith(excluded) and not caller.startswith(excluded):
            totals.subtract(dict(zip(events, map(int, next(lines).split()[1:]), strict=False)))
    if not totals["Ir"]:
        raise RuntimeError(f"{profile} has no instructions; the program may lack its symbols")
    misses = totals["ILmr"] + totals["DLmr"] + totals["DLmw"]
    return Counts(totals["Ir"] / operations, totals["sysCount"] / operations, misses / operations)

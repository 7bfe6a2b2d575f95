#!/usr/bin/env python3
"""Prints the instructions of each operation. Fails if one needs over 3 % more than instructions.txt records.

ANNULUS_REWRITE=1 records the current counts. tests/README.md describes the method.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import callgrind
import member

ROOT = Path(__file__).resolve().parents[3]
RECORD = Path(__file__).with_name("instructions.txt")
TOLERANCE = 0.03
CORE_LOADS = ("get", "put", "idempotent-put", "lock-and-unlock", "transaction")
# The counts need the symbols of both programs.
BUILDS = {
    "annulus": ["rustc", "--package=annulus", "--bin=annulus", "--", "-Cstrip=none"],
    "annulus-work": ["build", "--package=annulus", "--package=annulus-simulator", "--bin=annulus-work"],
}


def build(folder: Path) -> Path:
    """Copies the programs into the folder, because a concurrent build can replace one with a file without symbols."""
    for program, (command, *arguments) in BUILDS.items():
        subprocess.run(["cargo", command, "--quiet", "--release", "--no-default-features", *arguments], cwd=ROOT, check=True)
        shutil.copy(ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release" / program, folder)
    return folder


def count_core(program: Path, load: str, profile: Path, options: list[str]) -> callgrind.Counts:
    command = [
        *callgrind.command(profile, *options, "--instr-atstart=no", "--toggle-collect=annulus_work::member_code"),
        str(program),
        load,
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout and process.stdout.readline(), f"{program} has ended before its load"
        callgrind.control(process.pid, "instrumentation", "on")
        operations = int(process.communicate()[0])
    return callgrind.read(profile, operations, excluded="<annulus_simulator::disk::OpenFile as ")


def measure(programs: Path, folder: Path, words: list[str], options: list[str]) -> Iterator[tuple[str, callgrind.Counts, Path]]:
    """Yields the name, the counts and the profile of each load whose name has one of the words."""

    def is_wanted(name: str) -> bool:
        return not words or any(word in name for word in words)

    for load in (load for load in CORE_LOADS if is_wanted(f"core-{load}")):
        yield f"core-{load}", count_core(programs / "annulus-work", load, folder / load, options), folder / load
    if any(is_wanted(f"edge-{load}") for load in member.PLAIN | member.WITH_TOKEN):
        for load, counts, profile in member.count(programs / "annulus", folder, options, lambda load: is_wanted(f"edge-{load}")):
            yield f"edge-{load}", counts, profile


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", help="count only the operations whose names contain one of these, such as core or put")
    parser.add_argument("--programs", type=Path, help="use annulus and annulus-work in this folder, instead of building them")
    parser.add_argument("--profiles", type=Path, help="keep the profile of each operation in this folder, for callgrind_annotate")
    parser.add_argument("--caches", action="store_true", help="also count the misses of a simulated cache, which is much slower")
    arguments = parser.parse_args()
    if not shutil.which("valgrind"):
        parser.error("valgrind is not on the PATH. Install it with your package manager")
    rewrites = "ANNULUS_REWRITE" in os.environ
    recorded = {name: int(count) for name, count in map(str.split, RECORD.read_text().splitlines())}
    counted, grown = {}, []
    print(f"{'operation':32} {'instructions':>12} {'change':>8} {'system calls':>13}" + "  cache misses" * arguments.caches)
    with tempfile.TemporaryDirectory(prefix="annulus-instructions-") as folder:
        programs = arguments.programs or build(Path(folder))
        for name, counts, profile in measure(
            programs.resolve(), Path(folder), arguments.words, callgrind.CACHES if arguments.caches else []
        ):
            counted[name] = round(counts.instructions)
            change = counts.instructions / recorded[name] - 1 if name in recorded else float("inf")
            misses = f"{counts.cache_misses:14.1f}" if arguments.caches else ""
            print(f"{name:32} {counted[name]:12,} {change:+8.1%} {counts.system_calls:13.1f}{misses}", flush=True)
            if change > TOLERANCE:
                grown.append(name)
            if arguments.profiles:
                arguments.profiles.mkdir(parents=True, exist_ok=True)
                shutil.copy(profile, arguments.profiles / name)
    if not counted:
        parser.error(f"no operation has one of these words. The operations are in {RECORD}")
    if rewrites:
        RECORD.write_text("".join(f"{name} {count}\n" for name, count in (recorded | counted).items()))
    elif grown:
        remedy = "If that is intended, or caused by a new compiler, run this again with ANNULUS_REWRITE=1"
        print(f"These operations need more instructions than recorded: {', '.join(grown)}. {remedy}.", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())

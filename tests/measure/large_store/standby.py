"""Measures a standby: its first copy, its lag under load, a switchover under load, and a promotion after a disaster."""

import json
import tempfile
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from store import GIB, MIB, Store, new_store, result, until

INTERVAL_SECONDS = 10
LOAD_SECONDS = 80


def role(store: Store) -> Any:
    return json.loads(store.members[0].fetch("/admin/v1/role?quick=true"))


def lag_seconds(store: Store) -> float:
    return float(time.time() - role(store)["point"]["time_ms"] / 1000)


def accepts_write(store: Store) -> bool:
    with urllib.request.urlopen(
        urllib.request.Request(f"http://{store.members[0].client}/v1/kv/probe", b"", method="PUT"),
        timeout=5,
    ):
        return True


def follow(store: Store, folder: str) -> float:
    """Starts the follower, and returns the seconds until the standby has a point."""
    store.start("standby", "follow", folder)
    return until("the standby has a point", lambda: "point" in role(store), pause=0.1)


def measure(program: str, total_bytes: float, report: Callable[[str], None]) -> None:
    with (
        tempfile.TemporaryDirectory() as folder,
        new_store(program, program) as primary,
        new_store(program, program, number=1) as standby,
    ):
        primary.fill(total_bytes, 4096)
        rate = int(primary.run("bench", "--op", "put", "--secs", "10")["per_second"] / 2)
        primary.start(
            "backup",
            "create",
            folder,
            "--continuous",
            "--interval",
            f"{INTERVAL_SECONDS}s",
        )
        until(
            "the archive has a backup",
            lambda: any(Path(folder).glob("backups/*/*.manifest")),
        )
        seconds, peak = (
            follow(standby, folder),
            max(member.peak_memory_bytes() for member in standby.members),
        )
        report(f"first copy of {total_bytes / GIB:.1f} GiB: {seconds:.1f} s, peak memory {peak / MIB:.0f} MiB")
        until("the standby has caught up", lambda: lag_seconds(standby) < INTERVAL_SECONDS)

        load, lags = (
            primary.start("bench", "--op", "put", "--rate", str(rate), "--secs", str(LOAD_SECONDS)),
            [],
        )
        while load.poll() is None:
            lags.append(lag_seconds(standby))
            time.sleep(0.2)
        halves = [max(lags[: len(lags) // 2]), max(lags[len(lags) // 2 :])]
        report(f"highest lag at {result(load)['per_second']:.0f} of {rate} puts/s: {halves[0]:.1f} s, then {halves[1]:.1f} s")

        primary.start("bench", "--op", "put", "--rate", str(rate), "--secs", str(LOAD_SECONDS))
        time.sleep(1.5 * INTERVAL_SECONDS)
        began = time.monotonic()
        primary.run("standby", "hand-over", folder, "--yes")
        primary.loads[-2].kill()
        handed_over = time.monotonic() - began
        standby.run("standby", "promote", folder, "--planned", "--yes")
        until(
            "the new primary accepts a write",
            lambda: accepts_write(standby),
            pause=0.01,
        )
        report(f"switchover under that load: {time.monotonic() - began:.1f} s, of which {handed_over:.1f} s for the hand-over")

        standby.start("backup", "create", folder, "--continuous")
        report(f"backup of the new primary, and its comparison with the old one: {follow(primary, folder):.1f} s")
        for member in standby.members:
            member.kill()
        began = time.monotonic()
        primary.run("standby", "promote", folder, "--yes")
        until(
            "the promoted store accepts a write",
            lambda: accepts_write(primary),
            pause=0.01,
        )
        report(f"promotion after a disaster: {time.monotonic() - began:.2f} s")


def promote_copy(program: str, total_bytes: float, value_bytes: int, report: Callable[[str], None]) -> None:
    """Promotes the standby of a deleted store."""
    with tempfile.TemporaryDirectory() as folder:
        with new_store(program, program) as primary:
            primary.fill(total_bytes, value_bytes)
            primary.run("backup", "create", folder)
        with new_store(program, program) as standby:
            copied = follow(standby, folder)
            began = time.monotonic()
            standby.run("standby", "promote", folder, "--yes")
            until("the promoted store accepts a write", lambda: accepts_write(standby), pause=0.01)
            report(f"{total_bytes / GIB:.1f} GiB: first copy {copied:.1f} s, promotion {time.monotonic() - began:.2f} s")

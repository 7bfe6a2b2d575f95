"""Gets and puts in a store whose data is much larger than the memory of its members."""

import subprocess
import sys
import time
from pathlib import Path

from store import MIB, Member, Store, until

# Puts must last for more than one checkpoint.
SECONDS = {"get": "15", "put": "40"}
# Members use the kernel's cache only while ordinary reads are quick. So this delays each page that their own cache lacks.
SLOW_DISK = """
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>
ssize_t pread64(int file, void *buffer, size_t bytes, off_t offset) {
    nanosleep(&(struct timespec){.tv_nsec = 1000000}, NULL);
    return syscall(SYS_pread64, file, buffer, bytes, offset);
}
"""


def measure(store: Store, keys: int) -> None:
    """Exits after an election, a failed request or the end of a member."""
    run_loads(store, keys, "this disk")
    library = store.folder / "slow_disk.so"
    command = ["cc", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o", str(library), "-x", "c", "-"]
    subprocess.run(command, input=SLOW_DISK, text=True, check=True)
    for member in store.members:
        member.process.terminate()
        member.process.wait()
        member.command = ["env", f"LD_PRELOAD={library}", *member.command]
        member.start()
        member.until_ready()
    run_loads(store, keys, "1 ms more")


def run_loads(store: Store, keys: int, disk: str) -> None:
    def total(name: str) -> float:
        return sum(member.metric(name) for member in store.members)

    until("the earlier writes are in the database", lambda: total("lane_overlay_bytes") < MIB)
    # Leaderships return after a restart.
    elections = -1.0
    while elections != (elections := total("elections_total")):
        time.sleep(10)
    for operation in ("get", "put"):
        for flags in ([], ["--skewed"]):
            load = ["bench", "--op", operation, "--keys", str(keys), *flags]
            warm_up = store.run(*load, "--secs", "8")
            pages = sum(map(device_pages, store.members))
            output = store.run(*load, "--secs", SECONDS[operation])
            each = (sum(map(device_pages, store.members)) - pages) / output["operations"][operation]["count"]
            p99_ms = output["operations"][operation]["latency_us"]["p99"] / 1000
            costs = f"{each:.2f} pages from the device for each"
            print(f"{disk}, {operation} {flags}: {output['per_second']:.0f}/s, p99 {p99_ms:.0f} ms, {costs}", flush=True)
            if warm_up["errors"] or output["errors"]:
                sys.exit(f"requests have failed: {warm_up['errors']}, {output['errors']}")
    if total("elections_total") != elections:
        sys.exit("the load has caused an election")
    peak, size = max(member.peak_memory_bytes() for member in store.members), store.members[0].disk_bytes()
    print(f"{disk}: no election, peak memory {peak / MIB:.0f} MiB, {size / MIB:.0f} MiB on each volume", flush=True)


def device_pages(member: Member) -> int:
    return int(Path(f"/proc/{member.process.pid}/io").read_text().split("\nread_bytes:")[1].split()[0]) // 4096

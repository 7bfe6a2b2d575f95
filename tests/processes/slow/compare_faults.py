"""Prints the table of docs/benchmarks.md that compares Annulus and etcd while their leader is slow."""

import base64
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext

import slow_faults as faults
from slow_load import after, longest_pause_s, percentile_s, run_load
from slow_store import Member, annulus, etcd

SECONDS = 30
Fault = Callable[[list[Member]], AbstractContextManager[None]]
FAULTS: dict[str, Fault] = {
    "no fault": lambda _: nullcontext(),
    "syncs that never return": lambda members: faults.slow_syncs(members[0], faults.HUNG_MS),
    "syncs of 0.4 s": lambda members: faults.slow_syncs(members[0], 400),
    "the CPU for 10 of each 200 ms": lambda members: faults.starved_cpu(members[0]),
    "no link to one other member": lambda members: faults.cut_link(members[0], members[1]),
    "a freeze of 2 s every 6 s": lambda members: faults.freezes(members[0]),
    "a full log pipe": lambda members: faults.full_log_pipe(members[0]),
}


def put(member: Member, number: int) -> None:
    key = base64.b64encode(f"key-{number}".encode()).decode()
    member.send("POST /v3/kv/put", {"key": key, "value": key})


def measure(store: AbstractContextManager[list[Member]], fault: Fault) -> str:
    with store as members, fault(members):
        results = run_load(members, put, SECONDS)
    failed = sum(result.error is not None for result in results)
    p99_ms = 1000 * percentile_s(0.99, after(SECONDS / 2, results))
    return f"{failed:,} | {longest_pause_s(results):.1f} s | {p99_ms:,.0f} ms"


if __name__ == "__main__":
    print("| the leader has | Annulus: failed | longest pause | p99 | etcd: failed | longest pause | p99 |")
    print("| --- |" + " ---: |" * 6)
    for title, fault in FAULTS.items():
        print(f"| {title} | {measure(annulus(), fault)} | {measure(etcd(), fault)} |", flush=True)

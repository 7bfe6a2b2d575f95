"""Prints the costs of large ranges in Annulus and etcd, and the effect of ten times more counts than each store can serve."""

import statistics
import time
import timeit
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus

from slow_load import overload, percentile_s, run_load
from slow_store import Member, annulus, etcd, until
from test_overload import COUNT, encoded, puts

BATCHES = 1000
LOAD_S = 20
# A client that has its response within this time keeps its rate.
INTERVAL_S = 4
ALL_KEYS = {"key": encoded("key/"), "range_end": encoded("key0")}


def count(_: int) -> tuple[str, object]:
    return "POST /v3/kv/range", COUNT["request_range"]


def renew(member: Member, _: int) -> None:
    member.send("POST /v3/lease/keepalive", {"ID": 1}, timeout_s=10)


def median_time(member: Member, request: object) -> str:
    times = timeit.repeat(lambda: member.send("POST /v3/kv/range", request, timeout_s=60), number=1, repeat=41)
    return f"{statistics.median(times) * 1000:.1f} ms"


def measure(members: list[Member]) -> Iterator[tuple[str, str]]:
    leader = members[0]
    for batch in range(BATCHES):
        leader.send("POST /v3/kv/txn", {"success": puts(batch)}, timeout_s=10)
    leader.send("POST /v3/lease/grant", {"ID": 1, "TTL": 600})
    highest = overload(members, count, 12, LOAD_S)[HTTPStatus.OK] / LOAD_S
    yield "Count of 128,000 keys", median_time(leader, COUNT["request_range"])
    yield "Counts per second, with 12 clients", f"{highest:.0f}"
    with ThreadPoolExecutor() as threads:
        renewals = threads.submit(run_load, members, renew, LOAD_S)
        statuses = overload(members, count, int(10 * highest * INTERVAL_S), LOAD_S, INTERVAL_S)
        ended = time.monotonic()
        until("the store recovers", lambda: leader.send(*count(0), timeout_s=0.5), 300)
        recovery_s = time.monotonic() - ended
    yield "The same, with ten times as many requests", f"{statuses[HTTPStatus.OK] / LOAD_S:.0f}"
    yield "p99 of renewals during that load", f"{percentile_s(0.99, renewals.result()):.2f} s"
    yield "Time after that load until a count takes less than 0.5 s", f"{recovery_s:.1f} s"
    leader.send("POST /v3/kv/deleterange", ALL_KEYS | {"range_end": encoded("key/999")}, timeout_s=60)
    yield "First key, after all but the last 128 are deleted", median_time(leader, ALL_KEYS | {"limit": 1})


def main() -> None:
    with annulus() as members:
        ours = dict(measure(members))
    print("| | Annulus | etcd |\n| --- | ---: | ---: |")
    with etcd() as members:
        for name, theirs in measure(members):
            print(f"| {name} | {ours[name]} | {theirs} |", flush=True)


if __name__ == "__main__":
    main()

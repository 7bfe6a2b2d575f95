"""The responses of a store with 1,000 members and 4,096 partitions, which is too large to run in a test."""

import random
import time

MEMBERS, PARTITIONS, ZONES, MOVES = 1000, 4096, 5, 20
SILENT, LEADERLESS = 777, 4095


def member_id(number: int) -> str:
    return f"{number:016x}"


def ring() -> object:
    members = [
        {"id": member_id(n), "name": f"store-{n}", "zone": f"zone-{n % ZONES}", "state": "active", "client_address": f"store-{n}.test:7070"}
        for n in range(MEMBERS)
    ]
    choices = random.Random(1)
    assignments = []
    for partition in range(PARTITIONS):
        replicas = [member_id(number) for number in choices.sample(range(MEMBERS), 3)]
        leader: dict[str, object] = {"leader": None, "leaderless": True} if partition == LEADERLESS else {"leader": replicas[0]}
        assignments.append({"partition": partition, "replicas": replicas, **leader})
    moves = [{"group": 200 * n + 1, "partition": 200 * n, "from": member_id(37 * n), "to": member_id(999 - n)} for n in range(MOVES)]
    sizes = {"epoch": 2**63 + 1, "partitions": PARTITIONS, "replication_factor": 3}
    return {"cluster": "large", **sizes, "members": members, "assignments": assignments, "moves": moves}


def overview() -> object:
    """Each member serves 100 requests per second."""
    time_ms = time.time_ns() // 1_000_000
    requests = time_ms // 10
    counters = {"time_ms": 10 * requests, "requests": requests, "errors": 0, "limited": 0, "latency_counts": [0, requests, 0]}
    disk = {"disk_bytes_free": 60 << 30, "disk_bytes_total": 100 << 30, "data_bytes": 39 << 30}
    report = {"version": "1.0.0", "ready": True, "uptime_seconds": time_ms // 1000 % 10**7, **disk, **counters}
    members = [
        {"id": member_id(n), "name": f"store-{n}", **({"error": "connection refused"} if n == SILENT else {"report": report})}
        for n in range(MEMBERS)
    ]
    return {"latency_bounds_ms": [1, 2], "members": members}

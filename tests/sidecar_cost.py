#!/usr/bin/env python3
"""Measures the latency that a sidecar adds to a get and a put, and its CPU time per request.

    tests/sidecar_cost.py STORE SIDECAR PID [REQUESTS]

STORE is the client address of any member. SIDECAR and PID are the sidecar's address and process id. Requests use persistent connections
and alternate between the key's leader and the sidecar, so that noise affects both equally. CPU time is summed over all threads.
"""

import glob
import hashlib
import json
import socket
import sys
import time
import urllib.request

KEY = "sidecar-cost"
PUT = f"PUT /v1/kv/{KEY} HTTP/1.1\r\nHost: x\r\nContent-Length: 100\r\n\r\n".encode() + b"v" * 100
GET = f"GET /v1/kv/{KEY} HTTP/1.1\r\nHost: x\r\n\r\n".encode()


def leader(store: str) -> str:
    """The client address of the member that leads the key's partition."""
    with urllib.request.urlopen(f"http://{store}/v1/ring") as response:
        ring = json.load(response)
    bits = ring["partitions"].bit_length() - 1
    digest = hashlib.sha256(KEY.encode()).digest()
    partition = int.from_bytes(digest[:8], "big") >> (64 - bits)
    leads = next(it["leader"] for it in ring["assignments"] if it["partition"] == partition)
    return str(next(it["client_address"] for it in ring["members"] if it["id"] == leads))


def connected(address: str) -> socket.socket:
    host, port = address.rsplit(":", 1)
    stream = socket.create_connection((host, int(port)))
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return stream


def send(stream: socket.socket, request: bytes) -> None:
    stream.sendall(request)
    read = b""
    while b"\r\n\r\n" not in read:
        read += stream.recv(65536)
    head, body = read.split(b"\r\n\r\n", 1)
    lengths = [int(line.split(b":")[1]) for line in head.lower().split(b"\r\n") if line.startswith(b"content-length")]
    while len(body) < sum(lengths):
        body += stream.recv(65536)
    assert head.split(b" ")[1].startswith(b"2"), head


def latencies(streams: tuple[socket.socket, socket.socket], request: bytes, count: int) -> list[list[float]]:
    """Alternates between two streams and returns the sorted latencies of each, in seconds."""
    took: tuple[list[float], list[float]] = ([], [])
    for at in range(count):
        for which in (0, 1) if at % 2 else (1, 0):
            began = time.perf_counter()
            send(streams[which], request)
            took[which].append(time.perf_counter() - began)
    return [sorted(each) for each in took]


def cpu_ns(pid: str) -> int:
    return sum(int(open(path).read().split()[0]) for path in glob.glob(f"/proc/{pid}/task/*/schedstat"))


def main() -> None:
    store, sidecar, pid = sys.argv[1:4]
    count = int(sys.argv[4]) if len(sys.argv) > 4 else 4000
    streams = (connected(leader(store)), connected(sidecar))
    send(streams[0], PUT)
    for name, request in (("get", GET), ("put", PUT)):
        latencies(streams, request, 300)
        of_leader, of_sidecar = latencies(streams, request, count)
        for quantile in (0.5, 0.99):
            direct, through = (each[int(count * quantile)] * 1e3 for each in (of_leader, of_sidecar))
            print(f"{name} p{quantile * 100:.0f}: {direct:.3f} ms, through the sidecar {through - direct:.3f} ms more")
        for depth in (1, 8):
            several = [connected(sidecar) for _ in range(depth)]
            for stream in several:
                send(stream, request)
            before = cpu_ns(pid)
            for _ in range(count // depth):
                for stream in several:
                    stream.sendall(request)
                for stream in several:
                    stream.recv(65536)
            spent = (cpu_ns(pid) - before) / (count // depth * depth) / 1000
            print(f"{name}, {depth} connections: {spent:.1f} us of CPU time per request")


if __name__ == "__main__":
    main()

#!/usr/bin/env python3
"""Measures the cost of TLS and access rules: tests/tls_cost.py PATH-OF-ANNULUS.

Starts one store with TLS and 10,000 rules, and one without, and measures them in turns. Needs Linux, and the ports 21000 to 22202.
"""

import hashlib
import json
import os
import secrets
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from contextlib import ExitStack
from pathlib import Path

ANNULUS = sys.argv[1]
# Many rounds, because the speed of a shared machine changes within seconds.
ROUNDS = 11
# Long enough that the handshakes at the start of a run hardly count.
RUN_SECONDS = "8"
IDLE_CONNECTIONS = 900
HANDSHAKES = 3000
# The lengths of a static token and of a ServiceAccount token.
TOKEN_BYTES = (64, 1200)


class Store:
    def __init__(self, stack: ExitStack, port: int, *flags: str) -> None:
        self.port = port
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        command = [ANNULUS, "dev", "--data", str(self.folder), "--client-port", str(port), *flags]
        process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        stack.callback(process.terminate)
        while not (self.folder / "dev.json").exists():
            if process.poll() is not None:
                sys.exit("the store did not start")
            time.sleep(0.2)
        # Leaders spread over the members.
        time.sleep(5)
        self.dev = json.loads((self.folder / "dev.json").read_text())
        self.proc = Path(f"/proc/{self.dev['members'][0]['pid']}")
        self.tls = ssl.create_default_context(cafile=self.dev["ca"]) if flags else None
        self.token = ""

    def add_rules(self) -> None:
        headers = {"Authorization": "Bearer " + Path(self.dev["token_file"]).read_text().strip()}
        url = f"https://127.0.0.1:{self.port + 100}/admin/v1/policy"
        body = json.load(urllib.request.urlopen(urllib.request.Request(url, None, headers), context=self.tls))
        for length in TOKEN_BYTES:
            self.token = secrets.token_hex(length // 2)
            (self.folder / str(length)).write_text(self.token)
            digest = hashlib.sha256(self.token.encode()).hexdigest()
            body["policy"]["tokens"].append({"user": "load", "sha256": digest})
        for prefix in ["bench", *(f"team-{number}/" for number in range(9999))]:
            allow = [{"keys": prefix, "can": ["read", "write"]}]
            body["policy"]["rules"][prefix] = {"subjects": [{"user": "load"}], "allow": allow}
        request = urllib.request.Request(url, json.dumps(body).encode(), headers, method="PUT")
        urllib.request.urlopen(request, context=self.tls).close()
        # Members apply the rules, and write a checkpoint.
        time.sleep(10)

    def connect(self) -> socket.socket:
        connection = socket.create_connection(("127.0.0.1", self.port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.tls:
            connection = self.tls.wrap_socket(connection, server_hostname="127.0.0.1")
        head = f"HEAD /v1/kv/bench?consistency=stale HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {self.token}"
        connection.sendall(f"{head}\r\n\r\n".encode())
        assert connection.recv(4096).startswith(b"HTTP/1.1 404")
        return connection

    def cpu_seconds(self) -> float:
        return sum(map(int, (self.proc / "stat").read_text().split()[13:15])) / os.sysconf("SC_CLK_TCK")

    def resident_bytes(self) -> int:
        return int((self.proc / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    def bench(self, operation: str, token_bytes: int, *flags: str) -> float:
        command = [ANNULUS, "bench", "-e", f"127.0.0.1:{self.port}", "--op", operation, "--secs", RUN_SECONDS]
        if self.tls:
            command += ["--ca", self.dev["ca"], "--token-file", str(self.folder / str(token_bytes))]
        output = subprocess.check_output([*command, "--keys", "10000", "-o", "json", *flags])
        return float(json.loads(output)["per_second"])


def measure_connections(name: str, store: Store) -> None:
    with ExitStack() as stack:
        sizes = []
        # The first half uses memory that the allocator already has.
        for _ in range(2):
            for _ in range(IDLE_CONNECTIONS // 2):
                stack.enter_context(store.connect())
            sizes.append(store.resident_bytes())
    print(f"{name}: {(sizes[1] - sizes[0]) / (IDLE_CONNECTIONS // 2) / 1000:.1f} KB per idle connection")
    before = store.cpu_seconds()
    for _ in range(HANDSHAKES):
        store.connect().close()
    print(f"{name}: {HANDSHAKES / (store.cpu_seconds() - before):.0f} new connections per CPU second")


def main() -> None:
    with ExitStack() as stack:
        plain, secured = Store(stack, 21000), Store(stack, 22000, "--tls")
        secured.add_rules()
        for name, store in [("plain", plain), ("TLS", secured)]:
            measure_connections(name, store)
            store.bench("get", TOKEN_BYTES[0], "--fill")
        for operation in ["put", "get"]:
            rounds = [
                [plain.bench(operation, 0), *(secured.bench(operation, length) for length in TOKEN_BYTES)]
                for _ in range(ROUNDS)
            ]
            print(f"{operation}, plain: {statistics.median(rates[0] for rates in rounds):.0f} per second")
            for column, length in enumerate(TOKEN_BYTES, 1):
                low, median, high = statistics.quantiles(rates[column] / rates[0] for rates in rounds)
                print(f"{operation}, token of {length} bytes: {median:.2f} (quartiles {low:.2f} and {high:.2f})")


if __name__ == "__main__":
    main()

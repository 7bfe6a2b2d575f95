"""A store of local processes, and the loads that measure it."""

import hashlib
import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

MIB = 1 << 20
GIB = 1 << 30
FIRST_PORT = 21000
MEMBER_FIELDS = ["id", "name", "zone", "weight", "client_address", "peer_address", "admin_address"]
CONNECTIONS = 8
KEYS_PER_TRANSACTION = 128
# A body, with its method and path.
Request = tuple[str, str, bytes]


def until(what: str, condition: Callable[[], object], seconds: float = 3600, pause: float = 0.2) -> float:
    """Waits for a condition, and returns the seconds that this took. A failed connection counts as false."""
    began = time.monotonic()
    while time.monotonic() - began < seconds:
        with suppress(OSError):
            if condition():
                return time.monotonic() - began
        time.sleep(pause)
    sys.exit(f"waited {seconds} s until {what}")


def partition_of(key: str, partitions: int) -> int:
    return int.from_bytes(hashlib.sha256(key.encode()).digest()[:8], "big") * partitions >> 64


def transactions(numbers: Iterable[int], name: Callable[[int], str] = "bench/{:012}".format, partitions: int = 128) -> Iterator[Request]:
    """Puts the keys of the benchmark, many of one partition at a time."""

    def request(keys: list[str]) -> Request:
        puts = ",".join(f'{{"put":{{"key":"{key}","value":"{"x" * 256}"}}}}' for key in keys)
        return "POST", "/v1/txn", f'{{"then":[{puts}]}}'.encode()

    waiting: defaultdict[int, list[str]] = defaultdict(list)
    for key in map(name, numbers):
        partition = partition_of(key, partitions)
        waiting[partition].append(key)
        if len(waiting[partition]) == KEYS_PER_TRANSACTION:
            yield request(waiting.pop(partition))
    yield from map(request, waiting.values())


class Member:
    def __init__(self, program: str, folder: Path, number: int, group: Path | None, first_port: int) -> None:
        self.name, self.data, self.group = (f"node-{number}", folder / f"node-{number}", group)
        self.client, self.admin, peer = (f"127.0.0.1:{first_port + step + number}" for step in (0, 100, 200))
        self.command = [program, "node", "--name", self.name, "--data", str(self.data)]
        self.command += ["--client-listen", self.client, "--admin-listen", self.admin, "--peer-listen", peer]
        self.start()

    def start(self) -> None:
        join = ["sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(self.group)] if self.group else []
        with self.data.with_suffix(".log").open("ab") as log:
            self.process = subprocess.Popen(join + self.command, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    def fetch(self, path: str, body: object = None) -> bytes:
        data = None if body is None else json.dumps(body).encode()
        with urllib.request.urlopen(f"http://{self.admin}{path}", data, timeout=60) as response:
            return bytes(response.read())

    def status(self) -> Any:
        until(f"{self.name} responds", lambda: self.fetch("/admin/v1/status"), 60)
        return json.loads(self.fetch("/admin/v1/status"))

    def until_ready(self) -> float:
        return until(f"{self.name} is ready", lambda: self.fetch("/readyz") is not None, pause=0.02)

    def metric(self, name: str) -> float:
        lines = self.fetch("/metrics").decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if line.startswith(f"annulus_{name}"))

    def disk_bytes(self) -> int:
        """Returns the space of the database files, without the reserve and the WAL."""
        return sum(file.stat().st_blocks * 512 for file in self.data.glob("lane-*/state.redb"))

    def cpu_seconds(self) -> float:
        threads = Path(f"/proc/{self.process.pid}/task").glob("*/schedstat")
        return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9

    def peak_memory_bytes(self) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.split("VmHWM:")[1].split()[0]) * 1024


class Store:
    def __init__(self, program: str, command_line: str, folder: Path, memory_bytes: int | None, number: int = 0) -> None:
        """Stores that exist at the same time need different numbers, from 0 to 9."""
        self.first_port = FIRST_PORT + 10 * number
        self.program, self.command_line, self.folder, self.memory_bytes = (program, command_line, folder, memory_bytes)
        self.members: list[Member] = []
        self.loads: list[subprocess.Popen[bytes]] = []

    def start_member(self) -> Member:
        number = len(self.members) + 1
        group = memory_group(f"{self.folder.name}-{number}", self.memory_bytes) if self.memory_bytes else None
        self.members.append(Member(self.program, self.folder, number, group, self.first_port))
        self.members[-1].status()
        return self.members[-1]

    def bootstrap(self, partitions: int) -> None:
        statuses = [self.start_member().status() for _ in range(3)]
        members = [{field: status[field] for field in MEMBER_FIELDS} for status in statuses]
        body = {"cluster": str(uuid.uuid4()), "partitions": partitions, "replication_factor": 3, "members": members}
        self.members[0].fetch("/admin/v1/bootstrap", body)
        for member in self.members:
            member.until_ready()
        # Leaders spread over the members, and the format level rises.
        time.sleep(5)

    def start(self, *arguments: str) -> subprocess.Popen[bytes]:
        endpoints = ",".join(member.client for member in self.members)
        command = [self.command_line, *arguments, "--endpoint", endpoints, "--output", "json"]
        self.loads.append(subprocess.Popen(command, stdout=subprocess.PIPE))
        return self.loads[-1]

    def run(self, *arguments: str) -> Any:
        return result(self.start(*arguments))

    def fill(self, total_bytes: float, value_bytes: int) -> float:
        """Writes this many bytes of values under `data/`, and returns the bytes per second."""
        keys, began = int(total_bytes) // value_bytes, time.monotonic()
        flags = ["--prefix", "data/", "--keys", str(keys), "--value", str(value_bytes)]
        self.run("bench", "--fill", *flags, "--op", "get", "--secs", "1")
        return keys * value_bytes / (time.monotonic() - began - 1)

    def send_all(self, requests: Iterable[Request]) -> None:
        """Sends idempotent requests over several connections. Repeats those that the store is too busy for."""
        remaining, lock = iter(requests), threading.Lock()

        def take() -> Request | None:
            with lock:
                return next(remaining, None)

        def send(number: int) -> None:
            connection = http.client.HTTPConnection(self.members[number % 3].client, timeout=60)
            while request := take():
                for _ in range(1000):
                    connection.request(*request)
                    response = connection.getresponse()
                    text = response.read()
                    if response.status not in (429, 503):
                        break
                    time.sleep(0.05)
                if response.status >= 300:
                    sys.exit(f"{request[:2]}: {text!r}")

        with ThreadPoolExecutor(CONNECTIONS) as pool:
            list(pool.map(send, range(CONNECTIONS)))

    def is_settled(self) -> bool:
        return bool(json.loads(self.members[0].fetch("/admin/v1/plan"))["settled"])

    def rest(self) -> None:
        """Waits until the checkpoints have ended, and the space of the files is steady."""
        until("the runs are merged", lambda: not any(member.metric("lane_runs") for member in self.members), pause=1)
        before = 0
        while abs((now := sum(member.disk_bytes() for member in self.members)) - before) > now / 100:
            before = now
            time.sleep(12)


def result(process: subprocess.Popen[bytes]) -> Any:
    output, _ = process.communicate()
    if process.returncode:
        sys.exit(f"{process.args!r} has failed")
    return json.loads(output)


def memory_group(name: str, limit_bytes: int) -> Path:
    """Creates a control group of version 1 or 2. Only root may do that."""
    root = Path("/sys/fs/cgroup")
    is_version_1 = (root / "memory").is_dir()
    group = root / "memory" / name if is_version_1 else root / name
    group.mkdir()
    (group / ("memory.limit_in_bytes" if is_version_1 else "memory.max")).write_text(str(limit_bytes))
    return group


@contextmanager
def new_store(program: str, command_line: str, partitions: int = 128, memory_bytes: int | None = None, number: int = 0) -> Iterator[Store]:
    """Runs three members of `program`, and then deletes their data. After a failure, it keeps their logs."""
    store = Store(program, command_line, Path(tempfile.mkdtemp(prefix="annulus-")), memory_bytes, number)
    try:
        store.bootstrap(partitions)
        yield store
    except BaseException:
        print(f"the logs are in {store.folder}", file=sys.stderr)
        raise
    finally:
        for load in store.loads:
            load.kill()
        for member in store.members:
            member.kill()
            shutil.rmtree(member.data, ignore_errors=True)
            if member.group:
                member.group.rmdir()
        os.sync()
    shutil.rmtree(store.folder)

"""Three members of Annulus or etcd, each in its own network namespace."""

import http.client
import json
import os
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any

CLIENT_PORT, ADMIN_PORT, PEER_PORT = 7070, 7071, 7072
IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
PARTITIONS = 16
TIMEOUT_S = 2.0


class RequestError(Exception):
    """A request got an error, or no response in time."""


@dataclass
class Member:
    """A process. Its network namespace has its name."""

    name: str
    ip: str
    pid: int = 0
    failed_probes: int = 0
    log: list[bytes] = field(default_factory=list)
    # While this lock is held, the pipe of the log is not read.
    log_reader: threading.Lock = field(default_factory=threading.Lock)

    def send(self, request: str, body: object = None, port: int = CLIENT_PORT, timeout_s: float = TIMEOUT_S) -> bytes:
        """Sends a request such as `GET /readyz` on a new connection, and returns the body of its response."""
        connection = http.client.HTTPConnection(self.ip, port, timeout=timeout_s)
        method, path = request.split()
        try:
            connection.request(method, path, None if body is None else json.dumps(body).encode())
            response = connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as error:
            raise RequestError(f"{self.name}: {request}: {error!r}") from error
        finally:
            connection.close()
        if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            raise RequestError(f"{self.name}: {request}: {response.status} {content!r}")
        return content

    def json(self, request: str, body: object = None, port: int = CLIENT_PORT) -> dict[str, Any]:
        return dict(json.loads(self.send(request, body, port)))

    def status(self) -> dict[str, Any]:
        return self.json("GET /admin/v1/status", port=ADMIN_PORT)

    def is_ready(self) -> bool:
        with suppress(RequestError):
            return bool(self.send("GET /readyz", timeout_s=1))
        self.failed_probes += 1
        return False


def until[Found](what: str, attempt: Callable[[], Found | None], limit_s: float = 60) -> Found:
    """Repeats an attempt until its result is true."""
    deadline = time.monotonic() + limit_s
    while time.monotonic() < deadline:
        with suppress(RequestError):
            if found := attempt():
                return found
        time.sleep(0.1)
    raise AssertionError(f"not within {limit_s} s: {what}")


def metric(members: list[Member], name: str) -> float:
    lines = [line for member in members for line in member.send("GET /metrics").decode().splitlines()]
    return sum(float(line.split()[-1]) for line in lines if line.startswith(f"annulus_{name}"))


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


@contextmanager
def network() -> Iterator[list[Member]]:
    """Connects three namespaces to a bridge."""
    if os.getpid() != 1:
        raise SystemExit("This program changes its network and its mounts. Start it with tests/processes/slow/run.")
    members = [Member(f"node-{number}", address) for number, address in enumerate(IPS, 1)]
    with ExitStack() as stack:
        subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/run"], check=True)
        ip("link add switch up type bridge")
        stack.callback(ip, "link delete switch")
        ip("address add 192.0.2.254/24 dev switch")
        for member in members:
            ip(f"netns add {member.name}")
            stack.callback(ip, f"netns delete {member.name}")
            ip(f"link add {member.name} up master switch type veth peer name eth0 netns {member.name}")
            stack.callback(ip, f"link delete {member.name}")
            for setting in (f"address add {member.ip}/24 dev eth0", "link set eth0 up", "link set lo up"):
                ip(f"-netns {member.name} {setting}")
        yield members


@contextmanager
def running(member: Member, command: list[str], environment: Mapping[str, str]) -> Iterator[None]:
    """Runs a member in a temporary folder in memory, so that only the test makes its disk slow."""

    def read_log() -> None:
        for line in process.stderr or ():
            with member.log_reader:
                member.log.append(line)

    command, variables = ["ip", "netns", "exec", member.name, *command], {"PATH": os.environ["PATH"], **environment}
    with (
        tempfile.TemporaryDirectory(prefix="annulus-", dir="/dev/shm") as folder,
        subprocess.Popen(command, cwd=folder, env=variables, stderr=subprocess.PIPE) as process,
    ):
        member.pid, reader = process.pid, threading.Thread(target=read_log)
        reader.start()
        try:
            yield
        finally:
            process.kill()
            reader.join()


@contextmanager
def annulus(**environment: str) -> Iterator[list[Member]]:
    """Runs a store of `ANNULUS_BIN`. The first member leads the keyspace."""
    with network() as members, ExitStack() as stack:
        for member in members:
            ports = {"client": CLIENT_PORT, "admin": ADMIN_PORT, "peer": PEER_PORT}
            flags = [f"--{name}-listen={member.ip}:{port}" for name, port in ports.items()]
            command = [os.environ["ANNULUS_BIN"], "node", "--name", member.name, "--data", "data", *flags]
            stack.enter_context(running(member, command, environment))
        fields = ("id", "name", "zone", "weight", "client_address", "peer_address", "admin_address")
        statuses = [until("a member responds", member.status) for member in members]
        listed = [{name: status[name] for name in fields} for status in statuses]
        first = {"cluster": str(uuid.uuid4()), "partitions": PARTITIONS, "replication_factor": 3, "members": listed}
        members[0].send("POST /admin/v1/bootstrap", first, ADMIN_PORT, timeout_s=30)
        until("the leaders are balanced", lambda: all(it.status()["leaders"] >= PARTITIONS // 3 for it in members))
        yield leader_first(members)


@contextmanager
def etcd() -> Iterator[list[Member]]:
    """Runs the etcd on the PATH with its default timeouts. The first member is the leader."""
    with network() as members, ExitStack() as stack:
        peers = ",".join(f"{member.name}=http://{member.ip}:{PEER_PORT}" for member in members)
        for member in members:
            client, peer = f"http://{member.ip}:{CLIENT_PORT}", f"http://{member.ip}:{PEER_PORT}"
            command = ["etcd", "--name", member.name, "--initial-cluster", peers]
            command += ["--listen-client-urls", client, "--advertise-client-urls", client]
            command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
            stack.enter_context(running(member, command, {}))
        yield leader_first(members)


def leader_first(members: list[Member]) -> list[Member]:
    def leads(member: Member) -> bool:
        status = member.json("POST /v3/maintenance/status", {})
        return bool(status["header"]["member_id"] == status.get("leader"))

    until("a put succeeds", lambda: members[0].send("POST /v3/kv/put", {"key": "AA=="}))
    until("all members are ready", lambda: all(member.is_ready() for member in members))
    leader = until("the keyspace has a leader", lambda: next(filter(leads, members), None))
    return sorted(members, key=lambda member: member is not leader)

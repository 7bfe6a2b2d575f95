"""A store of local processes. Each member advertises the address of its proxy, and the test itself bypasses the proxies."""

import atexit
import hashlib
import http.client
import itertools
import json
import os
import shutil
import signal
import subprocess
import tempfile
import uuid
from collections.abc import Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

from tcp_proxy import Port, Proxy
from waiting import PATIENCE_SECONDS, until

MEMBER_FIELDS = ["id", "name", "zone", "weight", "client_address", "peer_address", "admin_address"]
TRANSACTION_KEYS = 100


def store_program() -> Path:
    if not os.environ.get("ANNULUS_BIN"):
        raise AssertionError("set ANNULUS_BIN to the path of the program `annulus`")
    return Path(os.environ["ANNULUS_BIN"]).absolute()


def environment(variables: Mapping[str, str]) -> dict[str, str]:
    """Returns the environment of a child process. It inherits no settings of the developer."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("ANNULUS_")}
    return {**inherited, "no_proxy": "*", "NO_PROXY": "*", **variables}


@dataclass
class Response:
    status: int
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


def send(port: Port, method: str, path: str, body: object = None) -> Response | None:
    """Sends one request with a JSON body. Returns `None` after a temporary failure."""
    with closing(http.client.HTTPConnection(*port.pair, timeout=PATIENCE_SECONDS)) as connection:
        try:
            connection.request(method, path, None if body is None else json.dumps(body))
            received = connection.getresponse()
            response = Response(received.status, received.read())
        except OSError, http.client.HTTPException:
            return None
    is_temporary = response.status >= 500 or response.status == 429 or b"problems/update-unfinished" in response.body
    return None if is_temporary else response


class Member:
    def __init__(self, name: str, folder: Path, settings: Mapping[str, str]) -> None:
        self.name, self.data, self.log = name, folder / name, folder / f"{name}.log"
        self.client_port, self.admin_port, self._peer_port = Port(), Port(), Port()
        self.proxy = Proxy(self.client_port)
        self.is_frozen = False
        self._process: subprocess.Popen[bytes] | None = None
        self._settings = {
            "ANNULUS_NAME": name,
            "ANNULUS_DATA": str(self.data),
            "ANNULUS_LANES": "1",
            "ANNULUS_CLIENT_LISTEN": self.client_port.address,
            "ANNULUS_CLIENT_ADVERTISE": self.proxy.address,
            "ANNULUS_ADMIN_LISTEN": self.admin_port.address,
            "ANNULUS_PEER_LISTEN": self._peer_port.address,
            **settings,
        }

    @property
    def is_running(self) -> bool:
        return self._process is not None and not self.is_frozen

    def run(self) -> None:
        """Starts the process, or continues it if it is frozen."""
        if self._process is None:
            with self.log.open("ab") as log:
                command = [str(store_program()), "node"]
                self._process = subprocess.Popen(command, env=environment(self._settings), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self._process.send_signal(signal.SIGCONT)
        self.is_frozen = False

    def freeze(self) -> None:
        assert self._process, f"{self.name} is not running"
        self.is_frozen = True
        self._process.send_signal(signal.SIGSTOP)

    def kill(self) -> None:
        """Kills the process. Its advertised address refuses connections until the proxy forwards again."""
        process, self._process = self._process, None
        if process:
            process.kill()
            process.wait()
        self.proxy.refuse()

    def format_level(self) -> int:
        """A new store starts at 0, and rises to the level of its members in one step."""
        response = send(self.admin_port, "GET", "/admin/v1/plan")
        return int(response.json()["format_level"]) if response else 0

    def status(self) -> Any:
        def fetch() -> Response | None:
            assert self._process and self._process.poll() is None, f"{self.name} has exited:\n{self.log.read_text()[-2000:]}"
            return send(self.admin_port, "GET", "/admin/v1/status")

        return until(f"{self.name} responds", fetch).json()

    def close(self) -> None:
        self.kill()
        self.proxy.close()
        for port in (self.client_port, self.admin_port, self._peer_port):
            port.close()


class Store:
    """Each member has a replica of every partition. `settings` are environment variables of the members."""

    def __init__(self, members: int = 3, partitions: int = 8, settings: Mapping[str, str] | None = None) -> None:
        self.partitions = partitions
        self.folder = Path(tempfile.mkdtemp(prefix="annulus-"))
        self.members = [Member(f"node-{number + 1}", self.folder, settings or {}) for number in range(members)]

    def __enter__(self) -> Store:
        # After Ctrl-C, unittest runs no cleanups, and a frozen member does not exit.
        atexit.register(self.__exit__)
        try:
            self.bootstrap()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        atexit.unregister(self.__exit__)
        for member in self.members:
            member.close()
        shutil.rmtree(self.folder)

    @property
    def proxies(self) -> list[Proxy]:
        return [member.proxy for member in self.members]

    @property
    def endpoints(self) -> list[str]:
        return [proxy.address for proxy in self.proxies]

    def bootstrap(self) -> None:
        """Creates a new store from empty members."""
        for member in self.members:
            member.run()
        statuses = [member.status() for member in self.members]
        members = [{field: status[field] for field in MEMBER_FIELDS} for status in statuses]
        body = {"cluster": str(uuid.uuid4()), "partitions": self.partitions, "replication_factor": len(members), "members": members}
        response = until("the store is created", lambda: send(self.members[0].admin_port, "POST", "/admin/v1/bootstrap", body))
        assert response.status < 300, response
        self.until_available()
        # Moments and watches are available when the members have agreed on their format level.
        until("the format level has risen", lambda: all(member.format_level() > 0 for member in self.members))

    def erase(self) -> None:
        """Kills all members, and deletes their data."""
        for member in self.members:
            member.kill()
            shutil.rmtree(member.data)

    def restart(self) -> None:
        """Kills all members, and starts them again. Clients can't connect until `reconnect`."""
        for member in self.members:
            member.kill()
        self.run_members()

    def run_members(self) -> None:
        """Ends all faults of the members."""
        for member in self.members:
            member.run()
        self.until_available()

    def disconnect(self) -> None:
        """Makes all advertised addresses refuse connections."""
        for proxy in self.proxies:
            proxy.refuse()

    def reconnect(self) -> None:
        """Ends all connections and faults of the proxies."""
        for proxy in self.proxies:
            proxy.forward()

    def until_available(self) -> None:
        """Waits until each running member can read all partitions."""

        def is_available() -> bool:
            responses = [send(member.client_port, "GET", "/v1/kv?limit=1&timeout=2s") for member in self.members if member.is_running]
            return all(response and response.status == 200 for response in responses)

        until("every partition has a leader", is_available)

    def command(self, *arguments: str, variables: Mapping[str, str]) -> str:
        """Runs the command line, and returns its output."""
        command = [str(store_program()), *arguments]
        result = subprocess.run(command, env=environment(variables), capture_output=True, text=True, timeout=2 * PATIENCE_SECONDS)
        assert result.returncode == 0, f"`annulus {' '.join(arguments)}` has failed: {result.stderr}"
        return result.stdout

    def request(self, method: str, path: str, body: object = None, also: tuple[int, ...] = ()) -> Response:
        """Repeats a request until a running member responds. Its status must be a success, or be listed in `also`."""

        def attempt() -> Response | None:
            return send(next(member for member in self.members if member.is_running).client_port, method, path, body)

        response = until(f"the store responds to {method} {path[:100]}", attempt)
        assert response.status < 300 or response.status in also, f"{method} {path[:100]}: {response}"
        return response

    def write(self, values: Mapping[str, str | None]) -> None:
        """Puts keys exactly once, and deletes those with `None`. Up to `TRANSACTION_KEYS` keys change atomically."""
        writes = [{"delete": {"key": key}} if value is None else {"put": {"key": key, "value": value}} for key, value in values.items()]
        name = uuid.uuid4().hex
        for first in range(0, len(writes), TRANSACTION_KEYS):
            self.request("POST", "/v1/txn", {"id": f"{name}-{first}", "then": writes[first : first + TRANSACTION_KEYS]})
        # Until then, a new watch can get these writes as changes, and not in its reset.
        until("the transactions are closed", lambda: name.encode() not in self.request("GET", "/v1/txns").body)

    def get(self, key: str) -> str | None:
        response = self.request("GET", f"/v1/kv/{quote(key)}", also=(404,))
        return None if response.status == 404 else response.body.decode()

    def listing(self, prefix: str) -> Any:
        return self.request("GET", f"/v1/kv?values=true&limit=1000&prefix={quote(prefix)}").json()

    def values(self, prefix: str) -> dict[str, str]:
        return {item["key"]: item["value"] for item in self.listing(prefix)["items"]}

    def acquire(self, name: str) -> int:
        """Acquires a free lock for ten minutes, and returns its token."""
        self.request("POST", f"/v1/locks/{name}", {"owner": "test", "ttl_ms": 600_000}, also=(423,))
        (holder,) = self._lock(name)["holders"]
        assert holder["owner"] == "test", f"the lock {name} is not free: {holder}"
        return int(holder["token"])

    def release(self, name: str, token: int) -> None:
        self.request("DELETE", f"/v1/locks/{name}?token={token}")

    def tokens(self, name: str) -> list[int]:
        """Returns the tokens of the holders of a lock."""
        return [holder["token"] for holder in self._lock(name).get("holders", [])]

    def has_waiters(self, name: str) -> bool:
        return bool(self._lock(name).get("waiting_count"))

    def leaders(self) -> list[Member]:
        """Returns the leader of each partition."""

        def fetch() -> list[Member] | None:
            ring = self.request("GET", "/v1/ring").json()
            by_name = {member.name: member for member in self.members}
            by_id = {member["id"]: by_name[member["name"]] for member in ring["members"]}
            ids = [assignment["leader"] for assignment in ring["assignments"]]
            return [by_id[leader] for leader in ids] if all(ids) else None

        return until("the ring names all leaders", fetch)

    def name_in(self, partition: int, prefix: str) -> str:
        """Returns a name for a key or a lock in this partition."""
        names = (f"{prefix}{number}" for number in itertools.count())
        return next(name for name in names if self.partition_of(name) == partition)

    def partition_of(self, name: str) -> int:
        return int.from_bytes(hashlib.sha256(name.encode()).digest()[:8], "big") * self.partitions >> 64

    def _lock(self, name: str) -> Any:
        return self.request("GET", f"/v1/locks/{name}", also=(404,)).json()

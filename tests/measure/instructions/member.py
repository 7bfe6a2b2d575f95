"""Counts the edge of a real member, while one client sends requests on one connection."""

import http.client
import json
import os
import socket
import ssl
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import callgrind

KEYS = 32
VALUE = "v" * 256
OPERATIONS = 8 * KEYS
# At a lower rate than 500 per second, each request is a sample for `top`. So their share does not depend on the machine.
SECONDS_PER_REQUEST = 1 / 400
PERIODS = 3
PATIENCE_SECONDS = 120
# The function that polls the tasks of clients. Other threads and timers are outside it, and their work depends on the clock.
EDGE = "<annulus_node::client_tasks::Sliced<*> as core::future::future::Future>::poll"
# A client's task sometimes runs a round of the lane.
ROUND = "<annulus_node::runtime::rounds::Rounds>::round"
# No checkpoint starts, ticks are rare, and no request counts as slow.
SETTINGS = {"LANES": "1", "ELECTION_TIMEOUT": "10s", "OVERLAY_MAX_AGE": "1d", "SLOW_REQUEST_THRESHOLD": "1m"}
RULE = 'spec: {subjects: [{user: load}], allow: [{keys: "", can: [read, write]}]}'


class Client:
    """One connection."""

    def __init__(self, connection: http.client.HTTPConnection, headers: Mapping[str, str]) -> None:
        connection.connect()
        self._connection, self._headers = connection, {"Host": f"{connection.host}:{connection.port}", **headers}

    def send(self, method: str, path: str, body: object = None, headers: Mapping[str, str] | None = None) -> bytes:
        """Sends the head and the body in one write. With two, the number of the member's reads would depend on the scheduler."""
        text = "" if body is None else body if isinstance(body, str) else json.dumps(body)
        fields = {**self._headers, **(headers or {}), **({"Content-Length": str(len(text.encode()))} if text else {})}
        lines = [f"{method} {path} HTTP/1.1", *(f"{name}: {value}" for name, value in fields.items()), "", text]
        self._connection.send("\r\n".join(lines).encode())
        response = http.client.HTTPResponse(self._connection.sock)
        response.begin()
        content = response.read()
        if response.status >= 300 or b'"problem":{' in content:
            raise ConnectionError(f"{method} {path}: {response.status} {content[:500]!r}")
        time.sleep(SECONDS_PER_REQUEST)
        return content


def get(client: Client, key: str) -> None:
    client.send("GET", f"/v1/kv/{key}")


def put(client: Client, key: str) -> None:
    client.send("PUT", f"/v1/kv/{key}", VALUE)


def idempotent_put(client: Client, key: str) -> None:
    client.send("PUT", f"/v1/kv/{key}", VALUE, {"Idempotency-Key": uuid.uuid4().hex})


def lock_and_unlock(client: Client, key: str) -> None:
    token = json.loads(client.send("POST", f"/v1/locks/{key}", {"owner": "load", "ttl_ms": 600_000}))["token"]
    client.send("DELETE", f"/v1/locks/{key}?token={token}")


def transaction(client: Client, key: str) -> None:
    """With one partition, this has the work of the edge, but no two-phase commit."""
    client.send("POST", "/v1/txn", {"then": [{"put": {"key": name, "value": VALUE}} for name in (key, key + "-b")]})


def keyspace_put(client: Client, key: str) -> None:
    """Uses JSON. The texts are valid base64."""
    client.send("POST", "/v3/kv/put", {"key": key.replace("-", "+"), "value": VALUE})


def batch_of(item: Callable[[str], Any]) -> Callable[[Client, str], None]:
    """Returns a load that sends all keys in one batch."""

    def send(client: Client, key: str) -> None:
        if key == key_of(0):
            client.send("POST", "/v1/batch", {"items": [item(key_of(number)) for number in range(KEYS)]})
        time.sleep(SECONDS_PER_REQUEST)

    return send


Load = Callable[[Client, str], None]
PLAIN: dict[str, Load] = {
    "put": put,
    "get": get,
    "lock-and-unlock": lock_and_unlock,
    "transaction": transaction,
    "keyspace-put": keyspace_put,
    "batched-put": batch_of(lambda key: {"put": {"key": key, "value": VALUE}}),
    "batched-get": batch_of(lambda key: {"get": {"key": key}}),
}
WITH_TOKEN: dict[str, Load] = {"tls-token-get": get, "tls-token-idempotent-put": idempotent_put}


def key_of(number: int) -> str:
    return f"bench-{number % KEYS:06}"


class Member:
    """A store of one member and one partition."""

    def __init__(self, program: Path, folder: Path, addresses: list[str]) -> None:
        self._program, self._folder = program, folder
        self._client_address, self._admin_address, _ = self._addresses = addresses
        self._certificates, self._profile, self._dumps = folder / "certs", folder / "member", 0
        self._process: subprocess.Popen[bytes]

    def _run(self, *arguments: str, text: str = "") -> None:
        files = {"CA": "ca.crt", "CERT": "admin.crt", "CERT_KEY": "admin.key"}
        variables = {f"ANNULUS_{name}": str(self._certificates / file) for name, file in files.items()}
        variables["ANNULUS_ENDPOINT"] = f"https://{self._client_address}"
        result = subprocess.run([self._program, *arguments], env=variables, input=text, text=True, check=False, capture_output=True)
        if result.returncode:
            raise RuntimeError(f"`annulus {' '.join(arguments)}` has failed: {result.stderr}")

    def _administer(self, *arguments: str, text: str = "") -> None:
        self._run(*arguments, "--timeout=60s", text=text)

    @contextmanager
    def running(self, options: list[str]) -> Iterator[None]:
        self._run("certs", "--dir", str(self._certificates))
        settings = {**SETTINGS, **dict(zip(("CLIENT_LISTEN", "ADMIN_LISTEN", "PEER_LISTEN"), self._addresses, strict=True))}
        files = {"TLS_CERT": "member.crt", "TLS_KEY": "member.key", "TLS_CA": "ca.crt"}
        settings |= {name: str(self._certificates / file) for name, file in files.items()}
        settings |= {"NAME": "counted", "DATA": str(self._folder / "data")}
        variables = {"PATH": os.environ["PATH"], **{f"ANNULUS_{name}": value for name, value in settings.items()}}
        command = [*callgrind.command(self._profile, *options, f"--toggle-collect={EDGE}"), str(self._program), "node"]
        with (self._folder / "log").open("w") as log, subprocess.Popen(command, env=variables, stdout=log, stderr=log) as process:
            try:
                self._process = process
                self._bootstrap()
                yield
            finally:
                process.kill()

    def _until(self, action: Callable[[], Any]) -> Any:
        deadline, failure = time.monotonic() + PATIENCE_SECONDS, ""
        while self._process.poll() is None and time.monotonic() < deadline:
            try:
                return action()
            except OSError as error:
                failure = str(error)
            time.sleep(0.2)
        logs = "".join((self._folder / name).read_text()[-2000:] for name in ("log", "member.log"))
        raise RuntimeError(f"the member has not started: {failure}\n{logs}")

    def _bootstrap(self) -> None:
        def admin() -> Client:
            return Client(http.client.HTTPConnection(self._admin_address, timeout=PATIENCE_SECONDS), {})

        status = json.loads(self._until(lambda: admin().send("GET", "/admin/v1/status")))
        member = {field: status[field] for field in ("id", "name", "zone", "weight", "client_address", "peer_address", "admin_address")}
        store = {"cluster": str(uuid.uuid4()), "partitions": 1, "replication_factor": 1, "members": [member]}
        admin().send("POST", "/admin/v1/bootstrap", store)
        # Keyspaces need a format level, which the store raises after its first election.
        self._until(lambda: keyspace_put(self.plain_client(), key_of(0)))

    def plain_client(self) -> Client:
        return Client(http.client.HTTPConnection(self._client_address, timeout=PATIENCE_SECONDS), {})

    def require_tokens(self) -> Callable[[], Client]:
        """Returns a function that connects with TLS and a token."""
        token = self._folder / "token"
        self._administer("security", "set", "--tls-members=Required")
        self._administer("access", "apply", "--name=load", "-f", "-", text=RULE)
        self._administer("access", "token", "create", "load", "--file", str(token))
        self._administer("security", "set", "--clients=Authenticated", "--tls-clients=Required")
        context = ssl.create_default_context(cafile=self._certificates / "ca.crt")
        headers = {"Authorization": f"Bearer {token.read_text().strip()}"}
        return lambda: Client(http.client.HTTPSConnection(self._client_address, timeout=PATIENCE_SECONDS, context=context), headers)

    def _profile_of(self, client: Client, load: Load, operations: int) -> Path:
        for number in range(operations):
            load(client, key_of(number))
        callgrind.control(self._process.pid, "dump")
        self._dumps += 1
        return self._profile.with_suffix(f".{self._dumps}")

    def count(self, client: Client, load: Load) -> tuple[callgrind.Counts, Path]:
        """Returns the counts and the profile of the period with the fewest instructions. A timer can only add some."""
        self._profile_of(client, load, 2 * KEYS)
        profiles = [self._profile_of(client, load, OPERATIONS) for _ in range(PERIODS)]
        results = [(callgrind.read(profile, OPERATIONS, excluded=ROUND), profile) for profile in profiles]
        return min(results, key=lambda result: result[0].instructions)


def count(
    program: Path, folder: Path, options: list[str], is_wanted: Callable[[str], bool]
) -> Iterator[tuple[str, callgrind.Counts, Path]]:
    """Yields the name, the counts and the profile of each wanted load."""
    with ExitStack() as stack:
        addresses = []
        for _ in range(3):
            # The port stays reserved, and the member can still listen on it.
            reservation = stack.enter_context(socket.socket())
            reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reservation.bind(("127.0.0.1", 0))
            addresses.append(f"127.0.0.1:{reservation.getsockname()[1]}")
        member = Member(program, folder, addresses)
        stack.enter_context(member.running(options))
        client = member.plain_client()
        for number in range(KEYS):
            put(client, key_of(number))
        for name in filter(is_wanted, PLAIN):
            yield name, *member.count(member.plain_client(), PLAIN[name])
        if names := list(filter(is_wanted, WITH_TOKEN)):
            connect = member.require_tokens()
            for name in names:
                yield name, *member.count(connect(), WITH_TOKEN[name])

"""Two stores of `annulus dev`, and a Prometheus that is set up as docs/monitoring.md describes it for users without Kubernetes."""

import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
import textwrap
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from commands import Json, fetch, run, start
from helm_chart import parse_yaml, plain_rules
from kubelet import start_network
from prometheus_server import Prometheus
from reused import ROOT, store_program, until

NAMESPACE = "production"
# The store of the manual, with TLS and three members.
SECURE = "demo"
# One member without TLS, backups and checks.
BARE = "bare"
# Prometheus scrapes only two members of the secure store under this name, and none under the next one.
PARTLY_SCRAPED, NOT_SCRAPED = "partly", "unreachable"
SECURE_PORT, BARE_PORT, UNUSED_PORT = 8070, 8470, 8870
QUOTA_KEYS = 10
DISK_BYTES = 4 << 30
# Replaces the ten minutes of the rules file.
ARCHIVE_LAG_SECONDS = 20
WAIT_SECONDS = 120
POLL_SECONDS = 0.4


def manual(language: str) -> str:
    """Returns a block of code from the section for users without Kubernetes."""
    section = (ROOT / "docs" / "monitoring.md").read_text().split("\n## Without Kubernetes\n")[1]
    (block,) = re.findall(rf"```{language}\n(.*?) *```", section, re.DOTALL)
    return textwrap.dedent(block)


def scrape_job(documented: Json, store: str, ports: list[int], has_tls: bool = True) -> Json:
    omitted = () if has_tls else ("scheme", "tls_config", "authorization")
    labels = {**documented["static_configs"][0]["labels"], "cluster": store}
    targets = [{"targets": [f"127.0.0.1:{port}" for port in ports], "labels": labels}]
    return {**{key: value for key, value in documented.items() if key not in omitted}, "job_name": store, "static_configs": targets}


class Standalone:
    """Everything runs until `stack` is closed."""

    def __init__(self, stack: ExitStack) -> None:
        start_network()
        self._stack, self.folder = stack, Path(tempfile.mkdtemp(prefix="annulus-"))
        stack.callback(shutil.rmtree, self.folder)
        # The disk of this machine may be full enough for an alert.
        run("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", self.folder)
        stack.callback(run, "umount", "--lazy", self.folder)
        self._start_store(SECURE, SECURE_PORT, 3, "--tls")
        self._start_store(BARE, BARE_PORT, 1)
        self.tls = self.folder / SECURE / "tls"
        self._variables = {
            "ANNULUS_ENDPOINT": f"https://127.0.0.1:{SECURE_PORT}",
            "ANNULUS_CA": str(self.tls / "ca.crt"),
            "ANNULUS_TOKEN_FILE": str(self.tls / "admin.token"),
            "PATH": f"{store_program().parent}:{os.environ['PATH']}",
        }
        shutil.copy(self.tls / "ca.crt", self.folder)
        self.shell(manual("sh"))
        rule = {"subjects": [{"user": "shop"}], "allow": [{"keys": "orders/", "can": ["write"]}]}
        quotas = {"quotas": [{"keys": "orders/", "maxKeys": QUOTA_KEYS}]}
        self.shell(f"echo '{json.dumps({'spec': {**rule, 'limits': quotas}})}' | annulus access apply --name shop -f -")
        self.shell("annulus keyspaces create config --quota 1MiB")
        self.prometheus = self._start_prometheus()

    def _start(self, name: str, arguments: list[str], variables: dict[str, str]) -> subprocess.Popen[bytes]:
        process = start([str(store_program()), *arguments], self.folder / f"{name}.log", variables)
        self._stack.callback(process.wait)
        self._stack.callback(process.terminate)
        return process

    def _start_store(self, name: str, port: int, members: int, *options: str) -> None:
        spec = {"replicas": members, "replicationFactor": members, "partitions": 4, "settings": {"checkInterval": "0s"}}
        file = self.folder / f"{name}.json"
        file.write_text(
            json.dumps({"apiVersion": "annulus.dev/v1alpha1", "kind": "StorageCluster", "metadata": {"name": name}, "spec": spec})
        )
        arguments = ["dev", "--file", str(file), "--data", str(self.folder / name), "--client-port", str(port), "--no-restart"]
        self._start(name, [*arguments, *options], {})
        self.until(f"{name} is ready", lambda: "Annulus is up" in (self.folder / f"{name}.log").read_text())

    def _start_prometheus(self) -> Prometheus:
        (settings,) = parse_yaml(manual("yaml"))
        (job,), ports = settings["scrape_configs"], [SECURE_PORT + index for index in range(3)]
        settings["scrape_configs"] = [
            scrape_job(job, SECURE, ports),
            scrape_job(job, BARE, [BARE_PORT], has_tls=False),
            scrape_job(job, PARTLY_SCRAPED, ports[:2]),
            scrape_job(job, NOT_SCRAPED, [UNUSED_PORT]),
        ]
        rules = [rule for group in plain_rules().values() for rule in group]
        rules = [{**rule, "expr": rule["expr"].replace("> 10 * 60 ", f"> {ARCHIVE_LAG_SECONDS} ")} for rule in rules]
        prometheus = Prometheus(settings, rules, self.folder)
        self._stack.callback(prometheus.process.wait)
        self._stack.callback(prometheus.process.kill)
        return prometheus

    def until[T](self, what: str, condition: Callable[[], T | None]) -> T:
        """Waits for a condition. A failure has the ends of the logs."""

        def attempt() -> T | None:
            result = condition()
            time.sleep(0 if result else POLL_SECONDS)
            return result

        try:
            return until(what, attempt, WAIT_SECONDS)
        except AssertionError as error:
            error.add_note("\n".join(f"{log.name}: {log.read_text()[-600:]}" for log in sorted(self.folder.glob("*.log"))))
            raise

    def shell(self, script: str) -> None:
        """Runs commands as the administrator of the secure store."""
        run("env", "-C", self.folder, *(f"{name}={value}" for name, value in self._variables.items()), "sh", "-ec", script)

    def request(self, method: str, path: str, body: object = None, token: str = "demo/tls/admin.token") -> int:
        """Sends a request to the secure store, and returns its status."""
        headers = {"Authorization": f"Bearer {(self.folder / token).read_text().strip()}"}
        return fetch(method, self._variables["ANNULUS_ENDPOINT"] + path, body, headers, (self.tls / "ca.crt").read_text()).status

    def start_archive(self) -> subprocess.Popen[bytes]:
        return self._start(
            "archive", ["backup", "create", str(self.folder / "archive"), "--continuous", "--interval", "1s"], self._variables
        )

    def kill_member(self, index: int) -> None:
        os.kill(json.loads((self.folder / SECURE / "dev.json").read_text())["members"][index]["pid"], signal.SIGKILL)

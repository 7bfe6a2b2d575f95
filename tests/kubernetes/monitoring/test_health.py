"""The command line, the plugin, the console and the condition Healthy show the same findings.

A proxy in front of a real member can replace its `/v1/health` by the examples of the crate annulus-health, which has one for each kind of
finding.
"""

import json
import re
import time
import unittest
from base64 import b64encode
from contextlib import ExitStack, closing
from functools import partial
from typing import ClassVar

from cluster import Cluster
from commands import Json, fetch, run
from relay import relay
from reused import ROOT, Tab, browser, store_program, until

NAMESPACE, STORE = "shop", "demo"
MEMBER_PORTS = {7070: "127.0.0.1:8070", 7071: "127.0.0.1:8071"}
FRONT, API_PORT = "127.0.0.1:7070", 6443
WAIT_SECONDS = 120
Findings = list[tuple[str, str, str]]

IN_CONSOLE = """[...document.querySelectorAll('.health [data-kind]')]
    .map((it) => [it.dataset.severity, it.dataset.kind, it.querySelector('.message').textContent])"""


def in_text(text: str) -> Findings:
    return re.findall(r"^(critical|warning|info) \(([a-z-]+)\): (.*)$", text, re.MULTILINE)


class HealthTest(unittest.TestCase):
    cluster: ClassVar[Cluster]
    tab: ClassVar[Tab]
    example: ClassVar[Json | None] = None

    @classmethod
    def setUpClass(cls) -> None:
        stack = cls.enterClassContext(ExitStack())
        cls.cluster = cluster = Cluster(stack, {}, [NAMESPACE])
        cluster.kubelet.variables = {"ANNULUS_CLIENT_LISTEN": MEMBER_PORTS[7070], "ANNULUS_ADMIN_LISTEN": MEMBER_PORTS[7071]}
        spec = {"replicas": 1, "replicationFactor": 1, "partitions": 2, "tls": {"members": "Off", "clients": "Off"}}
        cluster.api.create("StorageCluster", NAMESPACE, STORE, {"spec": spec})
        pods = until(
            "the pod has an address", lambda: [it for it in cluster.api.all("Pod", NAMESPACE) if "podIP" in it["status"]], WAIT_SECONDS
        )
        for host, port in [(pods[0]["status"]["podIP"], 7070), (pods[0]["status"]["podIP"], 7071), ("127.0.0.1", 7070)]:
            stack.enter_context(relay(host, port, partial(cls.to_member, port)))
        stack.enter_context(relay("127.0.0.1", API_PORT, cls.to_api_server))
        kubeconfig = cluster.api.kubeconfig.read_text().replace(cluster.api.url, f"http://127.0.0.1:{API_PORT}")
        (cluster.folder / "plugin.kubeconfig").write_text(kubeconfig)
        until("the store is available", lambda: cls.condition("Available").get("status") == "True", WAIT_SECONDS)
        cls.tab = stack.enter_context(closing(Tab(stack.enter_context(browser()))))

    @classmethod
    def to_member(cls, port: int, path: str) -> bytes | tuple[str, str]:
        return json.dumps(cls.example).encode() if cls.example and path == "/v1/health" else (MEMBER_PORTS[port], path)

    @classmethod
    def to_api_server(cls, path: str) -> bytes | tuple[str, str]:
        """The simulated API server has no proxy to pods."""
        to_pod = re.fullmatch(r".*/pods/[^/]+:(\d+)/proxy(.*)", path)
        return cls.to_member(int(to_pod[1]), to_pod[2]) if to_pod else (cls.cluster.api.url.removeprefix("http://"), path)

    @classmethod
    def condition(cls, kind: str) -> Json:
        """Also starts a round of the operator."""
        cls.cluster.api.patch("StorageCluster", NAMESPACE, STORE, {"metadata": {"annotations": {"wake": str(int(4 * time.monotonic()))}}})
        conditions = cls.cluster.api.get("StorageCluster", NAMESPACE, STORE).get("status", {}).get("conditions", [])
        return next((it for it in conditions if it["type"] == kind), {})

    def assert_all_tools_show(self, health: Json) -> None:
        findings = [(it["severity"], it["kind"], it["message"]) for it in health["findings"]]
        problems = [finding for finding in findings if finding[0] != "info"]
        plugin = ["kube", "status", "--kubeconfig", str(self.cluster.folder / "plugin.kubeconfig"), "--namespace", NAMESPACE]
        self.tab.open("about:blank")
        self.tab.open(f"http://{FRONT}/ui/")
        self.tab.see(health["summary"], ".health")
        self.assertEqual([tuple(it) for it in self.tab.evaluate(IN_CONSOLE)], findings)
        texts = [run(store_program(), *command).decode() for command in (["status", "--endpoint", FRONT], plugin)]
        for text in texts:
            self.assertEqual(in_text(text), findings, text)
        for text in [*texts, self.tab.text(".health")]:
            self.assertEqual("The store is healthy" in text, health["verdict"] == "healthy", text)
            self.assertEqual([check for check in health["unchecked"] if check not in text], [])
        status = "False" if problems else {"healthy": "True", "unknown": "Unknown"}[health["verdict"]]
        reason = problems[0][1].title().replace("-", "") if problems else {"True": "NoProblems", "Unknown": "Unknown"}[status]

        def has_condition() -> bool:
            found = self.condition("Healthy")
            return (found["status"], found["reason"]) == (status, reason) and all(it[2] in found["message"] for it in problems)

        until(f"Healthy is {status} with the reason {reason}", has_condition, WAIT_SECONDS)

    def test_all_tools_show_every_kind_of_finding_and_then_those_of_the_real_store(self) -> None:
        for line in (ROOT / "node" / "shared" / "health" / "examples.jsonl").read_text().splitlines():
            HealthTest.example = health = json.loads(line)
            with self.subTest(health["summary"]):
                self.assert_all_tools_show(health)
        HealthTest.example = None
        rule = {"cluster": STORE, "subjects": [{"serviceAccount": "default"}], "allow": [{"keys": "team/", "can": ["write"]}]}
        limits = {"quotas": [{"keys": "team/", "maxKeys": 1}]}
        self.cluster.api.create("StorageAccess", NAMESPACE, "team", {"spec": {**rule, "limits": limits}})
        for command in ("keyspaces change default --quota 1MiB", "put team/a 1"):
            run(store_program(), *command.split(), "--endpoint", FRONT)
        put = {"key": "aw==", "value": b64encode(b"x" * 1_000_000).decode()}
        self.assertTrue(fetch("POST", f"http://{FRONT}/v3/kv/put", put).is_success)

        def both_quotas() -> Json | None:
            health: Json = fetch("GET", f"http://{FRONT}/v1/health").json()
            return health if [it["kind"] for it in health["findings"]] == ["keyspace-quota", "prefix-quota", "few-replicas"] else None

        self.assert_all_tools_show(until("both quotas are full", both_quotas, WAIT_SECONDS))

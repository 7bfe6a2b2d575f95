"""A simulated cluster with the real operator, two real stores, an application with a sidecar, and Prometheus."""

import http.client
import json
import secrets
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress

from cluster import Cluster
from commands import REQUEST_SECONDS, Json, Reply, fetch, run
from helm_chart import NAMESPACE
from kubelet import selected
from metrics_page import Catalog
from prometheus_server import ChartPrometheus
from reused import store_program, until

# Both stores have the same name, so a query that ignores the namespace returns wrong numbers.
STORE, SECURE, OPEN = "demo", "shop", "plain"
STANDBY = "second"
# More than the lag of a healthy standby.
STANDBY_LAG_SECONDS = 25
MEMBERS = 3
QUOTA_KEYS = 20
# Prometheus rejects the whole scrape unless the member escapes this label.
QUOTA_PREFIX = 'orders "a\\b"/'
SIDECAR, SIDECAR_ETCD = "http://127.0.0.1:7070", "http://127.0.0.1:2379"
WAIT_SECONDS = 120
WAKE_SECONDS = 3
POLL_SECONDS = 0.4
LOAD_PAUSE_SECONDS = 0.5

VALUES = {
    "metrics": {
        "serviceMonitor": {"enabled": True, "interval": "1s"},
        "podMonitor": {
            "enabled": True,
            "interval": "1s",
            "secureStores": [{"namespace": SECURE, "name": STORE, "tokenSecret": "prometheus-token"}],
        },
        "alerts": {"enabled": True, "standbyLagSeconds": STANDBY_LAG_SECONDS},
        "dashboards": {"enabled": True},
    }
}


def base64(text: str) -> str:
    return b64encode(text.encode()).decode()


def add_to(document: Json, operation: Json) -> None:
    """Applies an `add` of a JSON patch."""
    assert operation["op"] == "add", operation
    *path, last = (part.replace("~1", "/").replace("~0", "~") for part in operation["path"].split("/")[1:])
    parent = document
    for part in path:
        parent = parent[int(part)] if isinstance(parent, list) else parent[part]
    if isinstance(parent, list):
        parent.insert(len(parent) if last == "-" else int(last), operation["value"])
    else:
        parent[last] = operation["value"]


class World(Cluster):
    def __init__(self, stack: ExitStack) -> None:
        super().__init__(stack, VALUES, [SECURE, OPEN])
        self.catalog = Catalog()
        self._prometheus: ChartPrometheus | None = None
        self._last_wake = 0.0
        self._token = secrets.token_hex(32)
        self._create_stores()
        self._start_application()
        self.collect_metrics()
        self._prometheus = ChartPrometheus(self.chart, self.api, self.folder)
        stack.callback(self._prometheus.process.wait)
        stack.callback(self._prometheus.process.kill)
        is_stopping = threading.Event()
        load = threading.Thread(target=self._load, args=[is_stopping], daemon=True)
        load.start()
        stack.callback(load.join)
        stack.callback(is_stopping.set)

    @property
    def prometheus(self) -> ChartPrometheus:
        assert self._prometheus
        return self._prometheus

    def until[T](self, what: str, condition: Callable[[], T | None]) -> T:
        """Waits for a condition, and keeps the targets of Prometheus up to date. A failure describes the cluster."""

        def attempt() -> T | None:
            if self.kubelet.error:
                raise self.kubelet.error
            if self._prometheus:
                self._prometheus.discover()
                self._wake_operator()
            result = condition()
            time.sleep(0 if result else POLL_SECONDS)
            return result

        try:
            return until(what, attempt, WAIT_SECONDS)
        except AssertionError as error:
            error.add_note(self._describe())
            raise

    def _wake_operator(self) -> None:
        """Starts a round. Otherwise the operator would notice some changes of a settled store only after a minute."""
        now = time.monotonic()
        if now > self._last_wake + WAKE_SECONDS:
            self._last_wake = now
            self.api.patch("StorageCluster", SECURE, STORE, {"metadata": {"annotations": {"wake": str(now)}}})

    def _describe(self) -> str:
        lines = [f"{log.name}: {log.read_text()[-400:]}" for log in sorted(self.folder.glob("*.log"))]
        for kind in ("StorageCluster", "StorageAccess", "StorageKeyspace", "StorageBackupSchedule"):
            for resource in self.api.all(kind):
                conditions = [f"{it['type']}={it['status']} ({it['message']})" for it in resource.get("status", {}).get("conditions", [])]
                lines.append(f"{kind} {resource['metadata']['namespace']}/{resource['metadata']['name']}: {conditions}")
        if self._prometheus:
            lines += [f"{it['scrapeUrl']}: {it['lastError']}" for it in self._prometheus.get("targets")["activeTargets"] if it["lastError"]]
            lines += [f"firing: {alert['labels']}" for alert in self._prometheus.alerts()]
        return "\n".join(lines)

    def until_condition(self, kind: str, namespace: str, name: str, condition: str) -> None:
        def holds() -> bool:
            conditions = self.api.get(kind, namespace, name).get("status", {}).get("conditions", [])
            return any(it["type"] == condition and it["status"] == "True" for it in conditions)

        self.until(f"{kind} {namespace}/{name} has the condition {condition}", holds)

    def members(self, namespace: str) -> list[Json]:
        return selected(self.api.all("Pod"), namespace, {"app.kubernetes.io/component": "member", "app.kubernetes.io/instance": STORE})

    def _create_stores(self) -> None:
        """The token and the rule of Prometheus are those of docs/monitoring.md."""
        create, size = self.api.create, {"replicas": MEMBERS, "partitions": 4, "settings": {"electionTimeout": "1s"}}
        create("Secret", SECURE, "prometheus-token", {"data": {"token": base64(self._token)}})
        security = {"clients": "Authenticated", "tokens": [{"user": "prometheus", "secretName": "prometheus-token"}]}
        create("StorageCluster", SECURE, STORE, {"spec": {**size, "security": security}})
        create("StorageCluster", OPEN, STORE, {"spec": size})
        rules: Json = {
            "prometheus": {"subjects": [{"user": "prometheus"}], "allow": [{"can": ["metrics"]}]},
            "application": {
                "subjects": [{"serviceAccount": "default"}],
                "allow": [{"keys": "", "can": ["read", "write"]}, {"locks": "", "can": ["hold", "inspect"]}],
                "limits": {"quotas": [{"keys": QUOTA_PREFIX, "maxKeys": QUOTA_KEYS, "maxBytes": "1Mi"}]},
            },
            "slow": {
                "subjects": [{"serviceAccount": "slow"}],
                "allow": [{"keys": "", "can": ["read"]}],
                "limits": {"requestsPerSecond": 1},
            },
        }
        for name, rule in rules.items():
            create("StorageAccess", SECURE, name, {"spec": {"cluster": STORE, **rule}})
        create("StorageKeyspace", SECURE, "config", {"spec": {"cluster": STORE, "quota": "1Mi"}})
        for namespace in (SECURE, OPEN):
            self.until_condition("StorageCluster", namespace, STORE, "Available")
            self.until_condition("StorageCluster", namespace, STORE, "SecurityReady")
        claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        create("PersistentVolumeClaim", SECURE, "backups", {"spec": claim})
        yearly = "0 3 1 1 *"
        schedule = {"destination": {"volume": {"claimName": "backups"}}, "schedule": yearly, "verifySchedule": yearly, "continuous": True}
        create("StorageBackupSchedule", SECURE, "yearly", {"spec": {"cluster": STORE, "retention": {"count": 2}, **schedule}})
        self.until_condition("StorageKeyspace", SECURE, "config", "Ready")
        for name in rules:
            self.until_condition("StorageAccess", SECURE, name, "Ready")

    def create_standby(self) -> Json:
        """Lets a new store follow the open one. Returns its member."""
        claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        self.api.create("PersistentVolumeClaim", OPEN, "archive", {"spec": claim})
        archive = {"volume": {"claimName": "archive"}}
        schedule = {"cluster": STORE, "destination": archive, "schedule": "0 3 1 1 *", "retention": {"count": 2}, "continuous": True}
        self.api.create("StorageBackupSchedule", OPEN, "for-standby", {"spec": schedule})
        self.until_condition("StorageBackupSchedule", OPEN, "for-standby", "Archiving")
        spec = {"replicas": 1, "replicationFactor": 1, "partitions": 2, "standby": {"from": archive}}
        self.api.create("StorageCluster", OPEN, STANDBY, {"spec": spec})
        self.until_condition("StorageCluster", OPEN, STANDBY, "Following")
        labels = {"app.kubernetes.io/component": "member", "app.kubernetes.io/instance": STANDBY}
        return selected(self.api.all("Pod"), OPEN, labels)[0]

    def check_replicas(self) -> None:
        """Runs the check that the store would start later by itself."""
        ca, token = self.folder / "admin-ca.crt", self.folder / "admin.token"
        ca.write_text(self._ca())
        token.write_text(self.token(f"{STORE}-admin"))
        run(store_program(), "check", "--endpoint", f"https://{STORE}.{SECURE}.svc:7070", "--ca", ca, "--token-file", token)

    def token(self, service_account: str) -> str:
        return self.api.token(SECURE, service_account, f"annulus.dev/{SECURE}/{STORE}")

    def _ca(self) -> str:
        return self.api.files("ConfigMap", SECURE, f"{STORE}-ca")["ca.crt"]

    def verify_backups(self) -> None:
        """Makes the check of the backups due."""
        self.api.patch("StorageBackupSchedule", SECURE, "yearly", {"status": {"lastVerifiedAt": "2020-01-01T00:00:00Z"}})

    def _start_application(self) -> None:
        """Creates a pod as the API server does: the operator's webhook adds its sidecar."""
        metadata = {"name": "application", "namespace": SECURE, "annotations": {"annulus.dev/keyspace": "config"}}
        pod = {"metadata": metadata, "spec": {"containers": [{"name": "application", "image": "application"}]}}
        request = {
            "uid": "1",
            "operation": "CREATE",
            "namespace": SECURE,
            "kind": {"group": "", "version": "v1", "kind": "Pod"},
            "object": pod,
        }
        review = {"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": request}

        def patch() -> str | None:
            client = self.api.all("MutatingWebhookConfiguration")[0]["webhooks"][0]["clientConfig"]
            url = f"https://{client['service']['name']}.{NAMESPACE}.svc:9443{client['service']['path']}"
            reply = fetch("POST", url, review, ca=b64decode(client["caBundle"]).decode()) if client.get("caBundle") else Reply(0, "")
            return reply.json()["response"].get("patch") if reply.is_success else None

        for operation in json.loads(b64decode(self.until("the webhook adds a sidecar", patch))):
            add_to(pod, operation)
        self.api.create("Pod", SECURE, "application", pod)
        self.until("the sidecar serves the store", lambda: fetch("PUT", f"{SIDECAR}/v1/kv/greeting", "hello").is_success)
        # The sidecar exports its errors only after the first one.
        assert fetch("GET", f"{SIDECAR}/unknown").status == 404

    def _load(self, is_stopping: threading.Event) -> None:
        """Uses each feature of both stores. Requests fail during faults."""
        while not is_stopping.wait(LOAD_PAUSE_SECONDS):
            fetch("PUT", f"http://{STORE}.{OPEN}.svc:7070/v1/kv/greeting?timeout=1s", "hello")
            fetch("PUT", f"{SIDECAR}/v1/kv/greeting?timeout=1s", "hello")
            fetch("POST", f"{SIDECAR}/v1/txn?timeout=1s", {"then": [{"put": {"key": key, "value": "1"}} for key in "abc"]})
            fetch("POST", f"{SIDECAR}/v1/locks/job?timeout=1s", {"owner": "test", "ttl_ms": 1000})
            fetch("POST", f"{SIDECAR_ETCD}/v3/kv/put", {"key": base64("greeting"), "value": base64("hello")})
            with (
                suppress(OSError, http.client.HTTPException),
                closing(http.client.HTTPConnection("127.0.0.1", 7070, REQUEST_SECONDS)) as watch,
            ):
                watch.request("GET", "/v1/watch?prefix=greeting&current=true")
                watch.getresponse().readline()

    def get_secure(self, member: Json, path: str, token: str) -> Reply:
        """Sends a request to a member of the store with access rules."""
        url = f"https://{member['metadata']['name']}.{STORE}-members.{SECURE}.svc:7070{path}"
        return fetch("GET", url, headers={"Authorization": f"Bearer {token}"}, ca=self._ca())

    def collect_metrics(self) -> None:
        """Adds the current metrics of all programs that respond to the catalog."""
        for member in self.members(SECURE):
            self.catalog.add("Members", self.get_secure(member, "/metrics", self._token))
        for pod in self.api.all("Pod", NAMESPACE):
            self.catalog.add("Operator", fetch("GET", f"http://{pod['status']['podIP']}:8080/metrics"))
        self.catalog.add("Sidecar", fetch("GET", f"http://{self.api.get('Pod', SECURE, 'application')['status']['podIP']}:7071/metrics"))

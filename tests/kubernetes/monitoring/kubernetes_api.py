"""The simulated API server of tests/simulation/fake-kubernetes, and the tokens of its ServiceAccounts."""

import json
import time
from base64 import b64decode, urlsafe_b64encode
from pathlib import Path

from commands import Json, fetch, run, start
from reused import store_program, until

GROUPS = {"Job": "apis/batch/v1", "MutatingWebhookConfiguration": "apis/admissionregistration.k8s.io/v1"}
KEY_ID = "test"


def base64url(data: bytes) -> str:
    return urlsafe_b64encode(data).decode().rstrip("=")


class Api:
    def __init__(self, folder: Path) -> None:
        self.ready_pods, self.kubeconfig, self._key = folder / "ready", folder / "kubeconfig", folder / "signing.key"
        self.ready_pods.mkdir()
        self._key.write_bytes(run("openssl", "genrsa", "2048"))
        modulus = run("openssl", "rsa", "-in", self._key, "-noout", "-modulus").decode().removeprefix("Modulus=")
        key = {"kid": KEY_ID, "kty": "RSA", "n": base64url(bytes.fromhex(modulus)), "e": "AQAB"}
        (folder / "jwks.json").write_text(json.dumps({"keys": [key]}))
        log = folder / "api-server.log"
        self.process = start([str(store_program().parent / "examples" / "api_server"), str(folder)], log, {})
        until("the API server listens", lambda: "\n" in log.read_text())
        self.url = f"http://{log.read_text().strip()}"
        clusters, contexts = [{"name": "a", "cluster": {"server": self.url}}], [{"name": "a", "context": {"cluster": "a"}}]
        self.kubeconfig.write_text(json.dumps({"clusters": clusters, "contexts": contexts, "current-context": "a"}))

    def _path(self, kind: str, namespace: str | None, name: str = "") -> str:
        group = "apis/annulus.dev/v1alpha1" if kind.startswith("Storage") else GROUPS.get(kind, "api/v1")
        plural = kind.lower() + ("es" if kind.endswith("s") else "s")
        return "/".join(filter(None, [self.url, group, namespace and f"namespaces/{namespace}", plural, name]))

    def create(self, kind: str, namespace: str | None, name: str, content: Json | None = None) -> Json:
        content = content or {}
        version = self._path(kind, None).removeprefix(self.url).split("/", 2)[2].rsplit("/", 1)[0]
        metadata = {**content.get("metadata", {}), "name": name, **({"namespace": namespace} if namespace else {})}
        created: Json = fetch(
            "POST", self._path(kind, namespace), {**content, "apiVersion": version, "kind": kind, "metadata": metadata}
        ).json()
        return created

    def all(self, kind: str, namespace: str | None = None) -> list[Json]:
        return list(fetch("GET", self._path(kind, namespace)).json()["items"])

    def get(self, kind: str, namespace: str | None, name: str) -> Json:
        """Returns an object, or an empty one if it does not exist."""
        reply = fetch("GET", self._path(kind, namespace, name))
        return {} if reply.status == 404 else dict(reply.json())

    def patch(self, kind: str, namespace: str, name: str, patch: Json) -> None:
        """Merges a patch into an object or its status, unless the object no longer exists."""
        path = self._path(kind, namespace, name) + ("/status" if "status" in patch else "")
        reply = fetch("PATCH", path, patch, {"Content-Type": "application/merge-patch+json"})
        assert reply.is_success or reply.status == 404, reply

    def files(self, kind: str, namespace: str, name: str) -> dict[str, str]:
        """Returns the data of a Secret or a ConfigMap."""
        data = self.get(kind, namespace, name).get("data") or {}
        return {key: b64decode(value).decode() if kind == "Secret" else value for key, value in data.items()}

    def token(self, namespace: str, service_account: str, audience: str) -> str:
        now = int(time.time())
        subject = f"system:serviceaccount:{namespace}:{service_account}"
        claims = {"iss": "https://kubernetes.default.svc", "sub": subject, "aud": [audience], "iat": now, "exp": now + 3600}
        signed = ".".join(base64url(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": KEY_ID}, claims))
        return f"{signed}.{base64url(run('openssl', 'dgst', '-sha256', '-sign', self._key, given=signed.encode()))}"

"""A store with TLS and access rules, for the tests of the console."""

import json
import ssl
from base64 import b64encode
from pathlib import Path
from typing import Any, ClassVar

from console_case import ConsoleCase
from programs import new_folder
from shared import Store

EVERYTHING = [{"keys": "", "can": ["read", "write"]}, {"locks": "", "can": ["hold", "inspect"]}]
KEYSPACE = "patroni"
RULES = {
    # These are the rights of `kubectl annulus console`.
    "oncall": [{"locks": "", "can": ["inspect"]}, {"can": ["admin"]}],
    "auditor": [{"keyspace": "*", "can": ["read"]}],
    "repairer": [{"keyspace": "*", "can": ["read", "write"]}],
    "checkout": [*EVERYTHING, {"keyspace": KEYSPACE, "can": ["read", "write"]}],
    "cleanup": [*EVERYTHING, {"keyspace": KEYSPACE, "can": ["read", "write"]}],
    "reader": [{"keys": "orders/", "can": ["read"]}],
    "editor": [{"keys": "orders/", "can": ["read"]}, {"keys": "orders/drafts/", "can": ["write"]}],
    "patroni": [{"keyspace": KEYSPACE, "can": ["read", "write"]}],
}


def encoded(text: str | bytes) -> str:
    return b64encode(text.encode() if isinstance(text, str) else text).decode()


def etcd_range(prefix: str) -> dict[str, str]:
    return {"key": encoded(prefix), "range_end": encoded(prefix[:-1] + chr(ord(prefix[-1]) + 1))}


class ProtectedCase(ConsoleCase):
    files: ClassVar[Path]
    tokens: ClassVar[dict[str, str]]

    @classmethod
    def new_store(cls) -> Store:
        cls.files = cls.enterClassContext(new_folder())
        names = {"ANNULUS_TLS_CERT": "member.crt", "ANNULUS_TLS_KEY": "member.key", "ANNULUS_TLS_CA": "ca.crt"}
        store = Store(members=3, settings={variable: str(cls.files / name) for variable, name in names.items()})
        store.command("certs", "--dir", str(cls.files), variables={})
        return store

    @classmethod
    def administer(cls, *arguments: str) -> str:
        names = {"ANNULUS_CERT": "admin.crt", "ANNULUS_CERT_KEY": "admin.key", "ANNULUS_CA": "ca.crt"}
        variables = {variable: str(cls.files / name) for variable, name in names.items()}
        endpoint = f"https://{cls.store.members[0].client_port.address}"
        return cls.store.command(*arguments, variables={**variables, "ANNULUS_ENDPOINT": endpoint})

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.tls, cls.tokens = ssl.create_default_context(cafile=cls.files / "ca.crt"), {}
        cls.administer("security", "set", "--tls-members", "Required")
        cls.administer("keyspaces", "create", KEYSPACE)
        for user, allow in RULES.items():
            (cls.files / "rule.json").write_text(json.dumps({"spec": {"subjects": [{"user": user}], "allow": allow}}))
            cls.administer("access", "apply", "--name", user, "-f", str(cls.files / "rule.json"))
            cls.administer("access", "token", "create", user, "--file", str(cls.files / user))
            cls.tokens[user] = (cls.files / user).read_text().strip()
        cls.administer("access", "audit", "config/")
        cls.administer("access", "audit", "/service/", "--keyspace", KEYSPACE)
        cls.administer("access", "quota", "uploads/", "--bytes", "1GiB")
        cls.administer("security", "set", "--clients", "Authenticated", "--tls-clients", "Required")

    def as_user(self, user: str) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.tokens[user]}", "User-Agent": f"{user}-app/1.0"}

    def sign_in(self, user: str) -> None:
        self.tab.open(f"{self.origin}/ui/#token={self.tokens[user]}")
        self.tab.see(user, ".controls")

    def call(self, user: str, path: str, body: object = None) -> Any:
        """Sends a POST with this body, or else a GET. Returns the JSON of the successful response."""
        reply = self.send("POST" if body else "GET", path, json.dumps(body).encode() if body else None, self.as_user(user))
        self.assertLess(reply.status, 300, reply.body)
        return json.loads(reply.body)

    def etcd_put(self, user: str, key: str, value: str | bytes, lease: int = 0) -> str:
        """Returns the revision."""
        return str(self.call(user, "/v3/kv/put", {"key": encoded(key), "value": encoded(value), "lease": lease})["header"]["revision"])

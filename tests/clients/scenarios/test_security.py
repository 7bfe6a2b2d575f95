"""CA files, credentials, and writes that are denied."""

import subprocess
import tempfile
from pathlib import Path
from typing import ClassVar

from local_store import Store
from scenario import Scenarios, User, scenario
from test_unknown_outcomes import start_without_responses
from waiting import PATIENCE_SECONDS

RULES = """
spec:
  subjects: [{user: alice}]
  allow: [{keys: allowed/, can: [read, write]}]
"""


def create_certificates(folder: Path) -> None:
    """Creates a root with the intermediate CAs `ca` and `sibling`. `ca` signs the certificates `member` and `admin`."""

    def issue(name: str, issuer: str | None, *extensions: str) -> None:
        command = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", f"/CN={name}"]
        command += ["-keyout", f"{name}.key", "-out", f"{name}.crt"]
        command += ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key"] if issuer else []
        command += [f"-addext={extension}" for extension in extensions]
        result = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=PATIENCE_SECONDS)
        assert result.returncode == 0, result.stderr

    issue("root", None, "keyUsage=keyCertSign")
    issue("ca", "root", "keyUsage=keyCertSign")
    issue("sibling", "root", "keyUsage=keyCertSign")
    issue("member", "ca", "basicConstraints=CA:FALSE", "subjectAltName=DNS:member.annulus.internal,IP:127.0.0.1")
    issue("admin", "ca", "basicConstraints=CA:FALSE", "subjectAltName=DNS:operator.member.annulus.internal")


class Security(Scenarios):
    files: ClassVar[Path]

    @classmethod
    def new_store(cls) -> Store:
        cls.files = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="annulus-certificates-")))
        create_certificates(cls.files)
        names = {"ANNULUS_TLS_CERT": "member.crt", "ANNULUS_TLS_KEY": "member.key", "ANNULUS_TLS_CA": "ca.crt"}
        return Store(members=1, settings={variable: str(cls.files / name) for variable, name in names.items()})

    def administer(self, *arguments: str) -> None:
        names = {"ANNULUS_CERT": "admin.crt", "ANNULUS_CERT_KEY": "admin.key", "ANNULUS_CA": "ca.crt"}
        variables = {variable: str(self.files / name) for variable, name in names.items()}
        self.store.command(*arguments, variables={**variables, "ANNULUS_ENDPOINT": f"https://{self.store.members[0].client_port.address}"})

    def require_credentials(self) -> None:
        self.administer("security", "set", "--tls-members", "Required")
        self.administer("security", "set", "--clients", "Authenticated", "--tls-clients", "Optional")
        self.addCleanup(self.administer, "security", "set", "--clients", "Open")

    @property
    def endpoint(self) -> str:
        return f"https://{self.store.endpoints[0]}"

    def check_ca_file(self, user: User, content: str) -> None:
        file = self.files / f"{user.prefix}pem"
        file.write_bytes(content.encode())
        self.store.command("put", user.prefix, "x", variables={"ANNULUS_ENDPOINT": self.endpoint, "ANNULUS_CA": str(file)})
        self.assertEqual(user.connect(self.endpoint, ca=str(file)).call("get", key=user.prefix)["value"], "x")

    def pem(self, name: str) -> str:
        return (self.files / f"{name}.crt").read_text()

    @scenario
    def test_an_intermediate_ca_is_enough(self, user: User) -> None:
        self.check_ca_file(user, self.pem("ca"))

    @scenario
    def test_a_ca_file_can_be_a_bundle_with_text(self, user: User) -> None:
        self.check_ca_file(user, f"# Zürich\n{self.pem('sibling')}\nsubject=CN = ca\n{self.pem('ca')}end\n")

    @scenario
    def test_a_ca_file_can_have_a_byte_order_mark_and_crlf(self, user: User) -> None:
        self.check_ca_file(user, "\ufeff" + self.pem("ca").replace("\n", "\r\n"))

    @scenario
    def test_another_intermediate_of_the_same_root_is_not_trusted(self, user: User) -> None:
        client = user.connect(self.endpoint, ca=str(self.files / "sibling.crt"), timeout_ms=3000)
        client.start("put", key=user.prefix, value="x").fails_with("denied", "unavailable")
        self.assertIsNone(self.store.get(user.prefix))

    @scenario
    def test_a_token_has_only_its_rights(self, user: User) -> None:
        token_file, rules = self.files / "alice.token", self.files / "rules.yaml"

        def create_user() -> None:
            self.require_credentials()
            rules.write_text(RULES)
            self.administer("access", "apply", "--name", "alice", "-f", str(rules))
            self.administer("access", "token", "create", "alice", "--file", str(token_file))

        user.together(create_user)
        client = user.connect(self.endpoint, ca=str(self.files / "ca.crt"), token_file=str(token_file))
        client.call("put", key=f"allowed/{user.prefix}", value="x")
        client.start("put", key=user.prefix, value="x").fails_with("denied")

    @scenario
    def test_the_outcome_stays_unknown_if_the_retry_is_denied(self, user: User) -> None:
        client = user.connect()
        calls = start_without_responses(self.store, user, client)
        user.together(self.require_credentials)
        user.together(self.store.reconnect)
        for call in calls.values():
            call.fails_with("outcome-unknown")
        client.start("put", key=user.prefix, value="x").fails_with("denied")

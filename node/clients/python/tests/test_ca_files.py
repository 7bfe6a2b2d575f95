"""The forms of CA files, and TLS with both clients."""

import codecs
import shutil
import ssl
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

from annulus import AccessDenied, InvalidRequest

from .both import User, both
from .fake import TEST_TIMEOUT, Fake, ok


@unittest.skipUnless(shutil.which("openssl"), "the program `openssl` is missing")
class CaFiles(unittest.TestCase):
    files: Path
    server: Fake

    @classmethod
    def setUpClass(cls) -> None:
        cls.files = Path(tempfile.mkdtemp(prefix="annulus-"))
        cls.addClassCleanup(shutil.rmtree, cls.files)
        cls.issue("root")
        cls.issue("ca", "root")
        cls.issue("sibling", "root")
        cls.issue("member", "ca", "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(cls.files / "member.crt", cls.files / "member.key")
        cls.server = Fake(ok(3), tls=context)
        cls.addClassCleanup(cls.server.__exit__, None, None, None)

    @classmethod
    def issue(cls, name: str, issuer: str = "", *extensions: str) -> None:
        """Creates a certificate. A CA has no key usage, which the strict checks of Python reject."""
        command = (
            f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key -out {name}.crt -subj /CN={name}"
        )
        signer = ["-CA", f"{issuer}.crt", "-CAkey", f"{issuer}.key"] if issuer else []
        subprocess.run([*command.split(), *signer, *extensions], cwd=cls.files, check=True, capture_output=True, timeout=TEST_TIMEOUT)

    def read(self, name: str) -> bytes:
        return (self.files / name).read_bytes()

    def connect(self, user: User, content: bytes, endpoint: str = "") -> Any:
        (self.files / "bundle").write_bytes(content)
        return user.connect(endpoint or self.server.endpoint, ca=self.files / "bundle")

    @both
    async def test_the_files_of_the_command_line_are_accepted(self, user: User) -> None:
        ca = self.read("ca.crt")
        for content in (
            ca,
            self.read("sibling.crt") + ca + self.read("root.crt") + ca,
            ca.replace(b"\n", b"\r\n"),
            ca.replace(b"\n", b"\r"),
            codecs.BOM_UTF8 + ca,
            "Autorité\n".encode() + ca + b"\xff the end",
            self.read("ca.key") + ca.strip(),
        ):
            self.assertEqual(await user.call(self.connect(user, content).put, "a", "1"), 3)

    @both
    async def test_a_member_that_the_file_does_not_vouch_for_is_rejected(self, user: User) -> None:
        ca, sibling = self.read("ca.crt"), self.read("sibling.crt")
        by_name = self.server.endpoint.replace("127.0.0.1", "localhost")
        for content, endpoint in ((sibling, ""), (sibling + b"# " + ca, ""), (ca, by_name)):
            with self.assertRaisesRegex(AccessDenied, "TLS handshake failed"):
                await user.call(self.connect(user, content, endpoint).put, "a", "1")

    @both
    async def test_a_damaged_file_is_rejected(self, user: User) -> None:
        ca = self.read("ca.crt")
        for content in (b"", ca.decode().encode("utf-16"), ca + ca[:200], ca[:100] + ca[200:]):
            self.assertRaisesRegex(InvalidRequest, "CA file", self.connect, user, content)

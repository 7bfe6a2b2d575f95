"""The base of the tests of a release: its files, and a shell in an empty folder."""

import os
import platform
import re
import signal
import subprocess
import tempfile
import time
import tomllib
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
RELEASE = Path(os.environ["RELEASE"])
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]
WAIT_LIMIT_S = 120


def code_blocks(page: str, heading: str, language: str) -> list[str]:
    """Returns the blocks of code below a heading of a page."""
    section = re.split(r"\n##+ ", re.split(rf"\n##+ {re.escape(heading)}\n", (ROOT / page).read_text())[1])[0]
    blocks: list[str] = re.findall(rf"^```{language}\n(.*?)^```", section, re.MULTILINE | re.DOTALL)
    assert blocks, f"{page} has no {language} below {heading}"
    return blocks


class ReleaseCase(unittest.TestCase):
    """A test in a folder with the files of the release. `annulus` is the binary of the archive."""

    def setUp(self) -> None:
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for file in RELEASE.iterdir():
            (self.folder / file.name).symlink_to(file)
        unpacked = self.folder / f"annulus-{VERSION}-linux-{ARCHITECTURE}"
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("ANNULUS_")}
        path = [folder for folder in os.environ["PATH"].split(":") if not Path(folder, "cargo").exists()]
        self.environment = inherited | {"PATH": ":".join([str(unpacked), *path]), "XDG_DATA_HOME": str(self.folder / "data")}
        self.shell(f"tar -xf {unpacked.name}.tar.gz")

    def shell(self, commands: str, status: int = 0) -> str:
        """Runs commands, checks their exit code, and returns their output and their errors."""
        ended = subprocess.run(
            ["bash", "-eo", "pipefail", "-c", f"exec 2>&1\n{commands}"],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            timeout=WAIT_LIMIT_S,
            check=False,
        )
        self.assertEqual(ended.returncode, status, f"{commands}\n{ended.stdout}")
        return ended.stdout

    def start(self, command: str) -> Path:
        """Runs a command until the end of the test, and returns the file with its output."""
        with tempfile.NamedTemporaryFile(dir=self.folder, delete=False) as log:
            process = subprocess.Popen(
                ["bash", "-c", f"exec {command}"], cwd=self.folder, env=self.environment, stdout=log, stderr=log, start_new_session=True
            )
        self.addCleanup(process.wait, WAIT_LIMIT_S)
        self.addCleanup(process.send_signal, signal.SIGTERM)
        return Path(log.name)

    def wait_for(self, log: Path, text: str) -> None:
        """Waits until a command has printed a text."""
        deadline = time.monotonic() + WAIT_LIMIT_S
        while text not in log.read_text():
            self.assertLess(time.monotonic(), deadline, f"`{text}` is missing in:\n{log.read_text()}")
            time.sleep(0.05)

    def start_dev(self) -> None:
        """Starts the store of the README."""
        self.wait_for(self.start("annulus dev --data store"), "curl")

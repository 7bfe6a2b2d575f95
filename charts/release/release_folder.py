"""The description of a release, and helpers for writing its files."""

import gzip
import hashlib
import os
import subprocess
import tarfile
import tomllib
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
VERSION: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
SUMMARY = "Distributed key-value store with locks, transactions and the API of etcd"
# The names of architectures in images and packages, and in compilers.
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}


class ReleaseError(Exception):
    """A failure whose message is enough for the user."""


@dataclass(frozen=True)
class Release:
    """A release that is being written."""

    folder: Path
    scratch: Path
    # OWNER/NAME on GitHub. Without it, no file names a download or a registry.
    repository: str | None
    # The time of all packed files, in seconds since 1970.
    time: int

    @property
    def registry(self) -> str:
        """The first part of the names of the images."""
        return f"ghcr.io/{self.repository.lower()}" if self.repository else "annulus"

    @property
    def homepage(self) -> str | None:
        """The address of the repository."""
        return f"https://github.com/{self.repository}" if self.repository else None

    def download(self, file: Path) -> str:
        """Returns the address of a file, or only its name if the release is not for publication."""
        return f"{self.homepage}/releases/download/v{VERSION}/{file.name}" if self.homepage else file.name

    def pack(self, source: Path, name: str) -> Path:
        """Writes the content of a folder as a tar.gz file. The same content gives the same bytes."""

        def normalise(entry: tarfile.TarInfo) -> tarfile.TarInfo:
            mode = 0o755 if entry.mode & 0o100 else 0o644
            return entry.replace(mtime=self.time, mode=mode, uid=0, gid=0, uname="", gname="", deep=False)

        archive = self.folder / name
        with gzip.GzipFile(archive, "wb", compresslevel=6, mtime=0) as packed, tarfile.open(fileobj=packed, mode="w") as tar:
            for entry in sorted(source.iterdir()):
                tar.add(entry, entry.name, filter=normalise)
        return archive


def run(*command: str | Path, **variables: str) -> str:
    """Runs a command in the repository with additional variables, and returns its output. Its errors go to the terminal."""
    ended = subprocess.run(command, cwd=ROOT, env=os.environ | variables, stdout=subprocess.PIPE, text=True, check=False)
    if ended.returncode != 0:
        raise ReleaseError(f"`{' '.join(map(str, command))}` has failed with status {ended.returncode}\n{ended.stdout}".strip())
    return ended.stdout


def write(file: Path, content: str | bytes, mode: int = 0o644) -> None:
    """Writes a file, and creates its folder."""
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(content.encode() if isinstance(content, str) else content)
    file.chmod(mode)


def replaced(text: str, old: str, new: str) -> str:
    """Replaces text that must be present."""
    if old not in text:
        raise ReleaseError(f"a source file no longer has the text `{old}`")
    return text.replace(old, new)


def sha256(file: Path) -> str:
    """Returns the checksum of a file."""
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest()

#!/usr/bin/env python3
"""Uses the files of a release as a new user would, without Rust. It needs root, and changes nothing on this machine.

    check_release.py FOLDER    check the result of charts/release/release.py
    cargo xtest release        build a release for this machine's architecture, and check it
    cargo xtest packages       pack the programs of the test build, and check those files

The tests run in their own namespaces, so that they can use the default ports and install the Debian package.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
NAMESPACES = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]


def check(folder: Path, *modules: str) -> int:
    """Runs the tests of these modules, and returns their exit code."""
    tests = ["sh", "-c", 'ip link set lo up && "$@"', "sh", sys.executable, "-B", "-m", "unittest", *modules]
    return subprocess.run([*NAMESPACES, *tests], cwd=HERE, env=os.environ | {"RELEASE": str(folder)}, check=False).returncode


def main() -> int:
    """Only a real release has static binaries and their symbols."""
    if len(sys.argv) == 2 and Path(sys.argv[1]).is_dir():
        return check(Path(sys.argv[1]).resolve(), "test_packages", "test_static_binaries")
    if sys.argv[1:] == ["--static"]:
        architecture = subprocess.check_output(["dpkg", "--print-architecture"], text=True).strip()
        options, module = ["--arch", architecture], "test_static_binaries"
    elif len(sys.argv) == 1 and "ANNULUS_BIN" in os.environ:
        options = ["--programs", str(Path(os.environ["ANNULUS_BIN"]).parent), "--repository", "Example/annulus"]
        module = "test_publication"
    else:
        sys.exit(__doc__)
    with tempfile.TemporaryDirectory() as folder:
        subprocess.run([sys.executable, "-B", HERE / "../../../charts/release/release.py", folder, *options], check=True)
        return check(Path(folder), "test_packages", module)


if __name__ == "__main__":
    sys.exit(main())

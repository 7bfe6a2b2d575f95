"""Runs Chromium and nginx."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from shared import HOST, Port, environment, send, until

CHROMIUM_FLAGS = [
    "--headless",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-first-run",
    # These flags keep Chromium off the network.
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    f"--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE {HOST}",
]

# Apart from `listen` and `proxy_pass`, this only keeps the process in the foreground and its files in one folder.
NGINX_CONFIGURATION = """
daemon off;
# A user namespace has no other user. Without root, nginx ignores this.
user root;
master_process off;
pid nginx.pid;
events {{}}
http {{
    access_log off;
    client_body_temp_path body;
    proxy_temp_path proxy;
    fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi;
    scgi_temp_path scgi;
    server {{
        listen {address};
        location / {{ proxy_pass http://{upstream}; }}
    }}
}}
"""


def find_program(name: str) -> str:
    # Debian installs nginx in /usr/sbin, which only root has on the PATH.
    program = shutil.which(name) or shutil.which(name, path="/usr/sbin")
    assert program, f"these tests need `{name}` on the PATH"
    return program


@contextmanager
def new_folder() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="annulus-", ignore_cleanup_errors=True) as folder:
        yield Path(folder)


@contextmanager
def running(command: list[str], folder: Path, pipes: tuple[int, int] | None = None) -> Iterator[Path]:
    """Runs a program that keeps its files in `folder`, and then kills it with its children. Yields the path of its log.

    `pipes` are its standard input and output.
    """
    variables = environment(dict.fromkeys(["HOME", "TMPDIR", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"], str(folder)))
    with (folder / "log").open("wb") as log:
        stdin, stdout = pipes or (subprocess.DEVNULL, log.fileno())
        process = subprocess.Popen(command, env=variables, stdin=stdin, stdout=stdout, stderr=log, process_group=0)
    try:
        yield folder / "log"
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def chromium_command(folder: Path) -> list[str]:
    # Chromium's sandbox does not start as root.
    flags = CHROMIUM_FLAGS + (["--no-sandbox"] if os.geteuid() == 0 else [])
    return [find_program("chromium"), *flags, f"--user-data-dir={folder}/profile"]


@contextmanager
def chromium(url: str) -> Iterator[Path]:
    """Opens a page in a new profile. Yields the path of the log."""
    with new_folder() as folder, running([*chromium_command(folder), url], folder) as log:
        yield log


@contextmanager
def nginx(upstream: str) -> Iterator[Port]:
    """Runs a reverse proxy for a member."""
    with new_folder() as folder, closing(Port()) as port:
        (folder / "nginx.conf").write_text(NGINX_CONFIGURATION.format(address=port.address, upstream=upstream))
        with running([find_program("nginx"), "-p", str(folder), "-c", "nginx.conf", "-e", "stderr"], folder) as log:
            try:
                until("nginx responds", lambda: send(port, "GET", "/healthz"))
            except AssertionError as error:
                error.add_note(log.read_text())
                raise
            yield port

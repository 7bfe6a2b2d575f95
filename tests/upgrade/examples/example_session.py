"""Runs the steps of one session. The test starts this program in new namespaces, so all processes of a session end with it."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "clients" / "scenarios"))

from example_notes import COMMANDS, REPLACEMENTS, Note, Session, Treatment, sessions, treatment
from local_store import environment
from released_manual import ROOT, Step
from waiting import until

UNSHARE = "unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc"
STEP_SECONDS = 60
HOSTS = "127.0.0.1 localhost\n10.0.0.9 etcd-1 etcd-2 etcd-3\n" + "".join(f"10.0.0.{n} node-{n}.example\n" for n in (1, 2, 3))
# curl exits with 0 after any response, so it must report the status.
CURL_OPTIONS = 'silent\nshow-error\nno-buffer\nwrite-out = "%{stderr}\\nHTTP status %{http_code}\\n"\n'
# Fields of JSON whose values differ between runs.
VARYING = {"id", "version", "current_version", "token", "ttl_ms", "valid_ms", "time", "source", "reason"}


def require_namespaces() -> None:
    # In a new namespace, this is the first process, or the first child of the reaper.
    if os.getpid() > 2 or len(Path("/proc/net/route").read_text().splitlines()) > 1:
        raise AssertionError(f"the examples use fixed ports and signal processes by name; run `{UNSHARE} python3 -m unittest`")


def has_fields(actual: Any, shown: Any, name: str = "") -> bool:
    if isinstance(shown, dict) and isinstance(actual, dict):
        return all(key == "…" or (key in actual and has_fields(actual[key], value, key)) for key, value in shown.items())
    if isinstance(shown, list) and isinstance(actual, list):
        return all(any(has_fields(item, value) for item in actual) for value in shown)
    return type(actual) is type(shown) and (name in VARYING or actual == shown)


def resembles(actual: str, shown: str) -> bool:
    """Compares two lines. `…` matches any text, columns can have any width, and JSON can have more fields."""
    prefix, brace, rest = shown.partition("{")
    if brace and actual.startswith(prefix + brace):
        return has_fields(json.loads(actual.removeprefix(prefix)), json.loads(brace + rest.replace(", …}", "}")))
    pattern = ".*".join(re.escape(part) for part in " ".join(shown.split()).split("…"))
    return bool(re.fullmatch(pattern + "( .*)?", " ".join(actual.split())))


def shows(actual: str, shown: str) -> bool:
    lines = actual.split("\n")[:-1]
    return all(any(resembles(line, wanted) for line in lines) for wanted in shown.splitlines() if wanted)


class Terminal:
    """Runs each command in a new shell, and keeps the variables from one command to the next."""

    def __init__(self) -> None:
        folder = str(Path.cwd())
        self.variables = environment(
            {"CHECKOUT": str(ROOT), "CURL_HOME": folder, "XDG_DATA_HOME": folder, "TMPDIR": str(Path.cwd().parent)}
        )
        self.started = self.jobs = 0

    def start(self, command: str, typed: str = "") -> tuple[subprocess.Popen[bytes], Path]:
        self.started += 1
        script, log = Path(f"{self.started}.sh"), Path(f"{self.started}.out")
        # `set -e` ignores the failure of `! a` and of `a && b`.
        ending = f"(($? == 0))\nenv -0 >{self.started}.env"
        script.write_text(f". {Path(__file__).with_name('helpers.sh')}\nset -aeo pipefail\n{command}\n{ending}\n")
        stdin = subprocess.DEVNULL
        if typed:
            keyboard, stdin = os.openpty()
            os.write(keyboard, f"{typed}\n".encode())
        with log.open("wb") as file:
            return subprocess.Popen(["bash", script], env=self.variables, stdin=stdin, stdout=file, stderr=file, process_group=0), log

    def run(self, command: str, typed: str = "") -> tuple[int, str]:
        process, log = self.start(command, typed)
        status = process.wait(STEP_SECONDS)
        if (file := log.with_suffix(".env")).exists():
            self.variables = dict(entry.split("=", 1) for entry in file.read_text().split("\0")[:-1])
        return status, log.read_text(errors="replace") + "\n"

    def prepare(self, command: str) -> None:
        assert not command or self.run(command)[0] == 0, f"`{command}` has failed"

    def perform(self, command: str, shown: str, note: Note) -> None:
        """Runs a command, and checks its result. An endless command continues, and JOB_NUMBER has its process group."""
        self.prepare(note.before)
        command, in_background = re.subn(r" &$", "", command)
        if in_background or note.is_endless:
            assert shown or note.after, "an endless command needs a note with `output` or `after`"
            process, log = self.start(command)
            self.jobs += 1
            self.variables[f"JOB_{self.jobs}"] = str(-process.pid)

            def is_working() -> bool:
                is_done = (not note.after or self.run(note.after)[0] == 0) and shows(log.read_text(), shown)
                assert process.poll() is None, f"the command has exited:\n{log.read_text()}"
                return is_done

            until(f"the command prints `{shown}` and `{note.after}` succeeds", is_working, STEP_SECONDS)
            return
        status, output = self.run(command, note.typed)
        assert status == note.status, f"the exit status is {status}"
        comment = re.search(r" # (\d\d\d)\b", command)
        for code in re.findall(r"^HTTP status (\d+)$", output, re.MULTILINE):
            assert code.startswith(comment[1] if comment else "2"), f"the HTTP status is {code}"
        assert shows(output, shown), f"the output differs from:\n{shown}"
        until(f"`{note.after}` succeeds", lambda: not note.after or self.run(note.after)[0] == 0, STEP_SECONDS)


def perform(terminal: Terminal, session: Session, step: Step) -> None:
    note, text, shown = session.note(step), step.text, step.output
    for pattern, replacement in (session.replacements | REPLACEMENTS).items():
        text, shown = (re.sub(pattern, replacement, part, flags=re.MULTILINE) for part in (text, shown))
    Path("example").write_text(text)
    terminal.perform(note.command or COMMANDS.get(step.language, text), f"{shown}\n{note.output}".strip(), note)


def main(session: Session) -> None:
    require_namespaces()
    Path("hosts").write_text(HOSTS)
    Path(".curlrc").write_text(CURL_OPTIONS)
    terminal = Terminal()
    current = "the setup"
    try:
        terminal.prepare("ip link set lo up; ip address add 10.0.0.1/24 dev lo; mount --bind hosts /etc/hosts; ln -s ../charts .")
        if any(treatment(step) is Treatment.RUN for step in session.steps()):
            terminal.prepare(session.setup)
        for step in session.steps():
            current = str(step)
            perform(terminal, session, step)
    except (AssertionError, ValueError, subprocess.TimeoutExpired) as error:
        logs = [*sorted(Path().glob("*.out"), key=lambda log: log.stat().st_mtime)[-3:], *Path().glob("*.log")]
        tails = [f"--- {log}\n{log.read_text(errors='replace')[-700:]}" for log in logs if log.stat().st_size]
        sys.exit("\n".join([current, str(error), *tails]))


if __name__ == "__main__":
    main(sessions()[sys.argv[1]])

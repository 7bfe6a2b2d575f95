"""Faults of a running member. They need no support from its program, and each lasts for a `with` block."""

import os
import signal
import socket
import subprocess
import threading
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path

from slow_store import PEER_PORT, Member, RequestError, ip

HUNG_MS = 600_000


@contextmanager
def changed_calls(member: Member, changes: dict[str, str], threads: Sequence[int] = ()) -> Iterator[None]:
    """Changes system calls in these threads, or in all. Each change has the syntax of `strace --inject`."""
    targets = [f"--attach={thread}" for thread in threads] or ["--follow-forks", f"--attach={member.pid}"]
    command = ["strace", "-o", os.devnull, f"--trace={','.join(changes)}"]
    command += [f"--inject={calls}:{change}" for calls, change in changes.items()]
    with subprocess.Popen([*command, *targets], stderr=subprocess.PIPE, text=True) as strace:
        try:
            if "attached" not in (line := next(iter(strace.stderr or ()), "")):
                raise AssertionError(f"strace can't change the calls: {line}")
            yield
        finally:
            strace.kill()


def delayed_calls(member: Member, calls: str, delay_ms: int, threads: Sequence[int] = ()) -> AbstractContextManager[None]:
    return changed_calls(member, {calls: f"delay_enter={delay_ms}ms"}, threads)


def slow_syncs(member: Member, delay_ms: int) -> AbstractContextManager[None]:
    return delayed_calls(member, "fsync,fdatasync", delay_ms)


def slow_reads(member: Member, delay_ms: int) -> AbstractContextManager[None]:
    return delayed_calls(member, "pread64", delay_ms)


def uncached_reads(member: Member, delay_us: int) -> AbstractContextManager[None]:
    """Each read takes this time, because the kernel's cache has no page."""
    return changed_calls(member, {"pread64": f"delay_enter={delay_us}us", "preadv2": "error=EAGAIN"})


def slow_rounds(member: Member) -> AbstractContextManager[None]:
    """A round uses `write` to wake up the thread that sends its messages."""
    threads = []
    for task in Path(f"/proc/{member.pid}/task").iterdir():
        # A thread can end at any time.
        with suppress(OSError):
            if (task / "comm").read_text().startswith(("lane-", "wal-")):
                threads.append(int(task.name))
    return delayed_calls(member, "write", 200, threads=threads)


@contextmanager
def pauses(member: Member, paused_s: float, running_s: float) -> Iterator[None]:
    def alternate() -> None:
        while not ended.is_set():
            for number, seconds in ((signal.SIGSTOP, paused_s), (signal.SIGCONT, running_s)):
                os.kill(member.pid, number)
                ended.wait(seconds)

    ended, thread = threading.Event(), threading.Thread(target=alternate)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def starved_cpu(member: Member) -> AbstractContextManager[None]:
    return pauses(member, paused_s=0.19, running_s=0.01)


def freezes(member: Member) -> AbstractContextManager[None]:
    return pauses(member, paused_s=2, running_s=4)


@contextmanager
def cut_link(one: Member, other: Member) -> Iterator[None]:
    """Sends the packets between two members to a wrong hardware address, so that neither gets an error."""
    ends = ((one, other), (other, one))
    for sender, receiver in ends:
        ip(f"-netns {sender.name} neighbour replace {receiver.ip} dev eth0 lladdr 02:00:00:00:00:01")
    try:
        yield
    finally:
        for sender, receiver in ends:
            ip(f"-netns {sender.name} neighbour delete {receiver.ip} dev eth0")


@contextmanager
def full_log_pipe(member: Member) -> Iterator[None]:
    with member.log_reader:
        pipe = os.open(f"/proc/{member.pid}/fd/2", os.O_WRONLY | os.O_NONBLOCK)
        with suppress(BlockingIOError):
            for _ in range(1 << 21):
                os.write(pipe, b"\n")
        os.close(pipe)
        # Annulus logs the invalid frame, and etcd logs the compaction.
        with socket.create_connection((member.ip, PEER_PORT)) as connection:
            connection.sendall(bytes(64))
        with suppress(RequestError):
            member.send("POST /v3/kv/compaction", {"revision": 2})
        yield

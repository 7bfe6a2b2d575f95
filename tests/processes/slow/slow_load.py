"""Requests at a fixed rate through a load balancer that probes the members, and more requests than a store can serve."""

import asyncio
import itertools
import json
import re
import resource
import threading
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass

from slow_store import CLIENT_PORT, Member, RequestError

PER_SECOND = 40
PROBE_INTERVAL_S = 0.5


@dataclass(frozen=True)
class Result:
    """One request. It has started `started_s` after the load."""

    started_s: float
    took_s: float
    error: str | None


def run_load(members: list[Member], request: Callable[[Member, int], object], seconds: int) -> list[Result]:
    """Sends numbered requests to the ready members in turn, or to all if none is ready. Retries no request."""
    is_ready, ended, began = {member.name: True for member in members}, threading.Event(), time.monotonic()

    def probe(member: Member) -> None:
        while not ended.is_set():
            is_ready[member.name] = member.is_ready()
            ended.wait(PROBE_INTERVAL_S)

    def send(number: int) -> Result:
        targets = [member for member in members if is_ready[member.name]] or members
        started, error = time.monotonic(), None
        try:
            request(targets[number % len(targets)], number)
        except RequestError as failure:
            error = str(failure)
        return Result(started - began, time.monotonic() - started, error)

    with ThreadPoolExecutor(max_workers=256) as threads:
        probes, sent = [threads.submit(probe, member) for member in members], []
        try:
            for number in range(seconds * PER_SECOND):
                ended.wait(began + number / PER_SECOND - time.monotonic())
                sent.append(threads.submit(send, number))
        finally:
            ended.set()
        for finished in probes:
            finished.result()
        return [result.result() for result in sent]


def overload(
    members: list[Member], request: Callable[[int], tuple[str, object]], clients: int, seconds: int, interval_s: float = 0
) -> Counter[int]:
    """Each client repeats the request for its number, at most once per interval. Returns the number of responses with each status."""
    statuses: Counter[int] = Counter()
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)

    async def repeat(number: int) -> None:
        line, content = request(number)
        body = "" if content is None else json.dumps(content)
        await asyncio.sleep(interval_s * number / clients)
        while True:
            with suppress(OSError, EOFError):
                reader, writer = await asyncio.open_connection(members[number % len(members)].ip, CLIENT_PORT)
                with closing(writer):
                    while True:
                        next_at = time.monotonic() + interval_s
                        writer.write(f"{line} HTTP/1.1\r\nhost: store\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode())
                        head = await reader.readuntil(b"\r\n\r\n")
                        length = re.search(rb"content-length: (\d+)", head.lower())
                        await (reader.readexactly(int(length[1])) if length else reader.readuntil(b"\r\n0\r\n\r\n"))
                        statuses[int(head.split()[1])] += 1
                        if head.split()[1] == b"429" and b"retry-after" not in head:
                            raise AssertionError(f"a rejection has no Retry-After: {head!r}")
                        await asyncio.sleep(next_at - time.monotonic())

    async def run() -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*map(repeat, range(clients))), seconds)

    asyncio.run(run())
    return statuses


def after(seconds: float, results: list[Result]) -> list[Result]:
    return [result for result in results if result.started_s >= seconds]


def percentile_s(share: float, results: list[Result]) -> float:
    return sorted(result.took_s for result in results)[int(len(results) * share)]


def longest_pause_s(results: list[Result]) -> float:
    """Returns the longest time in which no request has succeeded."""
    successes = [result.started_s + result.took_s for result in results if result.error is None]
    times = sorted([0, *successes, results[-1].started_s])
    return max(later - earlier for earlier, later in itertools.pairwise(times))

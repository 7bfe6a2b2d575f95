"""The reconnects of watches, and `follow` without a watch, with prepared responses."""

import time
from collections.abc import Iterator
from dataclasses import replace

from fake_members import HANG, LOST, NO_LEADER, WEB_PAGE, Reply, event, problem, stream
from fake_scenario import SHORT_TIMEOUT_MS, FakeScenarios, FakeUser, check_each, fake_scenario
from handles import Watch
from waiting import PROMPT_SECONDS

START = event("progress", "start")
# A client leaves a member that has sent nothing for this time.
SILENCE_SECONDS = 5
TOO_MANY = problem(429, "too-many-watches")


def put(id: str) -> bytes:
    return event("put", id, key="a", version=1, value="x")


def error(id: str, reply: Reply = NO_LEADER) -> bytes:
    return event("error", id, **reply.body)


def early_error(user: FakeUser) -> Reply:
    """Returns a stream that fails before the watch has started. Go would start at the id of the error."""
    return stream(error("" if user.client == "go" else "1"), hangs=True)


def rejection(retry_after: str) -> Reply:
    """Returns the temporary rejection of a watch, in the form that a browser retries."""
    reply = stream(b"retry: 250\nid: start\n\n", error("start"), b"")
    return replace(reply, headers={**reply.headers, "Retry-After": retry_after})


def ids(watch: Watch, count: int) -> list[str]:
    return [watch.next_event()["id"] for _ in range(count)]


class Opening(FakeScenarios):
    @fake_scenario
    def test_a_watch_has_an_id_before_the_call_returns(self, user: FakeUser) -> None:
        failures = [LOST, stream(b": comment\nretry: 100\n\n", b""), stream(START[:-1]), early_error(user), stream(hangs=True)]
        client, script = user.serve(*failures, stream(START), stream(put("1"), hangs=True), timeout_ms=10_000)
        watch = client.watch("")
        self.assertEqual(len(script.requests), 6)
        self.assertEqual(ids(watch, 2), ["start", "1"])
        self.assertEqual(script.headers("last-event-id"), [None] * 6 + ["start"])

    @fake_scenario
    def test_the_first_connection_fails_after_the_timeout(self, user: FakeUser) -> None:
        def check(reply: Reply) -> None:
            call = user.serve(reply, timeout_ms=500)[0].start("watch", watch="failed", prefix="")
            call.fails_with("unavailable", seconds=SILENCE_SECONDS - 1)

        check_each(check, [LOST, HANG, NO_LEADER, TOO_MANY, WEB_PAGE, stream(hangs=True), early_error(user)])

    @fake_scenario
    def test_a_stream_with_retry_after_is_a_temporary_rejection(self, user: FakeUser) -> None:
        for options in ({}, {"after": "start"}, {"current": True}):
            client, script = user.serve(rejection("3600"), timeout_ms=30_000)
            client.start("watch", watch="failed", prefix="", **options).fails_with("unavailable", cause="it is no-leader")
            self.assertEqual(len(script.requests), 1)


class Reconnects(FakeScenarios):
    @fake_scenario
    def test_another_member_continues_after_the_last_complete_event(self, user: FakeUser) -> None:
        def check(first: Reply) -> None:
            client, script = user.serve(first, stream(put("2"), hangs=True), addresses=2)
            self.assertEqual(ids(client.watch(""), 2), ["1", "2"])
            self.assertEqual(script.headers("last-event-id"), [None, "1"])
            self.assertIsNot(script.requests[0].server, script.requests[1].server)

        ends = [stream(put("1")), stream(put("1"), b""), stream(put("1") + put("2")[:-1], b""), stream(put("1") + put("2")[:20])]
        errors = [error("1"), error("1", problem(401, "unauthenticated"))]
        check_each(check, [*ends, *(stream(put("1"), end, hangs=True) for end in errors)])

    @fake_scenario
    def test_a_watch_continues_after_the_id_of_any_block(self, user: FakeUser) -> None:
        long = "x" * 8000
        blocks = [START + event("new", "unknown") + b": comment\n\n", b"retry: 250\nid: plain\n\n", put(long)]
        client, script = user.serve(*(stream(block, b"") for block in blocks), stream(put("1"), hangs=True))
        self.assertEqual(ids(client.watch(""), 3), ["start", long, "1"])
        self.assertEqual(script.headers("last-event-id"), [None, "unknown", "plain", long])

        client, script = user.serve(
            *(stream(block, hangs=True) for block in (START + error(long), b"event: error\ndata: {}\n\n", put("1")))
        )
        self.assertEqual(ids(client.watch(""), 2), ["start", "1"])
        # Python ignores the id of an error.
        expected = "start" if user.client in ("python", "asyncio") else long
        self.assertEqual(script.headers("last-event-id"), [None, expected, expected])

    @fake_scenario
    def test_a_watch_continues_only_a_reset_whose_start_it_has_received(self, user: FakeUser) -> None:
        blocks = [put("1"), event("reset", "2", reason="interrupted"), put("3"), b"retry: 250\nid: 4\n\n"]
        client, script = user.serve(*(stream(block, b"") for block in blocks), stream(put("5"), hangs=True))
        self.assertEqual(ids(client.watch("", after="earlier"), 4), ["1", "2", "3", "5"])
        self.assertEqual(script.headers("prefer"), [None, None, *["continue-reset"] * 3])

    @fake_scenario
    def test_temporary_errors_are_retried_beyond_the_timeout(self, user: FakeUser) -> None:
        def check(failures: list[Reply]) -> None:
            client, script = user.serve(stream(START, b""), *failures, stream(put("1"), hangs=True), timeout_ms=SHORT_TIMEOUT_MS)
            start = time.monotonic()
            self.assertEqual(ids(client.watch(""), 2), ["start", "1"])
            self.assertGreaterEqual(time.monotonic() - start, 4)
            self.assertEqual(script.headers("last-event-id"), [None] + ["start"] * (len(failures) + 1))

        busy = problem(429, "too-many-watches", {"Retry-After": "4"})
        check_each(check, [[HANG], [busy, LOST, NO_LEADER], [rejection("4"), problem(500, "internal"), Reply(502, b"a proxy"), WEB_PAGE]])

    @fake_scenario
    def test_a_watch_leaves_a_silent_member_but_not_while_its_program_is_busy(self, user: FakeUser) -> None:
        def silent_member() -> None:
            client, script = user.serve(stream(START, hangs=True), stream(put("1"), hangs=True), addresses=2)
            start = time.monotonic()
            self.assertEqual(ids(client.watch(""), 2), ["start", "1"])
            self.assertTrue(SILENCE_SECONDS <= time.monotonic() - start < PROMPT_SECONDS)
            self.assertEqual(script.headers("last-event-id"), [None, "start"])
            self.assertIsNot(script.requests[0].server, script.requests[1].server)

        def late_event() -> Iterator[bytes]:
            yield START
            time.sleep(SILENCE_SECONDS + 1)
            yield put("1")

        def busy_program() -> None:
            client, script = user.serve(replace(stream(hangs=True), chunks=late_event()))
            watch = client.watch("")
            self.assertEqual(ids(watch, 1), ["start"])
            time.sleep(SILENCE_SECONDS + 0.5)
            self.assertEqual((ids(watch, 1), len(script.requests)), (["1"], 1))

        check_each(lambda check: check(), [silent_member, busy_program])

    @fake_scenario
    def test_follow_polls_while_no_watch_works(self, user: FakeUser) -> None:
        def check(reply: Reply) -> None:
            member = user.store().members[0]
            states = user.connect(member.address, discover=False).follow("")
            for version in (1, 2, 3):
                page = {"items": [{"key": "a", "version": version, "value": str(version)}], "cursor": None, "id": "listed"}
                member.answers = {"/v1/watch": reply, "/v1/kv": Reply(200, page)}
                self.assertEqual(states.start("next").result(PROMPT_SECONDS), {"a": str(version)})

        check_each(check, [Reply(404), problem(409, "update-unfinished"), problem(429, "too-many-watches", {"Retry-After": "60"}), HANG])

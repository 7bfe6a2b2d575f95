"""The retries and errors of single calls and of locks, with prepared responses."""

import time
from typing import Any, NamedTuple

from fake_members import DELETED, HANG, INCREMENTED, LEASE_MS, LOST, NO_LEADER, WEB_PAGE, Reply, Request, granted, ok, problem
from fake_scenario import SHORT_TIMEOUT_MS, FakeScenarios, FakeUser, check_each, fake_scenario
from waiting import until

ARGUMENTS: dict[str, dict[str, Any]] = {
    "get": {"key": "a"},
    "put": {"key": "a", "value": "x"},
    "delete": {"key": "a"},
    "scan": {"prefix": "a"},
    "increment": {"key": "a", "by": 1},
    "acquire": {"lock": "job", "name": "job", "ttl_ms": 10_000, "wait_ms": 0},
}
DENIALS = [problem(401, "unauthenticated"), problem(403, "forbidden"), problem(400, "tls-required"), Reply(403, b"a proxy")]
CONFLICT, STALE_TOKEN = problem(409, "txn-conflict"), problem(409, "stale-token")


class Failure(NamedTuple):
    """An operation, the responses to its attempts, and the error that it must report."""

    op: str
    replies: list[Reply]
    error: str
    cause: str = ""


def other_server(user: FakeUser) -> str:
    """Returns a part of the error for a response of another server."""
    return "response" if user.client == "go" else "from an Annulus member"


class Retries(FakeScenarios):
    @fake_scenario
    def test_a_write_is_retried_with_its_idempotency_key_and_age(self, user: FakeUser) -> None:
        client, script = user.serve(LOST, problem(504, "outcome-unknown"), ok(7))
        self.assertEqual([client.call("put", key="a", value="x", if_version=6) for _ in range(2)], [7, 7])
        self.assertEqual([(request.body, request.headers["if-match"]) for request in script.requests], [(b"x", '"6"')] * 4)
        keys, ages = script.headers("idempotency-key"), script.headers("idempotency-age")
        self.assertEqual([key == keys[0] for key in keys], [True, True, True, False])
        self.assertRegex(" ".join(age or "none" for age in ages), "^none [1-9][0-9]*ms [1-9][0-9]*ms none$")

    @fake_scenario
    def test_a_transaction_is_retried_with_its_id(self, user: FakeUser) -> None:
        client, script = user.serve(CONFLICT, LOST, INCREMENTED)
        self.assertEqual(client.call("increment", key="a", by=1), 41)
        self.assertEqual([request.json for request in script.requests], [script.requests[0].json] * 3)
        self.assertTrue(script.requests[0].json["id"])

    @fake_scenario
    def test_an_endpoint_without_a_listener_is_skipped(self, user: FakeUser) -> None:
        gone, script = user.refusing_address(), user.script(ok(3))
        for endpoints in ([gone, *script.endpoints], [*script.endpoints, gone]):
            client = user.connect(*endpoints)
            self.assertEqual([client.call("put", key="a", value="x") for _ in range(3)], [3, 3, 3])
        self.assertEqual(script.headers("idempotency-age"), [None] * 6)

    @fake_scenario
    def test_the_next_endpoint_is_used_after_one_has_failed(self, user: FakeUser) -> None:
        def check(failure: Reply) -> None:
            client, script = user.serve(failure, ok(3), addresses=2, timeout_ms=8000)
            self.assertEqual([client.call("put", key="a", value="x") for _ in range(3)], [3, 3, 3])
            self.assertEqual([request.server is script.requests[0].server for request in script.requests], [True, False, False, False])

        check_each(check, [HANG, LOST, NO_LEADER, problem(500, "internal")])

    @fake_scenario
    def test_retry_after_is_respected(self, user: FakeUser) -> None:
        client, script = user.serve(problem(429, "overloaded", {"Retry-After": "1"}), ok())
        start = time.monotonic()
        client.call("put", key="a", value="x")
        self.assertGreaterEqual(time.monotonic() - start, 1)
        self.assertEqual(len(script.requests), 2)


class Errors(FakeScenarios):
    def check_failures(self, user: FakeUser, failures: list[Failure]) -> None:
        def check(failure: Failure) -> None:
            client, _ = user.serve(*failure.replies, timeout_ms=SHORT_TIMEOUT_MS)
            call = client.start(failure.op, **ARGUMENTS[failure.op])
            call.fails_with(failure.error, cause=failure.cause)
            if failure.op == "get" and failure.error == "unavailable":
                self.assertNotIn("changed", call.reply()["text"])

        check_each(check, failures)

    @fake_scenario
    def test_the_error_after_a_timeout_shows_whether_data_may_have_changed(self, user: FakeUser) -> None:
        failures = [
            Failure("put", [NO_LEADER], "unavailable", "no-leader"),
            Failure("put", [NO_LEADER], "unavailable", "" if user.client == "go" else "nothing was changed"),
            Failure("get", [NO_LEADER], "unavailable"),
            Failure("put", [LOST], "outcome-unknown"),
            Failure("put", [LOST, NO_LEADER], "outcome-unknown"),
            Failure("put", [WEB_PAGE], "outcome-unknown", other_server(user)),
            Failure("get", [LOST], "unavailable"),
            Failure("scan", [WEB_PAGE], "unavailable", other_server(user)),
            Failure("increment", [CONFLICT], "unavailable"),
            Failure("increment", [LOST, CONFLICT], "outcome-unknown"),
            Failure("acquire", [LOST], "outcome-unknown"),
        ]
        self.check_failures(user, failures)

    @fake_scenario
    def test_a_rejected_request_is_not_repeated(self, user: FakeUser) -> None:
        failures = [
            Failure("put", [problem(422, "invalid-ttl"), ok()], "invalid", "it is invalid-ttl"),
            Failure("increment", [problem(422, "not-a-number"), INCREMENTED], "invalid"),
            Failure("get", [Reply(404, b"<html>"), ok()], "invalid", other_server(user)),
            Failure("delete", [Reply(404, b"<html>"), DELETED], "invalid", other_server(user)),
            *(Failure("put", [denial, ok()], "denied") for denial in DENIALS),
        ]
        self.check_failures(user, failures)

    @fake_scenario
    def test_a_rejected_retry_settles_a_write_only_if_the_store_has_checked_the_first_attempt(self, user: FakeUser) -> None:
        failures = [
            Failure("put", [LOST, problem(412, "condition-failed")], "condition-failed"),
            Failure("put", [LOST, problem(503, "not-primary"), ok()], "outcome-unknown"),
            Failure("put", [LOST, problem(409, "idempotency-forgotten"), ok()], "outcome-unknown", "idempotency-forgotten"),
            Failure("increment", [LOST, STALE_TOKEN], "outcome-unknown"),
            *(Failure("put", [LOST, Reply(status, b"a proxy")], "outcome-unknown") for status in (400, 404, 413)),
            *(
                Failure(op, [LOST, denial], "outcome-unknown", "was rejected")
                for denial in DENIALS
                for op in ("put", "increment", "acquire")
            ),
        ]
        self.check_failures(user, failures)


class Leases(FakeScenarios):
    @fake_scenario
    def test_a_wait_keeps_its_place_after_a_lost_connection(self, user: FakeUser) -> None:
        client, script = user.serve(LOST, NO_LEADER, granted())
        client.lock("job", ttl_ms=LEASE_MS, wait_ms=60_000).token()
        self.assertEqual(len({(request.headers["idempotency-key"], request.json["owner"]) for request in script.requests}), 1)
        first, second, third = (request.json["wait_ms"] for request in script.requests)
        self.assertTrue(first >= second >= third > 0, (first, second, third))

    @fake_scenario
    def test_a_lease_counts_from_its_request(self, user: FakeUser) -> None:
        def late(_: Request) -> Reply:
            time.sleep(0.3)
            return granted(valid_ms=200)

        client, script = user.serve(late, granted(token=8))
        self.assertEqual(client.lock("job", ttl_ms=LEASE_MS, wait_ms=0).token(), 8)
        self.assertEqual(len(set(script.headers("idempotency-key"))), 1)

    @fake_scenario
    def test_a_lease_is_renewed(self, user: FakeUser) -> None:
        client, script = user.serve(granted(valid_ms=3000))
        lock = client.lock("job", ttl_ms=3000)
        lock.token()
        until("the client has renewed the lease twice", lambda: len(script.requests) >= 3)
        for renewal in script.requests[1:3]:
            self.assertEqual((renewal.path, renewal.json), ("/v1/locks/job/renew", {"token": 7, "ttl_ms": 3000}))
        self.assertIs(lock.call("held"), True)

    @fake_scenario
    def test_a_rejected_release_reports_a_loss(self, user: FakeUser) -> None:
        lock = user.serve(granted(), problem(409, "lock-not-held"))[0].lock("job", ttl_ms=LEASE_MS)
        lock.token()
        lock.start("release").fails_with("lock-lost")

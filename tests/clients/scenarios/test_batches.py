"""Each item of a batch has the result, the retries and the guarantees of a single call."""

import uuid
from typing import Any

from drivers import Call
from handles import Client
from scenario import Scenarios, User, scenario
from waiting import until

# More than one request holds, also for each member.
MANY = 900
SHORT_TIMEOUT_MS = 5000


def creations(user: User, count: int, value: str) -> list[dict[str, Any]]:
    """Returns puts that fail if they are applied twice."""
    return [{"op": "put", "key": f"{user.prefix}{number:04}", "value": value, "if_absent": True} for number in range(count)]


class Batches(Scenarios):
    def check_created(self, user: User, results: list[Any]) -> None:
        versions = [item["version"] for item in self.store.listing(user.prefix)["items"]]
        self.assertEqual(results, [{"ok": version} for version in versions])

    def start_without_responses(self, user: User, client: Client) -> Call:
        """Starts a batch, and waits until it is applied. The proxies drop its responses."""
        value, texts = uuid.uuid4().hex, user.together(set[str])
        texts.add(value)
        client.call("get", key=user.prefix)

        def drop_responses() -> None:
            for proxy in self.store.proxies:
                proxy.faults.drop_responses_to = frozenset(texts)

        user.together(drop_responses)
        call = client.start("batch", items=creations(user, 20, value))
        until("each item is applied", lambda: len(self.store.values(user.prefix)) == 20)
        return call

    @scenario
    def test_each_item_has_its_own_result(self, user: User) -> None:
        old, gone, new, absent, large = (user.prefix + name for name in ("old", "gone", "new", "absent", "large"))
        self.store.write({old: "line\n\0ü", gone: "x", large: "x" * 200_000})
        client = user.connect()
        stored = client.call("get", key=old)
        items = [
            {"op": "get", "key": old},
            {"op": "get", "key": absent},
            {"op": "put", "key": old, "value": "y", "if_version": stored["version"] + 1},
            {"op": "put", "key": absent, "value": "x" * (2 << 20)},
            {"op": "delete", "key": gone},
            {"op": "delete", "key": absent},
            {"op": "put", "key": new, "value": "z", "ttl_ms": 600_000},
            {"op": "get", "key": large},
        ]
        results = client.call("batch", items=items)
        errors = [{"error": "condition-failed"}, {"error": "invalid"}]
        self.assertEqual(results[:6], [{"ok": stored}, {"ok": None}, *errors, {"ok": True}, {"ok": False}])
        self.assertEqual(results[6:], [{"ok": client.call("get", key=new)["version"]}, {"ok": client.call("get", key=large)}])
        self.assertEqual(sorted(self.store.values(user.prefix)), [large, new, old])
        self.assertEqual(client.call("batch", items=[]), [])

    @scenario
    def test_many_items_share_requests(self, user: User) -> None:
        value = uuid.uuid4().hex
        self.check_created(user, user.connect().call("batch", items=creations(user, MANY, value)))
        sent = [connection.requests for proxy in self.store.proxies for connection in proxy.connections]
        self.assertGreater(sum(requests.count(b'"put"') for requests in sent if value.encode() in requests), MANY * 0.8)

    @scenario
    def test_a_batch_works_through_a_sidecar(self, user: User) -> None:
        client = user.connect(user.together(self.start_sidecar).address)
        self.check_created(user, client.call("batch", items=creations(user, MANY, "x")))
        keys = [f"{user.prefix}large{number}" for number in range(3)]
        for key in keys:
            self.store.write({key: "x" * 600_000})
        results = client.call("batch", items=[{"op": "get", "key": key} for key in keys])
        self.assertEqual(results, [{"ok": client.call("get", key=key)} for key in keys])

    @scenario
    def test_each_item_is_applied_once_while_a_leader_is_killed(self, user: User) -> None:
        client, leader = user.connect(), user.together(lambda: self.store.leaders()[0])
        user.until_routed(client)
        user.prefix += "batch."
        user.together(leader.freeze)
        call = client.start("batch", items=creations(user, MANY, "x"))
        user.together(leader.kill)
        self.check_created(user, call.result())

    @scenario
    def test_items_leave_a_frozen_leader(self, user: User) -> None:
        client, leader = user.connect(), user.together(lambda: self.store.leaders()[0])
        user.until_routed(client)
        user.prefix += "batch."
        user.together(leader.freeze)
        self.check_created(user, client.call("batch", items=creations(user, 100, "x")))

    @scenario
    def test_a_retry_returns_the_results_of_the_first_attempt(self, user: User) -> None:
        call = self.start_without_responses(user, user.connect())
        user.together(self.store.reconnect)
        self.check_created(user, call.result())

    @scenario
    def test_the_outcomes_stay_unknown_if_the_retries_are_refused(self, user: User) -> None:
        call = self.start_without_responses(user, user.connect(timeout_ms=SHORT_TIMEOUT_MS))
        user.together(self.store.disconnect)
        self.assertEqual(call.result(), [{"error": "outcome-unknown"}] * 20)

    @scenario
    def test_items_that_were_never_sent_are_reported_as_not_applied(self, user: User) -> None:
        user.together(self.store.disconnect)
        self.assertEqual(user.connect(timeout_ms=1000).call("batch", items=creations(user, MANY, "x")), [{"error": "unavailable"}] * MANY)

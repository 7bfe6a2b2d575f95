"""A write whose response is lost is applied once, and is never reported as not applied."""

from drivers import Call
from handles import Client
from local_store import Store
from scenario import Scenarios, User, scenario
from waiting import until

SHORT_TIMEOUT_MS = 5000


def start_without_responses(store: Store, user: User, client: Client) -> dict[str, Call]:
    """Starts three writes that must not be applied twice, and waits until they are applied. The proxies drop their responses."""
    counter, key, other = (user.prefix + name for name in ("counter", "put", "txn"))
    value = user.prefix + "value"
    texts = user.together(set[str])
    texts.update((counter, value))
    # An HTTP library can repeat a request by itself if it has failed on a connection that was used before.
    for get in [client.start("get", key=name) for name in (counter, key, other)]:
        get.result()

    def drop_responses() -> None:
        for proxy in store.proxies:
            proxy.faults.drop_responses_to = frozenset(texts)

    user.together(drop_responses)
    calls = {
        "increment": client.start("increment", key=counter, by=1),
        "put": client.start("put", key=key, value=value, if_absent=True),
        "txn": client.start("txn", **{"if": [{"key": other, "exists": False}], "then": [{"key": other, "value": value}]}),
    }
    until("each write is applied once", lambda: store.values(user.prefix) == {counter: "1", key: value, other: value})
    return calls


class UnknownOutcomes(Scenarios):
    def check_applied_once(self, user: User) -> None:
        self.assertEqual(self.store.get(user.prefix + "counter"), "1")

    @scenario
    def test_a_retry_returns_the_result_of_the_first_attempt(self, user: User) -> None:
        client = user.connect()
        calls = start_without_responses(self.store, user, client)
        user.together(self.store.reconnect)
        self.assertEqual(calls["increment"].result(), 1)
        self.assertEqual(calls["put"].result(), client.call("get", key=user.prefix + "put")["version"])
        self.assertEqual(calls["txn"].result(), {"committed": True, "failed": []})
        self.check_applied_once(user)

    @scenario
    def test_the_outcome_is_unknown_if_no_response_arrives(self, user: User) -> None:
        for call in start_without_responses(self.store, user, user.connect(timeout_ms=SHORT_TIMEOUT_MS)).values():
            call.fails_with("outcome-unknown")
        self.check_applied_once(user)

    @scenario
    def test_the_outcome_stays_unknown_if_the_retries_are_refused(self, user: User) -> None:
        calls = start_without_responses(self.store, user, user.connect(timeout_ms=SHORT_TIMEOUT_MS))
        user.together(self.store.disconnect)
        for call in calls.values():
            call.fails_with("outcome-unknown")
        self.check_applied_once(user)

    @scenario
    def test_a_write_that_was_never_sent_is_reported_as_not_applied(self, user: User) -> None:
        user.together(self.store.disconnect)
        user.connect(timeout_ms=1000).start("put", key=user.prefix, value="x").fails_with("unavailable")

"""Operations on a store without faults."""

import itertools
import threading

from local_store import Store, send
from scenario import Scenarios, User, scenario
from waiting import in_background, until


class Operations(Scenarios):
    @scenario
    def test_a_key_is_written_read_and_deleted(self, user: User) -> None:
        client, key = user.connect(), user.prefix + "a/../b c?%é"
        self.assertIsNone(client.call("get", key=key))
        version = client.call("put", key=key, value="grün\n")
        self.assertEqual(client.call("get", key=key), {"value": "grün\n", "version": version})
        self.assertEqual(self.store.values(user.prefix), {key: "grün\n"})
        self.assertIs(client.call("delete", key=key), True)
        self.assertIs(client.call("delete", key=key), False)

    @scenario
    def test_top_names_the_library(self, user: User) -> None:
        client = user.connect()

        def agents() -> list[str]:
            client.call("put", key=user.prefix, value="x")
            top = send(self.store.members[0].client_port, "GET", "/v1/top?limit=512")
            rows = top.json()["keys"] if top else []
            return [row["client"].get("agent", "") for row in rows if row.get("name") == user.prefix]

        self.assertRegex(until("top has the key", agents)[0], "^annulus-")

    @scenario
    def test_a_put_has_its_time_to_live(self, user: User) -> None:
        user.connect().call("put", key=user.prefix, value="x", ttl_ms=600_000)
        (item,) = self.store.listing(user.prefix)["items"]
        self.assertTrue(500_000 < item["ttl_ms"] <= 600_000, item)

    @scenario
    def test_a_scan_returns_all_pages(self, user: User) -> None:
        values = {f"{user.prefix}{number}": str(number) for number in range(1100)}
        self.store.write(values)
        self.assertEqual(user.connect().call("scan", prefix=user.prefix), values)

    @scenario
    def test_listings_with_several_pages_never_show_half_a_transaction(self, user: User) -> None:
        first, last = user.prefix + "a", user.prefix + "z"
        self.store.write({first: "0", last: "0"} | {f"{user.prefix}m{number}": "" for number in range(1100)})
        client, stop = user.connect(), threading.Event()
        states = client.follow(user.prefix)

        def write() -> None:
            for number in itertools.takewhile(lambda _: not stop.is_set(), range(1, 100_000)):
                puts = [{"put": {"key": key, "value": str(number)}} for key in (first, last)]
                self.store.request("POST", "/v1/txn", {"id": f"{user.prefix}{number}".replace("/", "-"), "then": puts})

        writer = in_background(write)
        try:
            listings = [client.call("scan", prefix=user.prefix) for _ in range(5)] + [states.call("next") for _ in range(5)]
        finally:
            stop.set()
        writer.result()
        self.assertEqual([(len(keys), keys[first]) for keys in listings], [(1102, keys[last]) for keys in listings])

    @scenario
    def test_a_put_with_a_failed_condition_changes_nothing(self, user: User) -> None:
        client, key = user.connect(), user.prefix
        version = client.call("put", key=key, value="first", if_absent=True)
        client.start("put", key=key, value="wrong", if_absent=True).fails_with("condition-failed")
        client.start("put", key=key, value="wrong", if_version=version + 1).fails_with("condition-failed")
        self.assertEqual(self.store.get(key), "first")
        self.assertGreater(client.call("put", key=key, value="second", if_version=version), version)

    @scenario
    def test_a_transaction_names_its_failed_conditions(self, user: User) -> None:
        client = user.connect()
        a, b, c, d, result = (user.name_in(partition) for partition in (3, 2, 1, 0, 4))
        self.store.write({a: "1", b: "2"})
        version = client.call("put", key=c, value="3")

        def run(*conditions: object) -> object:
            return client.call("txn", **{"if": conditions, "then": [{"key": result, "value": "done"}]})

        outcome = run({"key": a, "value": "1"}, {"key": b, "value": "9"}, {"key": c, "version": version}, {"key": d, "exists": True})
        self.assertEqual(outcome, {"committed": False, "failed": [1, 3]})
        self.assertEqual(run({"key": c, "version": version + 1}), {"committed": False, "failed": [0]})
        self.assertIsNone(self.store.get(result))
        self.assertEqual(run({"key": a, "value": "1"}, {"key": d, "exists": False}), {"committed": True, "failed": []})
        self.assertEqual(self.store.get(result), "done")

    @scenario
    def test_a_moment_shows_the_state_at_its_creation(self, user: User) -> None:
        client = user.connect()
        changed, deleted, added = (user.prefix + name for name in "abc")
        version = client.call("put", key=changed, value="old")
        self.store.write({deleted: "old"})
        moment = client.moment()
        self.store.write({changed: "new", deleted: None, added: "new"})
        self.assertEqual(moment.call("get", key=changed), {"value": "old", "version": version})
        self.assertIsNone(moment.call("get", key=added))
        self.assertEqual(moment.call("scan", prefix=user.prefix), {changed: "old", deleted: "old"})
        self.assertEqual(client.call("scan", prefix=user.prefix), {changed: "new", added: "new"})

        # The clients take turns, because the protocol does not show which moment belongs to which client.
        with user.together(threading.Lock):
            before = count_moments(self.store)
            moment.call("end")
            until("the moment has ended", lambda: count_moments(self.store) == before - 1)


def count_moments(store: Store) -> int:
    response = until("the store lists its moments", lambda: send(store.members[0].admin_port, "GET", "/admin/v1/moments"))
    return len(response.json()["moments"])

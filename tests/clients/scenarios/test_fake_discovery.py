"""Discovery, routing and slow members, with fake members."""

import time

from fake_members import CLUSTER, HANG, LEASE_MS, LOST, NO_LEADER, OTHER_CLUSTER, WEB_PAGE, FakeMember, Reply, Request, key_in, ok, problem
from fake_scenario import FakeScenarios, FakeUser, check_each, fake_scenario, receivers, until_routed
from handles import Client
from waiting import PROMPT_SECONDS, until

# Longer than a client needs to leave a frozen member.
SLOW_SECONDS = 4
OTHER_SERVER = Reply(404, b"another server", {"Annulus-Epoch": ""})


class Discovery(FakeScenarios):
    def check_only_the_endpoint_is_used(self, client: Client) -> None:
        for _ in range(5):
            self.assertEqual(receivers(client), [0, 0, 0, 0])

    @fake_scenario
    def test_locks_and_transactions_go_to_their_leader(self, user: FakeUser) -> None:
        client, store = user.routed()
        leader, lock = store.members[2], client.lock(key_in(2), ttl_ms=LEASE_MS)
        lock.token()
        lock.call("release")
        client.call("increment", key=key_in(2), by=1)
        self.assertEqual(
            [request.method for request in leader.requests("/v1/locks/") + leader.requests("/v1/txn")], ["POST", "DELETE", "POST"]
        )
        self.assertEqual({request.headers.get("annulus-cluster") for request in leader.requests("/v1/")}, {CLUSTER})
        self.assertEqual([request.method for request in store.members[0].requests("/v1/ring")].count("GET"), 1)

    @fake_scenario
    def test_a_response_corrects_the_leader(self, user: FakeUser) -> None:
        client, store = user.routed()
        store.members[1].headers["Annulus-Leader"] = "2"
        self.assertEqual([receivers(client)[1] for _ in range(2)], [1, 2])

    @fake_scenario
    def test_a_new_epoch_leads_to_a_new_member(self, user: FakeUser) -> None:
        store = user.store()
        added, store.leaders = store.advertised.pop(), [0, 1, 0, 1]
        client = user.connect(store.members[0].address)
        until_routed(client, store)
        store.names_leaders = False
        store.advertised, store.leaders, store.epoch = [*store.advertised, added], [2, 1, 0, 0], 2
        until_routed(client, store)

    @fake_scenario
    def test_the_ring_is_fetched_after_a_failure(self, user: FakeUser) -> None:
        client, store = user.routed()
        store.names_leaders, store.leaders, store.members[0].answers = False, [1, 2, 2, 1], {"/": LOST}
        until_routed(client, store)

    @fake_scenario
    def test_a_leader_is_left_while_it_fails_and_is_used_again_later(self, user: FakeUser) -> None:
        def check(answers: dict[str, Reply]) -> None:
            client, store = user.routed()
            store.members[1].answers = {**answers}
            self.assertNotEqual(client.start("put", key=key_in(1), value="x").result(PROMPT_SECONDS), store.members[1].version)
            store.members[1].answers = {}
            until_routed(client, store)

        check_each(check, [{"/": HANG}, {"/": LOST}, {"/v1/kv": NO_LEADER}, {"/v1/kv": problem(504, "outcome-unknown")}])

    @fake_scenario
    def test_an_advertised_address_gets_no_call_until_it_has_proved_itself(self, user: FakeUser) -> None:
        def check(reply: Reply) -> None:
            store = user.store()
            given, stranger, _ = store.members
            stranger.answers, stranger.headers = {"/": reply}, {"Annulus-Epoch": ""}
            store.advertised[2] = "not an address" if reply is HANG else user.refusing_address()
            client = user.connect(given.address)
            until("the client has tested the address", lambda: receivers(client) and stranger.requests("/"))
            self.check_only_the_endpoint_is_used(client)
            self.assertEqual({request.path for request in stranger.requests("/")}, {"/v1/ring"})
            self.assertEqual({request.headers.get("idempotency-age") for request in given.requests("/v1/kv")}, {None})

        rejections = [(421, "wrong-cluster"), (400, "tls-required"), (401, "unauthenticated"), (503, "not-ready")]
        check_each(check, [HANG, LOST, WEB_PAGE, *(problem(*rejection, {"Annulus-Epoch": "1"}) for rejection in rejections)])

    @fake_scenario
    def test_a_discovered_address_that_changes_causes_no_error(self, user: FakeUser) -> None:
        def check(reply: Reply) -> None:
            client, store = user.routed()
            store.members[2].answers = {"/": reply}
            self.assertIn(client.call("put", key=key_in(2), value="x"), (1, 2))

        check_each(check, [problem(421, "wrong-cluster"), problem(400, "tls-required"), OTHER_SERVER])

    @fake_scenario
    def test_the_client_follows_its_endpoint_to_another_store(self, user: FakeUser) -> None:
        def check(partition: int) -> None:
            client, store = user.routed()
            given, *old = store.members
            given.cluster = OTHER_CLUSTER
            until("the new store gets a write", lambda: client.call("put", key=key_in(partition), value="x") == given.version)
            self.check_only_the_endpoint_is_used(client)
            for member in old:
                member.cluster = OTHER_CLUSTER
            until_routed(client, store)

        # The endpoint leads partition 0. Without a request to it, JavaScript notices the change only after 30 s.
        check_each(check, [0] if user.client == "javascript" else [0, 1])

    @fake_scenario
    def test_a_sidecar_and_the_option_prevent_discovery(self, user: FakeUser) -> None:
        def check(is_sidecar: bool) -> None:
            given, *others = user.store().members
            given.headers = {"Annulus-Relay": "required"} if is_sidecar else {}
            client = user.connect(given.address, discover=is_sidecar)
            until("the client has fetched the ring", lambda: receivers(client) and (given.requests("/v1/ring") or not is_sidecar))
            self.check_only_the_endpoint_is_used(client)
            self.assertEqual((len(given.requests("/v1/ring")), [member.requests("/") for member in others]), (int(is_sidecar), [[], []]))

        check_each(check, {"sidecar": True, "option": False})

    @fake_scenario
    def test_a_failing_fetch_of_the_ring_is_rare_and_fails_no_call(self, user: FakeUser) -> None:
        def check(reply: Reply) -> None:
            given, start = user.store().members[0], time.monotonic()
            given.answers = {"/v1/ring": reply}
            self.check_only_the_endpoint_is_used(user.connect(given.address))
            self.assertLessEqual(len(given.requests("/v1/ring")), 1 + time.monotonic() - start)

        invalid = [{"cluster": 1}, {"cluster": CLUSTER, "partitions": 3}]
        # Go's HTTP library repeats a lost read by itself, on each idle connection.
        lost = [] if user.client == "go" else [LOST]
        check_each(check, [HANG, *lost, problem(403, "forbidden"), *(Reply(200, ring) for ring in invalid)])


class SlowMembers(FakeScenarios):
    @fake_scenario
    def test_a_live_member_and_the_only_address_are_not_abandoned(self, user: FakeUser) -> None:
        def slow(_: Request) -> Reply:
            time.sleep(SLOW_SECONDS)
            return ok()

        def write_slowly(case: tuple[Client, FakeMember]) -> None:
            client, member = case
            before, member.answers = len(member.requests("/v1/kv")), {"/v1/kv": slow, **member.answers}
            self.assertEqual(client.call("put", key=key_in(0), value="x"), member.version)
            self.assertEqual(len(member.requests("/v1/kv")), before + 1)

        (client, store), only = user.routed(), user.store().members[0]
        only.answers = {"/healthz": HANG}
        cases = {"a live member": (client, store.members[0]), "the only address": (user.connect(only.address, discover=False), only)}
        check_each(write_slowly, cases)
        self.assertEqual(only.requests("/healthz"), [])

    @fake_scenario
    def test_a_first_wait_for_a_lock_discovers_the_members_and_keeps_its_place(self, user: FakeUser) -> None:
        given, *others = user.store().members
        given.answers = {"/v1/locks": HANG}
        client = user.connect(given.address)
        lock = client.lock(key_in(0), ttl_ms=LEASE_MS)
        until(
            "the client waits, and knows another member", lambda: given.requests("/v1/locks") and any(each.requests("/") for each in others)
        )
        given.answers = {"/": HANG}
        lock.token(PROMPT_SECONDS)
        requests = [request for member in (given, *others) for request in member.requests("/v1/locks")]
        self.assertEqual(len({request.headers["idempotency-key"] for request in requests}), 1)

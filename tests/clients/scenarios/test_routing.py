"""Clients find the leaders, and work without the advertised addresses."""

import math
import time
from collections.abc import Callable

from handles import Client
from local_store import Store
from scenario import Scenarios, User, scenario
from tcp_proxy import Proxy
from waiting import PROMPT_SECONDS

# A client that loses half a second in each call loses more than `PROMPT_SECONDS`.
CALLS = 32


class Routing(Scenarios):
    @scenario
    def test_a_client_with_one_endpoint_sends_to_the_leaders(self, user: User) -> None:
        user.until_routed(user.connect(self.store.endpoints[0]))

    @scenario
    def test_a_client_leaves_a_tunnel_for_the_leaders(self, user: User) -> None:
        user.until_routed(user.connect(user.tunnel(self.store.members[0]).address))

    @scenario
    def test_advertised_addresses_refuse_connections(self, user: User) -> None:
        self.work_through_a_tunnel(user, Proxy.refuse)

    @scenario
    def test_advertised_addresses_drop_packets(self, user: User) -> None:
        self.work_through_a_tunnel(user, Proxy.drop_packets)

    @scenario
    def test_advertised_addresses_never_respond(self, user: User) -> None:
        self.work_through_a_tunnel(user, Proxy.stay_silent)

    @scenario
    def test_advertised_addresses_belong_to_another_store(self, user: User) -> None:
        other = user.together(lambda: self.enterContext(Store(members=1)))
        self.work_through_a_tunnel(user, lambda proxy: proxy.forward(other.members[0].client_port))
        self.assertEqual(other.values(user.prefix), {})

    def work_through_a_tunnel(self, user: User, fault: Callable[[Proxy], None]) -> None:
        values = {user.name_in(number % self.store.partitions): str(number) for number in range(CALLS)}
        self.store.write(values)
        # Only reads have a time limit, because a busy disk delays writes. The time without the fault depends on the machine.
        usual = self.time_reads(user.connect(user.tunnel(self.store.members[0]).address), values, math.inf)

        user.together_for(self.store.proxies, fault)
        client = user.connect(user.tunnel(self.store.members[0]).address)
        self.time_reads(client, values, usual + PROMPT_SECONDS)

        watch = client.watch(user.prefix)
        for partition in range(self.store.partitions):
            key = user.name_in(partition)
            client.call("put", key=key, value="x")
            self.assertEqual(self.store.get(key), "x")
            watch.expect_put(key, "x")
        self.assertEqual([client.lock(user.prefix).token()], self.store.tokens(user.prefix))

    def time_reads(self, client: Client, values: dict[str, str], limit: float) -> float:
        """Reads the keys, and returns the seconds for all of them."""
        start = time.monotonic()
        for key, value in values.items():
            self.assertEqual((client.call("get", key=key) or {}).get("value"), value)
            self.assertLess(time.monotonic() - start, limit, f"seconds for up to {CALLS} reads")
        return time.monotonic() - start

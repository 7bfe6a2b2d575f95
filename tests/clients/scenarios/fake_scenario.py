"""Scenarios without a store. Each client has its own fake servers, so it never waits for the others."""

import functools
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import wait
from contextlib import ExitStack, closing

from drivers import WITHOUT_RUST, Driver
from fake_members import PARTITIONS, Answer, FakeStore, Script, key_in
from handles import LONG_MS, Client
from scenario import ClientTests
from tcp_proxy import Port
from waiting import in_background, until

# A timeout that a scenario waits for. It leaves time for several attempts, also on a busy machine.
SHORT_TIMEOUT_MS = 3000


class FakeUser:
    """One client library in one scenario."""

    def __init__(self, client: str, driver: Driver, cleanup: ExitStack) -> None:
        self.client, self._driver, self._cleanup = client, driver, cleanup

    def connect(self, *endpoints: str, timeout_ms: int = LONG_MS, **options: object) -> Client:
        return Client(self._driver, list(endpoints), timeout_ms=timeout_ms, **options)

    def script(self, *answers: Answer, addresses: int = 1) -> Script:
        return Script(self._cleanup, answers, addresses)

    def serve(self, *answers: Answer, addresses: int = 1, timeout_ms: int = LONG_MS) -> tuple[Client, Script]:
        """Returns a client of a new script."""
        script = self.script(*answers, addresses=addresses)
        return self.connect(*script.endpoints, timeout_ms=timeout_ms), script

    def refusing_address(self) -> str:
        return self._cleanup.enter_context(closing(Port())).address

    def store(self) -> FakeStore:
        return FakeStore(self._cleanup)

    def routed(self, has_batches: bool = False) -> tuple[Client, FakeStore]:
        """Returns a client of a new store. It was given the first member, and has found the leaders."""
        store = self.store()
        store.has_batches = has_batches
        client = self.connect(store.members[0].address)
        until_routed(client, store)
        return client, store


def receivers(client: Client) -> list[int]:
    """Writes to each partition, and returns the number of the fake member that has applied each write."""
    return [client.call("put", key=key_in(partition), value="x") - 1 for partition in range(PARTITIONS)]


def until_routed(client: Client, store: FakeStore) -> None:
    until("the client sends each put to its leader", lambda: receivers(client) == store.leaders)


def check_each[T](check: Callable[[T], None], cases: Mapping[str, T] | Iterable[T]) -> None:
    """Checks all cases at the same time, because they wait for timers. A failure names its case."""
    named = cases.items() if isinstance(cases, Mapping) else [(repr(case), case) for case in cases]
    runs = [(name, in_background(functools.partial(check, case))) for name, case in named]
    wait([run for _, run in runs])
    if failures := [f"{name}: {run.exception()!r}" for name, run in runs if run.exception()]:
        raise AssertionError("\n".join(failures))


class FakeScenarios(ClientTests):
    clients = WITHOUT_RUST


def fake_scenario[S: FakeScenarios](steps: Callable[[S, FakeUser], None]) -> Callable[[S], None]:
    """Converts the steps of one user into a test of all clients."""

    @functools.wraps(steps)
    def test(case: S) -> None:
        unused = case.cleanup.enter_context(closing(Port()))
        case.run_clients(unused.address, lambda client, driver, _: steps(case, FakeUser(client, driver, case.cleanup)))

    return test

"""Runs a scenario with all clients at the same time, each in its own thread and with its own keys."""

import functools
import subprocess
import threading
import unittest
import uuid
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from contextlib import ExitStack, closing
from typing import Any, ClassVar

from drivers import COMMANDS, Driver, selected_clients
from handles import LONG_MS, Client
from local_store import Member, Store, environment, send, store_program
from tcp_proxy import Port, Proxy
from waiting import in_background, until


class Group:
    """A barrier for the clients of a scenario. A client that fails leaves it, and the others continue."""

    def __init__(self, size: int) -> None:
        self._size, self._waiting = size, 0
        self._step: Future[Any] = Future()
        self._changed = threading.Condition()

    def together[T](self, action: Callable[[], T]) -> T:
        with self._changed:
            step: Future[T] = self._step
            self._waiting += 1
            self._changed.wait_for(lambda: step.done() or self._waiting == self._size)
            if not step.done():
                self._step, self._waiting = Future(), 0
                try:
                    step.set_result(action())
                except Exception as error:
                    step.set_exception(error)
                self._changed.notify_all()
        return step.result()

    def leave(self) -> None:
        with self._changed:
            self._size -= 1
            self._changed.notify_all()


class User:
    """One client library in one scenario. The names of its keys and locks start with `prefix`."""

    def __init__(self, client: str, driver: Driver, store: Store, group: Group, cleanup: ExitStack) -> None:
        self.client, self.prefix = client, f"{client}.{uuid.uuid4().hex[:8]}."
        self.driver, self._store, self._group, self._cleanup = driver, store, group, cleanup

    def together[T](self, action: Callable[[], T]) -> T:
        """Waits for the other clients, calls the action of only one of them, and returns its result to all."""
        return self._group.together(action)

    def together_for[T](self, targets: Iterable[T], action: Callable[[T], None]) -> None:
        """Calls an action for each target, as one step of `together`."""
        self.together(lambda: list(map(action, targets)))

    def connect(self, *endpoints: str, timeout_ms: int = LONG_MS, **options: object) -> Client:
        """Creates a client, by default with the advertised addresses of all members."""
        return Client(self.driver, list(endpoints) or self._store.endpoints, timeout_ms=timeout_ms, **options)

    def tunnel(self, member: Member) -> Proxy:
        """Returns a proxy that no other user knows, and that the member does not advertise."""
        return self._cleanup.enter_context(closing(Proxy(member.client_port)))

    def name_in(self, partition: int) -> str:
        """Returns a new name for a key or a lock in this partition."""
        return self._store.name_in(partition, f"{self.prefix}{uuid.uuid4().hex[:8]}.")

    def until_routed(self, client: Client) -> None:
        """Waits until the client sends a put for each partition only to its leader."""

        def reaches_leader(partition: int, leader: Member) -> bool:
            value = uuid.uuid4().hex
            client.call("put", key=self.name_in(partition), value=value)
            return [member for member in self._store.members if member.proxy.has_sent(value)] == [leader]

        until("the client sends each put to its leader", lambda: all([reaches_leader(*pair) for pair in enumerate(self._store.leaders())]))


class ClientTests(unittest.TestCase):
    """Tests that share a driver for each client, because its start takes more CPU time than most scenarios."""

    clients: ClassVar[frozenset[str]] = frozenset(COMMANDS)
    # Has the servers of all scenarios. Their ports stay reserved, because a driver still renews the locks of earlier scenarios.
    cleanup: ClassVar[ExitStack]
    _idle_drivers: ClassVar[dict[str, Driver]]

    @classmethod
    def setUpClass(cls) -> None:
        cls.cleanup, cls._idle_drivers = cls.enterClassContext(ExitStack()), {}
        cls.addClassCleanup(cls._close_drivers)

    @classmethod
    def _close_drivers(cls) -> None:
        for driver in cls._idle_drivers.values():
            driver.close()

    def run_clients(self, default_endpoint: str, use: Callable[[str, Driver, Group], None]) -> None:
        """Calls `use` for all selected clients at the same time, and reports each one as a subtest."""
        clients = [client for client in selected_clients() if client in self.clients]
        if not clients:
            self.skipTest("the scenario is not for the clients of ANNULUS_LIBRARIES")
        group = Group(len(clients))

        def run(client: str) -> None:
            driver = None
            try:
                driver = self._idle_drivers.pop(client, None) or Driver(client, default_endpoint)
                use(client, driver, group)
            except Exception as error:
                add_log(error, driver)
                raise
            finally:
                group.leave()
            if driver.close_clients():
                self._idle_drivers[client] = driver
            else:
                driver.close()

        runs = [in_background(functools.partial(run, client)) for client in clients]
        for client, outcome in zip(clients, runs, strict=True):
            with self.subTest(client=client):
                outcome.result()


class Scenarios(ClientTests):
    """Scenarios that share a store. Each one starts without faults."""

    store: ClassVar[Store]

    @classmethod
    def new_store(cls) -> Store:
        return Store()

    @classmethod
    def setUpClass(cls) -> None:
        cls.store = cls.enterClassContext(cls.new_store())
        super().setUpClass()

    def setUp(self) -> None:
        self.store.run_members()
        self.store.reconnect()

    def start_sidecar(self) -> Port:
        port = self.enterContext(closing(Port()))
        command = [str(store_program()), "sidecar", "--listen", port.address, "--endpoint", ",".join(self.store.endpoints)]
        process = self.enterContext(subprocess.Popen(command, env=environment({}), stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.addCleanup(process.kill)
        until("the sidecar responds", lambda: send(port, "GET", "/v1/kv/absent"))
        return port


def scenario[S: Scenarios](steps: Callable[[S, User], None]) -> Callable[[S], None]:
    """Converts the steps of one user into a test of all clients."""

    @functools.wraps(steps)
    def test(case: S) -> None:
        def use(client: str, driver: Driver, group: Group) -> None:
            steps(case, User(client, driver, case.store, group, case.cleanup))

        case.run_clients(case.store.endpoints[0], use)

    return test


def add_log(error: Exception, driver: Driver | None) -> None:
    if driver:
        driver.close()
        if driver.log:
            error.add_note(f"log of the driver:\n{driver.log[-2000:].decode(errors='replace')}")

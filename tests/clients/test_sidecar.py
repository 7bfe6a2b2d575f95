"""A client works through a sidecar, and still owns its locks."""

import subprocess
from contextlib import closing

from local_store import environment, send, store_program
from scenario import Scenarios, User, scenario
from tcp_proxy import Port
from waiting import throughout, until

LEASE_MS = 3000


class Sidecar(Scenarios):
    def start_sidecar(self) -> str:
        port = self.enterContext(closing(Port()))
        command = [str(store_program()), "sidecar", "--listen", port.address, "--endpoint", ",".join(self.store.endpoints)]
        process = self.enterContext(subprocess.Popen(command, env=environment({}), stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL))
        self.addCleanup(process.kill)
        until("the sidecar responds", lambda: send(port, "GET", "/v1/kv/absent"))
        return port.address

    @scenario
    def test_the_sidecar_does_not_renew_the_lock_of_a_client(self, user: User) -> None:
        sidecar = user.together(self.start_sidecar)
        lock, name = user.connect(sidecar).lock(user.prefix, ttl_ms=LEASE_MS), user.prefix
        token = lock.token()
        lock.call("put", key=name, value="fenced")
        self.assertEqual(self.store.get(name), "fenced")
        throughout("the client renews its lock", lambda: self.store.tokens(name) == [token], LEASE_MS / 1000)
        user.driver.kill()
        until("the lock is free", lambda: not self.store.tokens(name))

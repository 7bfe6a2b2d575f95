"""A client works through a sidecar, and still owns its locks."""

from scenario import Scenarios, User, scenario
from waiting import throughout, until

LEASE_MS = 3000


class Sidecar(Scenarios):
    @scenario
    def test_the_sidecar_does_not_renew_the_lock_of_a_client(self, user: User) -> None:
        sidecar = user.together(self.start_sidecar).address
        lock, name = user.connect(sidecar).lock(user.prefix, ttl_ms=LEASE_MS), user.prefix
        token = lock.token()
        lock.call("put", key=name, value="fenced")
        self.assertEqual(self.store.get(name), "fenced")
        throughout("the client renews its lock", lambda: self.store.tokens(name) == [token], LEASE_MS / 1000)
        user.driver.kill()
        until("the lock is free", lambda: not self.store.tokens(name))

"""A client notices the loss of a lock, and never keeps a lock that has no owner."""

from handles import Client, Lock
from scenario import Scenarios, User, scenario
from tcp_proxy import Proxy
from waiting import PROMPT_SECONDS, throughout, until

SHORT_LEASE_MS = 3000


class Locks(Scenarios):
    def until_free(self, name: str) -> None:
        until("the lock is free", lambda: not self.store.has_waiters(name) and not self.store.tokens(name))

    def wait_behind_the_test(self, client: Client, name: str) -> tuple[Lock, int]:
        """Returns a lock that the client waits for, and the token of its holder."""
        token = self.store.acquire(name)
        lock = client.lock(name)
        until("the client waits", lambda: self.store.has_waiters(name))
        return lock, token

    @scenario
    def test_an_exclusive_lock_has_one_holder(self, user: User) -> None:
        client, name = user.connect(), user.prefix
        first = client.lock(name)
        self.assertEqual([first.token()], self.store.tokens(name))
        self.assertIs(first.call("held"), True)
        first.call("put", key=name, value="first")
        client.lock(name, wait_ms=0).acquisition.fails_with("lock-held")
        client.lock(name, wait_ms=300).acquisition.fails_with("lock-held")
        second = client.lock(name)
        until("the client waits", lambda: self.store.has_waiters(name))
        first.call("release")
        self.assertGreater(second.token(), first.token())
        self.assertEqual([second.token()], self.store.tokens(name))

    @scenario
    def test_each_holder_of_a_shared_lock_releases_its_own_token(self, user: User) -> None:
        client, name = user.connect(), user.prefix
        first, second = client.lock(name, shared=True), client.lock(name, shared=True)
        self.assertCountEqual([first.token(), second.token()], self.store.tokens(name))
        first.call("release")
        self.assertEqual(self.store.tokens(name), [second.token()])
        second.call("release")
        self.assertEqual(self.store.tokens(name), [])

    @scenario
    def test_a_wait_can_be_longer_than_the_timeout_of_the_client(self, user: User) -> None:
        lock, token = self.wait_behind_the_test(user.connect(timeout_ms=3000), user.prefix)
        throughout("the client waits", lambda: not lock.acquisition.future.done(), 4)
        self.store.release(user.prefix, token)
        self.assertEqual([lock.token()], self.store.tokens(user.prefix))

    @scenario
    def test_a_write_is_rejected_after_an_administrator_has_freed_the_lock(self, user: User) -> None:
        lock = user.connect().lock(user.prefix)
        self.store.release(user.prefix, lock.token())
        lock.start("put", key=user.prefix, value="stale").fails_with("lock-lost")
        self.assertIsNone(self.store.get(user.prefix))

    @scenario
    def test_a_client_notices_that_an_administrator_has_freed_the_lock(self, user: User) -> None:
        lock = user.connect().lock(user.prefix, ttl_ms=2 * SHORT_LEASE_MS)
        self.store.release(user.prefix, lock.token())
        until("the client reports the loss", lambda: not lock.call("held"))
        self.assertEqual(self.store.tokens(user.prefix), [])

    @scenario
    def test_a_client_that_is_cut_off_loses_its_lock_before_the_store_frees_it(self, user: User) -> None:
        lock, name = user.connect().lock(user.prefix, ttl_ms=SHORT_LEASE_MS), user.prefix
        lock.token()
        user.together_for(self.store.proxies, Proxy.stay_silent)
        self.until_free(name)
        self.assertIs(lock.call("held"), False)
        token = self.store.acquire(name)
        user.together(self.store.reconnect)
        lock.start("put", key=name, value="stale").fails_with("lock-lost")
        self.assertEqual((self.store.get(name), self.store.tokens(name)), (None, [token]))

    @scenario
    def test_a_cancelled_wait_does_not_keep_the_lock(self, user: User) -> None:
        lock, token = self.wait_behind_the_test(user.connect(), user.prefix)
        user.driver.cancel(lock.acquisition)
        lock.acquisition.fails_with("cancelled", seconds=PROMPT_SECONDS)
        self.store.release(user.prefix, token)
        self.until_free(user.prefix)

    @scenario
    def test_a_cancelled_wait_releases_a_grant_that_it_has_not_received(self, user: User) -> None:
        user.together(self.store.disconnect)
        tunnel = user.tunnel(self.store.members[0])
        lock, token = self.wait_behind_the_test(user.connect(tunnel.address), user.prefix)
        for connection in tunnel.connections:
            connection.drops_responses = True
        self.store.release(user.prefix, token)
        until("the store has granted the lock", lambda: self.store.tokens(user.prefix))
        user.driver.cancel(lock.acquisition)
        tunnel.sever()
        # The retry of a fast client can receive the grant before the cancellation has an effect.
        if "ok" in lock.acquisition.reply():
            lock.call("release")
        else:
            lock.acquisition.fails_with("cancelled")
        self.until_free(user.prefix)

    @scenario
    def test_a_wait_can_be_cancelled_while_the_store_is_unreachable(self, user: User) -> None:
        lock, _ = self.wait_behind_the_test(user.connect(), user.prefix)
        user.together_for(self.store.proxies, Proxy.stay_silent)
        user.driver.cancel(lock.acquisition)
        lock.acquisition.fails_with("cancelled", seconds=PROMPT_SECONDS)

    @scenario
    def test_closing_the_client_ends_a_wait(self, user: User) -> None:
        client = user.connect()
        lock, token = self.wait_behind_the_test(client, user.prefix)
        client.call("close")
        self.assertIn("error", lock.acquisition.reply(PROMPT_SECONDS))
        self.store.release(user.prefix, token)
        self.until_free(user.prefix)

    @scenario
    def test_a_forgotten_lock_becomes_free(self, user: User) -> None:
        client = user.connect()
        forgotten = client.lock(user.prefix + "forgotten", ttl_ms=SHORT_LEASE_MS)
        kept = client.lock(user.prefix + "kept")
        forgotten.token()
        kept.token()
        forgotten.call("forget")
        self.until_free(user.prefix + "forgotten")
        self.assertEqual(self.store.tokens(user.prefix + "kept"), [kept.token()])

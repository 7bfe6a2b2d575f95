"""A client follows a switchover when its only endpoint starts to lead to the promoted standby."""

import subprocess
import time
from contextlib import closing

from local_store import Store, environment, store_program
from scenario import Scenarios, User, scenario
from tcp_proxy import Proxy
from waiting import PROMPT_SECONDS, throughout, until

LOCK_TTL_MS = 20_000


class Switchover(Scenarios):
    def setUp(self) -> None:
        super().setUp()
        self.standby = self.enterContext(Store(members=1, partitions=2))
        self.service = self.enterContext(closing(Proxy(self.store.members[0].client_port)))
        self.archive = str(self.standby.folder / "archive")
        self.start(self.store, "backup", "create", self.archive, "--continuous", "--interval", "200ms")
        log = self.standby.folder / "command.log"
        self.start(self.standby, "standby", "follow", self.archive)
        until("the standby follows", lambda: "following the archive" in log.read_text())

    def start(self, store: Store, *arguments: str) -> None:
        log = self.enterContext((store.folder / "command.log").open("ab"))
        variables = environment({"ANNULUS_ENDPOINT": store.endpoints[0]})
        command = [str(store_program()), *arguments]
        process = self.enterContext(subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        self.addCleanup(process.kill)

    def change_role(self, store: Store, command: str, *options: str) -> None:
        store.command("standby", command, self.archive, "--yes", *options, variables={"ANNULUS_ENDPOINT": store.endpoints[0]})

    @scenario
    def test_writes_locks_and_watches_continue_at_the_new_store(self, user: User) -> None:
        # Each client must find the new store by itself.
        writer, holder, watcher = (user.connect(self.service.address) for _ in range(3))
        key = user.prefix + "watched"
        user.until_routed(writer)
        lock = holder.lock(user.prefix, ttl_ms=LOCK_TTL_MS)
        token, watch = lock.token(), watcher.watch(key)

        user.together(lambda: self.change_role(self.store, "hand-over"))
        closed, put = time.monotonic(), writer.start("put", key=key, value="x")
        user.together(lambda: self.change_role(self.standby, "promote", "--planned"))
        user.together(lambda: self.service.select(self.standby.members[0].client_port))
        put.result(PROMPT_SECONDS)
        self.assertEqual(self.standby.get(key), "x")
        watch.read_until({key: "x"}, ["other-store"])
        throughout("the lock is held", lambda: lock.call("held"), closed + LOCK_TTL_MS / 1000 - time.monotonic())
        self.assertEqual(self.standby.tokens(user.prefix), [token])
        lock.call("release")

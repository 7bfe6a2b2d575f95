"""The example programs, while members of the store and the programs themselves are killed and frozen."""

import os
import random
import signal
import subprocess
import sys
import threading
import time
import unittest
from pathlib import Path

from annulus import Client, LockEvent, PutEvent

from .processes import TEST_TIMEOUT, Store, needs_binary
from .test_store_watches import changes, puts

FOLDER = Path(__file__).parents[1]
JOBS = 40


@needs_binary
class Examples(unittest.TestCase):
    def test_each_job_is_done_once(self) -> None:
        with Store() as store:
            environment = {
                **os.environ,
                "ANNULUS_ENDPOINT": ",".join(store.endpoints),
                "JOB_SECONDS": "0.3",
                "PYTHONPATH": str(FOLDER),
            }
            jobs = threading.Thread(target=store.disturb, args=(15,))
            jobs.start()
            try:
                tasks = [f"task {number}" for number in range(JOBS)]
                subprocess.run(self._command("add", *tasks), env=environment, timeout=TEST_TIMEOUT, check=True)
                self._work(store, environment)
            finally:
                jobs.join()
            with Client(*store.endpoints, timeout=TEST_TIMEOUT) as client:
                results = [item.text for item in client.scan("results/")]
            self.assertEqual([text.split(":")[0] for text in results], tasks)

    def test_an_idle_worker_takes_the_job_of_a_killed_one(self) -> None:
        with Store() as store, Client(*store.endpoints, timeout=TEST_TIMEOUT) as client:
            environment = {**os.environ, "ANNULUS_ENDPOINT": ",".join(store.endpoints), "JOB_SECONDS": "0", "PYTHONPATH": str(FOLDER)}
            client.put("jobs/1", "task")
            with client.watch(lock="jobs/1") as watch:
                slow = subprocess.Popen(self._command("work"), env={**environment, "JOB_SECONDS": "60"})
                try:
                    self.assertIsInstance(changes(watch, 1)[0], LockEvent)
                finally:
                    slow.kill()
                    slow.wait()
            with client.watch("results/") as watch:
                idle = subprocess.Popen(self._command("work"), env=environment, stdout=subprocess.DEVNULL)
                try:
                    self.assertIsInstance(changes(watch, 1)[0], PutEvent)
                finally:
                    idle.kill()
                    idle.wait()

    def test_another_candidate_leads_after_the_leader_was_killed(self) -> None:
        with Store() as store, Client(*store.endpoints, timeout=TEST_TIMEOUT) as client, client.watch("scheduler/", values=True) as watch:
            environment = {**os.environ, "ANNULUS_ENDPOINT": store.endpoints[0], "PYTHONPATH": str(FOLDER)}
            command = [sys.executable, str(FOLDER / "examples" / "leader.py")]
            candidates = {name: subprocess.Popen([*command, name], env=environment, stdout=subprocess.DEVNULL) for name in ("a", "b")}
            try:
                first = puts(changes(watch, 1))[0].text
                candidates[first].kill()
                self.assertNotEqual(puts(changes(watch, 1))[0].text, first)
            finally:
                for candidate in candidates.values():
                    candidate.kill()
                    candidate.wait()

    def _work(self, store: Store, environment: dict[str, str]) -> None:
        """Runs workers until no job is left. Freezes and kills one after the other, and starts a new one for it."""

        def start() -> subprocess.Popen[bytes]:
            return subprocess.Popen(self._command("work"), env=environment, stdout=subprocess.DEVNULL)

        workers = [start() for _ in range(4)]
        until = time.monotonic() + 2 * TEST_TIMEOUT
        try:
            with Client(*store.endpoints, timeout=TEST_TIMEOUT) as client:
                while list(client.keys("jobs/")):
                    self.assertLess(time.monotonic(), until, "jobs are left")
                    time.sleep(random.uniform(0.5, 1.5))
                    self.assertEqual([worker.poll() for worker in workers], [None] * len(workers), "a worker has failed")
                    frozen, killed = workers.pop(0), workers.pop(0)
                    killed.kill()
                    killed.wait()
                    frozen.send_signal(signal.SIGSTOP)
                    time.sleep(0.5)
                    frozen.send_signal(signal.SIGCONT)
                    workers += [frozen, start()]
        finally:
            for worker in workers:
                worker.kill()
                worker.wait()

    def _command(self, *arguments: str) -> list[str]:
        return [sys.executable, str(FOLDER / "examples" / "job_queue.py"), *arguments]

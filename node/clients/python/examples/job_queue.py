"""A queue of jobs. Any number of workers take jobs from it, and the job of a killed worker is taken by another one.

    python3 job_queue.py add "resize cat.png" "resize dog.png"
    python3 job_queue.py work &
    python3 job_queue.py work

A job is a key under `jobs/`. A worker does it under the lock of the same name. When the job is done, a transaction replaces it with its
result, but only if the worker still holds the lock. So a worker that was paused for too long cannot finish the job of another one.

An idle worker waits with a watch for a new job, or for the end of the lock of a killed worker.

ANNULUS_ENDPOINT names the store. The default is 127.0.0.1:7070.
"""

import os
import sys
import time

from annulus import Client, LockHeld, LockLost, ProgressEvent


def add(store: Client, tasks: list[str]) -> None:
    """Adds jobs at the end of the queue."""
    for task in tasks:
        number = store.increment("job-number")
        store.put(f"jobs/{number:012}", task, if_absent=True)


def work(store: Client) -> None:
    """Does jobs until the process ends."""
    with store.watch("jobs/", lock_prefix="jobs/") as events:
        was_progress = False
        for event in events:
            is_progress = isinstance(event, ProgressEvent)
            # Only a repeated progress means that nothing has changed. Another one can be the first event, or the end of a reset.
            if not (was_progress and is_progress):
                while do_next(store):
                    pass
            was_progress = is_progress


def do_next(store: Client) -> bool:
    """Does the first job that no other worker does. Returns whether there was one."""
    for job in store.scan("jobs/"):
        try:
            with store.lock(job.key, ttl=5, description=job.text) as lock:
                if store.get(job.key) is not None:
                    result = do(job.text)
                    done = lock.transaction().if_exists(job.key).delete(job.key).put(f"results/{job.key}", result).run()
                    print(result if done.committed else f"{job.key}: it was done already", flush=True)
                    return True
        except LockHeld:
            continue
        except LockLost:
            print(f"{job.key}: another worker does it now", flush=True)
    return False


def do(task: str) -> str:
    """Does the work of one job."""
    time.sleep(float(os.environ.get("JOB_SECONDS", "1")))
    return f"{task}: done by process {os.getpid()}"


def main() -> None:
    """Runs the command of the arguments."""
    with Client() as store:
        command = sys.argv[1:2]
        if command == ["add"]:
            add(store, sys.argv[2:])
        elif command == ["work"]:
            work(store)
        else:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()

"""A leader election with asyncio. Start several of these programs: one of them leads, and another one takes over when it ends.

    python3 leader.py alice &
    python3 leader.py bob

The leader writes its name to the key `scheduler/leader`, and prints the settings under `settings/` after each change.

ANNULUS_ENDPOINT names the store. The default is 127.0.0.1:7070.
"""

import asyncio
import math
import sys

from annulus import AsyncClient, AsyncLock, LockLost, OutcomeUnknown, Unavailable


async def lead(store: AsyncClient, lock: AsyncLock, name: str) -> None:
    """Does the work of the leader until it is cancelled."""
    await lock.put("scheduler/leader", name)
    async for settings in store.follow("settings/"):
        print(f"{name} leads with", {key: item.text for key, item in settings.items()}, flush=True)


async def lead_once(store: AsyncClient, name: str) -> None:
    """Waits for the lock, and leads until the lock is lost."""
    async with store.lock("scheduler", ttl=5, wait=math.inf, description=name) as lock:
        tasks = [asyncio.create_task(lead(store, lock, name)), asyncio.create_task(lock.lost.wait())]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            await done.pop()
        finally:
            for task in tasks:
                task.cancel()


async def main(name: str) -> None:
    """Joins the election again after each failure."""
    async with AsyncClient() as store:
        while True:
            try:
                await lead_once(store, name)
            except (LockLost, OutcomeUnknown, Unavailable) as error:
                print(f"{name} does not lead: {error}", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    asyncio.run(main(sys.argv[1]))

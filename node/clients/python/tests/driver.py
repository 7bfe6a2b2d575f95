"""The driver for the scenarios of all clients. tests/clients/scenarios/README.md in the repository has its protocol.

With the argument `asyncio`, it uses `AsyncClient`. Otherwise it uses `Client`, with a thread for each call.
"""

import asyncio
import gc
import importlib
import inspect
import json
import os
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
annulus = importlib.import_module("annulus")

Request = dict[str, Any]
MAX_CALLS = 512
ERRORS = {
    "ConditionFailed": "condition-failed",
    "LockHeld": "lock-held",
    "LockLost": "lock-lost",
    "AccessDenied": "denied",
    "Unavailable": "unavailable",
    "OutcomeUnknown": "outcome-unknown",
    "InvalidRequest": "invalid",
    "TypeError": "invalid",
    "Cancelled": "cancelled",
    "CancelledError": "cancelled",
    "NotImplementedError": "unsupported",
}


def options(request: Request, *names: str) -> dict[str, Any]:
    """Returns the fields that the request has, with times in seconds."""
    given = {name: request[name] for name in names if name in request}
    return {name.removesuffix("_ms"): value / 1000 if name.endswith("_ms") else value for name, value in given.items()}


def describe(event: Any) -> dict[str, Any]:
    if isinstance(event, dict):
        return {key: item.text for key, item in event.items()}
    fields = {name: getattr(event, name) for name in ("id", "key", "reason") if hasattr(event, name)}
    value = {"value": event.text} if isinstance(event, annulus.PutEvent) else {}
    return {"kind": type(event).__name__.removesuffix("Event").lower(), **fields, **value}


def describe_result(result: Any) -> dict[str, Any]:
    if isinstance(result, Exception):
        return {"error": ERRORS.get(type(result).__name__, "other")}
    return {"ok": {"value": result.text, "version": result.version} if isinstance(result, annulus.Item) else result}


class Driver:
    """Has a method `do_OP` for each operation."""

    def __init__(self, is_async: bool) -> None:
        self.is_async = is_async
        self.connect = annulus.AsyncClient if is_async else annulus.Client
        self.objects: dict[tuple[str, str], Any] = {}
        self.tasks: dict[int, asyncio.Task[None]] = {}
        self.cancellers: dict[int, Callable[[], object]] = {}

    async def serve(self) -> None:
        loop = asyncio.get_running_loop()
        loop.set_default_executor(ThreadPoolExecutor(MAX_CALLS))
        while line := await asyncio.to_thread(sys.stdin.readline):
            request = json.loads(line)
            self.tasks[request["n"]] = asyncio.create_task(self.respond(request))
        # Threads can still wait for locks and events.
        os._exit(0)

    async def respond(self, request: Request) -> None:
        try:
            result = {"ok": await getattr(self, f"do_{request['op']}", self.unsupported)(request)}
        except (Exception, asyncio.CancelledError) as error:
            result = {"error": ERRORS.get(type(error).__name__, "other"), "text": str(error) or repr(error)}
            result["problem"] = getattr(error, "problem", None) or ""
        del self.tasks[request["n"]]
        self.cancellers.pop(request["n"], None)
        print(json.dumps({"n": request["n"], **result}), flush=True)

    async def call(self, function: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
        if not self.is_async:
            return await asyncio.to_thread(function, *arguments, **named)
        result = function(*arguments, **named)
        return await result if inspect.isawaitable(result) else result

    def find(self, request: Request, *kinds: str) -> Any:
        return next(self.objects[kind, request[kind]] for kind in kinds if kind in request)

    async def unsupported(self, request: Request) -> None:
        raise NotImplementedError(request.get("case", request["op"]))

    async def do_connect(self, request: Request) -> None:
        self.objects["client", request["client"]] = self.connect(
            *request["endpoints"], **options(request, "timeout_ms", "discover", "ca", "token_file", "cert", "cert_key")
        )

    async def do_close(self, request: Request) -> None:
        await self.call(self.find(request, "client").close)

    async def do_get(self, request: Request) -> Any:
        item = await self.call(self.find(request, "moment", "client").get, request["key"])
        return item and {"value": item.text, "version": item.version}

    async def do_scan(self, request: Request) -> Any:
        scan = self.find(request, "moment", "client").scan(request["prefix"])
        return {item.key: item.text for item in ([item async for item in scan] if self.is_async else await self.call(list, scan))}

    async def do_put(self, request: Request) -> Any:
        put = self.find(request, "lock", "client").put
        return await self.call(put, request["key"], request["value"], **options(request, "ttl_ms", "if_version", "if_absent"))

    async def do_delete(self, request: Request) -> Any:
        return await self.call(self.find(request, "client").delete, request["key"])

    async def do_touch(self, request: Request) -> Any:
        return await self.call(self.find(request, "client").touch, request["key"], **options(request, "ttl_ms"))

    async def do_batch(self, request: Request) -> Any:
        batch = self.find(request, "client").batch()
        for item in request["items"]:
            getattr(batch, item["op"])(**options(item, "key", "value", "ttl_ms", "if_version", "if_absent"))
        return [describe_result(result) for result in await self.call(batch.run)]

    async def do_increment(self, request: Request) -> Any:
        return await self.call(self.find(request, "client").increment, request["key"], request["by"])

    async def do_txn(self, request: Request) -> Any:
        transaction = self.find(request, "client").transaction()
        for condition in request.get("if", []):
            if "value" in condition:
                transaction.if_value(condition["key"], condition["value"])
            elif "version" in condition:
                transaction.if_version(condition["key"], condition["version"])
            else:
                (transaction.if_exists if condition["exists"] else transaction.if_absent)(condition["key"])
        for put in request.get("then", []):
            transaction.put(put["key"], put["value"])
        outcome = await self.call(transaction.run)
        return {"committed": outcome.committed, "failed": [condition.index for condition in outcome.failed_conditions]}

    async def do_acquire(self, request: Request) -> Any:
        lock = self.find(request, "client").lock(request["name"], **options(request, "ttl_ms", "wait_ms", "shared"))
        self.cancellers[request["n"]] = lambda: lock.cancel()
        await self.call(lock.acquire)
        self.objects["lock", request["lock"]] = lock
        return lock.token

    async def do_held(self, request: Request) -> Any:
        return self.find(request, "lock").held

    async def do_release(self, request: Request) -> None:
        await self.call(self.find(request, "lock").release)

    async def do_forget(self, request: Request) -> None:
        del self.objects["lock", request["lock"]]
        gc.collect()

    async def do_cancel(self, request: Request) -> None:
        target = request["target"]
        if self.is_async and target in self.tasks:
            self.tasks[target].cancel()
        # The thread may not have begun its wait yet.
        while not self.is_async and target in self.cancellers:
            self.cancellers[target]()
            await asyncio.sleep(0.01)

    async def do_watch(self, request: Request) -> None:
        watch = self.find(request, "client").watch
        opened = await self.call(watch, request["prefix"], values=True, **options(request, "current", "after"))
        self.objects["watch", request["watch"]] = opened

    async def do_follow(self, request: Request) -> None:
        self.objects["watch", request["watch"]] = self.find(request, "client").follow(request["prefix"])

    async def do_next(self, request: Request) -> Any:
        watch = self.find(request, "watch")
        self.cancellers[request["n"]] = watch.close
        try:
            event = await (watch.__anext__() if self.is_async else self.call(next, watch, None))
        except StopAsyncIteration:
            event = None
        if event is None:
            raise asyncio.CancelledError("the watch is closed")
        return describe(event)

    async def do_moment(self, request: Request) -> None:
        self.objects["moment", request["moment"]] = await self.call(self.find(request, "client").moment, **options(request, "keep_ms"))

    async def do_end(self, request: Request) -> None:
        await self.call(self.find(request, "moment").end)

    async def do_misuse(self, request: Request) -> None:
        client, key = self.find(request, "client"), request.get("key")
        programs = {
            "endpoints-as-list": lambda: self.connect([request["endpoint"]]).put(key, "x"),
            "empty-endpoint": lambda: self.connect("").put(key, "x"),
            "unknown-option": lambda: client.put(key, "x", ttl_ms=30_000),
            "foreign-option": lambda: client.delete(key, ttl=30),
            "two-conditions": lambda: client.put(key, "x", if_version=5, if_absent=True),
            "negative-ttl": lambda: client.put(key, "x", ttl=-1),
            "text-as-flag": lambda: client.put(key, "x", if_absent="false"),
            "number-as-key": lambda: client.put(7, "x"),
        }
        await (self.call(programs[request["case"]]) if request["case"] in programs else self.unsupported(request))


if __name__ == "__main__":
    asyncio.run(Driver(sys.argv[1:] == ["asyncio"]).serve())

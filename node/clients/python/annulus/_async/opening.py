"""The result of a call that opens something, for both `await` and `async with`."""

from collections.abc import Generator
from contextlib import AbstractAsyncContextManager
from types import TracebackType
from typing import Any

from .._runtime import Job


class Opening[T: AbstractAsyncContextManager[Any]]:
    """Opens an object when it is awaited. With `async with`, it also closes the object at the end of the block."""

    def __init__(self, open: Job[T]) -> None:
        self._open = open
        self._entered: list[T] = []

    def __await__(self) -> Generator[Any, None, T]:
        return self._open().__await__()

    async def __aenter__(self) -> T:
        self._entered.append(await self)
        return self._entered[-1]

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None) -> None:
        await self._entered.pop().__aexit__(kind, error, traceback)

"""Runs the calls of blocking clients on an event loop in a background thread.

The timeouts of blocking httpx apply to each read. Only an event loop can end a whole
call at its deadline, and wait for two attempts at once.
"""

import asyncio
import os
import threading
from collections.abc import AsyncGenerator, Coroutine, Generator, Mapping
from typing import Any, Self, TypeVar

from .call import Method
from .channel import BaseClient

T = TypeVar("T")

# By process id, because a forked process does not have the thread of its parent.
_loops: dict[int, asyncio.AbstractEventLoop] = {}


def _loop() -> asyncio.AbstractEventLoop:
    if os.getpid() not in _loops:
        loop = asyncio.new_event_loop()
        if _loops.setdefault(os.getpid(), loop) is loop:
            threading.Thread(target=loop.run_forever, name="rpcnet", daemon=True).start()
        else:
            loop.close()
    return _loops[os.getpid()]


def _wait(work: Coroutine[Any, Any, T]) -> T:
    future = asyncio.run_coroutine_threadsafe(work, _loop())
    try:
        return future.result()
    finally:
        # Ends the call after a `KeyboardInterrupt`.
        future.cancel()


def _iterate(items: AsyncGenerator[T, None]) -> Generator[T, None, None]:
    async def read() -> list[T]:
        async for item in items:
            return [item]
        return []

    # When this generator ends, the loop closes the dropped `items`, which cancels the call.
    while found := _wait(read()):
        yield found[0]


class Client(BaseClient):
    """The base of the blocking clients. Threads can share a client."""

    def close(self) -> None:
        """Closes the connections."""
        _wait(self._close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def _renew_headers(self, options: Mapping[str, Any]) -> dict[str, str]:
        # The function for the token can block, and can make a call that needs this loop.
        return await asyncio.to_thread(self._call_headers, options)

    def _call(self, method: Method[T], arguments: dict[str, Any], options: Mapping[str, Any]) -> T:
        return _wait(self._result(self._prepare(method, arguments, options)))

    def _stream(
        self, method: Method[T], arguments: dict[str, Any], options: Mapping[str, Any]
    ) -> Generator[T, None, None]:
        return _iterate(self._items(self._prepare(method, arguments, options), options))

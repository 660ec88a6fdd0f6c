"""Reads the items of a stream from server-sent events."""

import asyncio
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import TypeVar

import httpx

from .call import Call
from .resume import HEADER, IDLE_PROGRESS_TIME

T = TypeVar("T")

Event = tuple[bytes, bytes]

# The server sends a comment every 15 s, so a longer silence means that it is gone.
_SILENCE_MAX = 60.0
# A stream that can be resumed gets one every 2 s.
_RESUMED_SILENCE_MAX = 6.0


async def read_events(call: Call[T], response: httpx.Response, deadline: float) -> AsyncGenerator[Event, None]:
    """Returns the name and the JSON of each event. An item has the name `message`."""
    event = b""
    data: list[bytes] = []

    try:
        async with aclosing(_read_lines(response, deadline)) as lines:
            async for line in lines:
                field, _, value = line.partition(b":")
                if field == b"event":
                    event = value.strip()
                elif field == b"data":
                    data.append(value)
                elif not line:
                    if event == b"end":
                        return
                    if event == b"error":
                        raise call.decode_error(b"\n".join(data), None, "yes")
                    if data or event == b"move":
                        yield event or b"message", b"\n".join(data)
                    event, data = b"", []
        cause = "the response ended early"
    except (httpx.RequestError, OSError) as error:
        cause = repr(error)

    if time.monotonic() >= deadline:
        raise call.timed_out()
    raise call.error(f"the stream is incomplete: {cause}", "unavailable", "ConnectionLost", "yes")


async def _read_lines(response: httpx.Response, deadline: float) -> AsyncGenerator[bytes, None]:
    # `aiter_lines` would also split at characters that JSON strings can contain, such as U+2028.
    chunks = response.aiter_bytes()
    unfinished = bytearray()
    # A server can block while it prepares the first item.
    patient_until = time.monotonic() + IDLE_PROGRESS_TIME

    while (remaining := deadline - time.monotonic()) > 0:
        is_patient = HEADER not in response.headers or time.monotonic() < patient_until
        async with asyncio.timeout(min(remaining, _SILENCE_MAX if is_patient else _RESUMED_SILENCE_MAX)):
            chunk = await anext(chunks, None)
        if chunk is None:
            return

        *ends, rest = chunk.split(b"\n")
        for end in ends:
            line = bytes(unfinished + end).removesuffix(b"\r")
            unfinished.clear()
            if line.startswith(b"data:"):
                patient_until = 0
            yield line
        unfinished += rest


async def race_move(
    events: AsyncGenerator[Event, None], continuation: asyncio.Task[httpx.Response | None], hold_time: float
) -> httpx.Response | Event | None:
    """Returns the response of the continuation, or the next event if that comes first after `hold_time`.

    An item cancels the move, because two workers can continue one position differently.
    """

    async def read() -> Event | None:
        await asyncio.wait([continuation], timeout=hold_time)
        async for event in events:
            if event[0] != b"move" or continuation.done():
                return event
        return None

    reading = asyncio.create_task(read())
    try:
        await asyncio.wait([continuation, reading], return_when="FIRST_COMPLETED")
        moved = continuation.result() if continuation.done() else None
        if moved and not hold_time and reading.done():
            # A continuation without a position could skip this event.
            await moved.aclose()
            return await reading
        return moved or await reading
    finally:
        continuation.cancel()
        reading.cancel()
        await asyncio.gather(continuation, reading, return_exceptions=True)

"""A client for RpcNet servers in Python 3.11. It only needs the standard library and uses JSON.

    async with await Client.connect("127.0.0.1:7001") as client:
        print(await client.call("Greeter/hello", "Ann", timeout=1.0))

        async with client.stream("Sums/add", 1, sends=True) as call:   # client stream: `send`, then `finish`
            for number in range(10):
                await call.send(number)
            call.finish()
            print(await call.response())

        async with client.stream("Log/read", 0) as call:               # server stream: iterate
            async for line in call:
                print(line)

Leaving the `async with` block early, or cancelling its task, cancels the call. An error that the method returns is
raised as `MethodError`, any other failure as `Status`.
"""

import asyncio
import heapq
import struct
from contextlib import suppress

from wire import (CREDIT_MAX, FRAME_PAYLOAD_MAX, HEADER, NO_TIMEOUT, Executed, Flag, Hello, Inbox, Kind, MethodError,
                  ProtocolViolation, Reason, Status, call_head, credit_cost, decode, encode, frame, is_status, read_frame,
                  status, unpack)

PIECE_BYTES_MIN = 1024  # the smallest part of a larger item that is sent; with less credit, the sender waits


class Call:
    """A call. `Client.stream` creates it and `async with` starts it. One task can send while another one reads."""

    def __init__(self, client, method, arguments, flags, timeout=None, **parts):
        self.id = None
        self.flags, self.payload = flags, encode(arguments)
        self._client, self._method, self._timeout, self._parts = client, method, timeout, parts
        self._changed, self._timer = asyncio.Event(), None
        self._arguments_sent = False
        self._sending, self._credit = False, 0
        self._response, self._response_head, self._items_follow = bytearray(), b"", False
        self._has_response, self._inbox = False, Inbox(client.hello.window)
        self._over, self._failure = False, None

    async def __aenter__(self):
        self._client._register(self)
        try:
            await self._send_arguments()
        except BaseException:
            self._end(cancel=True)
            raise
        return self

    async def __aexit__(self, *_):
        self._end(cancel=True)

    async def response(self):
        """Waits for the response. Returns `None` if a stream follows it."""
        await self._wait_until(lambda: self._has_response or self._over)
        if not self._has_response:
            raise self._failure
        if self._items_follow:
            return None
        value = decode(self._response, Reason.UNDECODABLE_RESPONSE)
        if self._response_head[0] == 0:
            return value
        raise MethodError(value)

    async def send(self, item):
        """Sends an item as soon as there is credit. Returns `False` if the server does not read the stream any more."""
        rest = encode(item)
        if len(rest) > self._client.server.message_max:
            raise not_executed(Reason.MESSAGE_TOO_LARGE, "the item exceeds the maximum message size of the server")
        while True:
            needed = credit_cost(min(len(rest), PIECE_BYTES_MIN))
            await self._wait_until(lambda: not self._sending or self._credit >= needed)
            if not self._sending:
                return False
            length = min(len(rest), FRAME_PAYLOAD_MAX, self._credit - HEADER.size)
            piece, rest = rest[:length], rest[length:]
            self._credit -= credit_cost(length)
            await self._client._send(Kind.DATA, self.id, 0 if rest else Flag.END, payload=piece)
            if not rest:
                return True

    def finish(self):
        """Marks the client stream as complete. Leaving the `async with` block without it cancels the call."""
        if self._sending:
            self._sending = False
            self._client._queue(Kind.FINISH, self.id)

    async def __aiter__(self):
        """Yields the items of the server stream. If the stream is aborted, raises after the last received item."""
        await self.response()
        while True:
            await self._wait_until(lambda: self._inbox.items or self._over)
            if not self._inbox.items:
                break
            item = self._inbox.pop()
            self._grant()
            yield decode(item, Reason.UNDECODABLE_ITEM)
        if self._failure:
            raise self._failure

    async def _wait_until(self, is_ready):
        while not is_ready():
            self._changed.clear()
            await self._changed.wait()

    async def _send_arguments(self):
        micros = NO_TIMEOUT
        if self._timeout is not None:
            micros = max(0, round(self._timeout * 1e6))
            failure = Status(Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN, "no response before the deadline")
            self._timer = asyncio.get_running_loop().call_later(self._timeout, self._end, failure, True)
        head, flags = call_head(self._method, micros, **self._parts)
        kind, flags, rest = Kind.CALL, flags | self.flags, self.payload
        while not self._arguments_sent and not self._over:  # the server can reject the call early
            piece, rest = rest[:FRAME_PAYLOAD_MAX], rest[FRAME_PAYLOAD_MAX:]
            if not rest:
                self._arguments_sent, self._sending = True, bool(self.flags & Flag.ITEMS)
                self._credit = self._client.server.window
            await self._client._send(kind, self.id, flags if rest else flags | Flag.END, head, piece)
            kind, head, flags = Kind.DATA, b"", 0

    def _handle(self, kind, flags, head, payload):
        """Processes a frame of this call."""
        last = bool(flags & Flag.END)
        match kind:
            case Kind.DATA if self._has_response:
                self._handle_item(payload, last)
            case Kind.PACK if self._has_response:
                self._handle_pack(payload)
            case Kind.REPLY | Kind.DATA:
                self._handle_response(kind, flags, head, payload)
            case Kind.FINISH if self._has_response:
                aborted = Status(Reason.STREAM_ABORTED, Executed.YES, "the stream ended in the middle of an item")
                self._end(aborted if self._inbox.partial else None)
            case Kind.RESET if self._has_response:
                self._end(status(head, payload))
            case Kind.CREDIT:
                self._credit += int.from_bytes(head[:4], "little")
                if self._sending and self._credit > CREDIT_MAX:
                    raise ProtocolViolation("the server granted too much credit")
            case Kind.STOP:
                self._sending = False
        self._changed.set()

    def _handle_response(self, kind, flags, head, payload):
        if kind == Kind.REPLY:
            self._response_head, self._items_follow = head, bool(flags & Flag.ITEMS)
        if self._reject_if_too_large(self._response, payload):
            return
        self._response += payload
        if not flags & Flag.END:
            return
        if is_status(self._response_head):
            self._end(status(self._response_head, self._response))
        elif self._response_head[:1] in (b"\0", b"\1", b"\2"):
            self._has_response = True
            if not self._items_follow:
                self._end()
        else:
            self._end(Status(Reason.UNDECODABLE_RESPONSE, Executed.UNKNOWN, "the response has no valid head"), cancel=True)

    def _handle_item(self, piece, last):
        if not self._reject_if_too_large(self._inbox.partial, piece):
            self._inbox.push(piece, last)
            self._grant()

    def _handle_pack(self, pack):
        items = unpack(pack)
        if not any(self._reject_if_too_large(b"", item) for item in items):
            self._inbox.push_pack(items, len(pack))
            self._grant()

    def _reject_if_too_large(self, before, piece):
        if len(before) + len(piece) > self._client.hello.message_max:
            self._end(Status(Reason.MESSAGE_TOO_LARGE, Executed.YES, "the server exceeded the maximum message size"), True)
        return self._over

    def _grant(self):
        granted = 0 if self._over else self._inbox.grant()
        if granted:
            self._client._queue(Kind.CREDIT, self.id, head=struct.pack("<I", granted))

    def _end(self, failure=None, cancel=False):
        """Ends the call. `cancel` notifies the server. It is also notified if the arguments are incomplete."""
        if self._over or self.id is None:
            return
        self._over, self._failure, self._sending = True, failure, False
        if self._timer:
            self._timer.cancel()
        if cancel or not self._arguments_sent:
            self._client._queue(Kind.CANCEL, self.id)
        self._client._release(self)
        self._changed.set()


def not_executed(reason, message):
    return Status(reason, Executed.NO, message)


class Client:
    """A connection. Many tasks can use it concurrently."""

    def __init__(self, reader, writer, hello, server, keepalive):
        self.hello, self.server, self.draining = hello, server, asyncio.Event()
        self._reader, self._writer, self._keepalive, self._frames_read = reader, writer, keepalive, 0
        self._calls, self._streams, self._sequence = {}, 0, 0
        self._free, self._slots = [], 0
        self._pings, self._closed = {}, None
        self._tasks = [asyncio.create_task(self._read()), asyncio.create_task(self._keep_alive())]

    @classmethod
    async def connect(cls, address, *, message_max=16 << 20, window=256 << 10, keepalive=(10.0, 5.0)):
        """Connects to `host:port`, `unix:/path` or `unix:@name`.

        `keepalive` is a pair of times in seconds. If calls are pending and the server sends nothing for the first time,
        the client sends a ping. If nothing arrives within the second time, it closes the connection.
        """
        hello, writer = Hello(message_max, 0, 0, window), None
        try:
            async with asyncio.timeout(5.0):
                if address.startswith("unix:"):
                    path = address[5:]
                    reader, writer = await asyncio.open_unix_connection("\0" + path[1:] if path[0] == "@" else path)
                else:
                    host, _, port = address.rpartition(":")
                    reader, writer = await asyncio.open_connection(host.strip("[]"), port)
                writer.write(hello.encode())
                return cls(reader, writer, hello, await Hello.read(reader), keepalive)
        except (OSError, EOFError, ProtocolViolation) as error:  # OSError includes TimeoutError
            if writer:
                writer.close()
            message = f"cannot connect to {address}: {error or 'no hello from the server'}"
            raise not_executed(Reason.CONNECT_FAILED, message) from error

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        self.close()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        with suppress(OSError):
            await self._writer.wait_closed()

    async def call(self, method, *arguments, **options):
        """Calls a method without streams and returns its result.

        Options: `timeout` in seconds, `metadata`, `request_id`, `trace`.
        """
        async with Call(self, method, arguments, 0, **options) as call:
            return await call.response()

    def stream(self, method, *arguments, sends=False, **options):
        """Creates a call of a method with a server stream, a client stream (`sends`), or both. Use it with `async with`."""
        return Call(self, method, arguments, Flag.STREAMING | (Flag.ITEMS if sends else 0), **options)

    async def ping(self):
        """Sends a ping and waits for the response."""
        self._check_open()
        number = 1 + max(self._pings, default=0)
        pong = self._pings[number] = asyncio.get_running_loop().create_future()
        try:
            await self._send(Kind.PING, number)
            await pong
        finally:
            self._pings.pop(number, None)

    def close(self, reason="the client closed the connection"):
        """Closes the connection and fails all pending calls."""
        if self._closed is not None:
            return
        self._closed = reason
        for call in list(self._calls.values()):
            call._end(Status(Reason.CONNECTION_LOST, Executed.YES if call._has_response else Executed.UNKNOWN, reason))
        for pong in filter(lambda pong: not pong.done(), self._pings.values()):
            pong.set_exception(not_executed(Reason.CONNECTION_LOST, reason))
        for task in self._tasks:
            task.cancel()
        self._writer.close()

    def _check_open(self):
        if self._closed is not None:
            raise not_executed(Reason.CONNECTION_LOST, self._closed)

    def _register(self, call):
        """Assigns a stream id to a call."""
        self._check_open()
        streaming = bool(call.flags & Flag.STREAMING)
        if self.draining.is_set():
            raise not_executed(Reason.DRAINING, "the server is draining and accepts no new calls")
        if len(call.payload) > self.server.message_max:
            raise not_executed(Reason.MESSAGE_TOO_LARGE, "the arguments exceed the maximum message size of the server")
        if len(self._calls) == self.server.calls_max or streaming and self._streams == self.server.streams_max:
            raise not_executed(Reason.TOO_MANY_CALLS, "too many concurrent calls or streams on this connection")
        if not self._free:
            heapq.heappush(self._free, self._slots)
            self._slots += 1
        self._sequence += 1
        self._streams += streaming
        call.id = self._sequence << 24 | heapq.heappop(self._free) << 1
        self._calls[call.id] = call

    def _release(self, call):
        del self._calls[call.id]
        self._streams -= bool(call.flags & Flag.STREAMING)
        heapq.heappush(self._free, call.id >> 1 & 0x7FFFFF)
        self._close_if_drained()

    def _close_if_drained(self):
        if self.draining.is_set() and not self._calls:
            self.close("the server has shut down")

    def _queue(self, kind, stream, flags=0, head=b"", payload=b""):
        if self._closed is None:
            self._writer.write(frame(kind, stream, flags, head, payload))

    async def _send(self, *parts, **more):
        """Sends a frame and waits while the send buffer is full."""
        self._queue(*parts, **more)
        with suppress(ConnectionError):  # `_read` detects it too and ends the calls
            await self._writer.drain()

    async def _read(self):
        try:
            while True:
                kind, *rest = await read_frame(self._reader)
                self._frames_read += 1
                self._handle(kind, *rest)
        except (OSError, EOFError) as error:
            self.close(f"the server closed the connection: {error}")
        except ProtocolViolation as error:
            self.close(f"the server violated the protocol: {error}")

    def _handle(self, kind, flags, stream, head, payload):
        if kind == Kind.CALL or kind == Kind.REPLY and stream & 1:
            raise ProtocolViolation("the server sent a frame that only a client may send")
        if kind == Kind.RESET and not is_status(head) or kind == Kind.CREDIT and len(head) < 4:
            raise ProtocolViolation(f"a {Kind(kind).name} frame without a valid head")
        if kind == Kind.PING:
            self._queue(Kind.PONG, stream)
        elif kind == Kind.PONG:  # the server may respond only to the last of several pings
            for pong in [pong for number, pong in self._pings.items() if number <= stream and not pong.done()]:
                pong.set_result(None)
        elif kind == Kind.GOAWAY:
            self.draining.set()
            for call in [call for call in self._calls.values() if call.id >> 24 > stream >> 24]:
                call._end(not_executed(Reason.DRAINING, payload.decode(errors="replace")), cancel=True)
            self._close_if_drained()
        elif stream in self._calls:
            self._calls[stream]._handle(kind, flags, head, payload)

    async def _keep_alive(self):
        """Closes the connection if the server stops responding while calls are pending."""
        interval, timeout = self._keepalive
        while True:
            frames_read = self._frames_read
            await asyncio.sleep(interval)
            if self._calls and self._frames_read == frames_read:
                with suppress(TimeoutError, Status):
                    await asyncio.wait_for(self.ping(), timeout)
                if self._frames_read == frames_read:
                    return self.close("the server does not respond to pings")

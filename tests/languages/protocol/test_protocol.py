"""Tests the client in `rpcnet.py` with a real server, and both with the byte dumps of the specification.

The server is `tests/languages/src/bin/protocol_peer.rs`: `cargo build -p rpcnet-callers --bin protocol_peer`. If a test hangs, the
run ends after two minutes and prints the stack traces.
"""

import asyncio
import faulthandler
import os
import re
import subprocess
import tempfile
import unittest
from contextlib import AsyncExitStack
from pathlib import Path

import wire
from rpcnet import Client
from wire import Code, Executed, Flag, Kind, MethodError, Reason, Status, frame

ROOT = Path(__file__).resolve().parents[3]
GOLDEN = ROOT / "rpcnet/src/wire/tests/golden"
PEER = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/protocol_peer"
MIB = 1 << 20
TEST_SECONDS_MAX = 120  # about thirty times the duration of the slowest test
FIRST = 1 << 24  # the stream id of the first call of a client


def golden(name):
    """Reads the bytes of a dump. Each line has hexadecimal bytes before a bar and a comment after it."""
    lines = (GOLDEN / f"{name}.txt").read_text().splitlines()
    return bytes.fromhex(" ".join(line.split("|")[0] for line in lines))


async def read_hello(reader):
    """Reads the bytes of a hello with its extension."""
    fixed = await reader.readexactly(26)
    return fixed + await reader.readexactly(int.from_bytes(fixed[24:], "little"))


class Encoding(unittest.TestCase):
    def test_frames_match_the_dumps(self):
        def call(payload, flags=0, **parts):
            head, head_flags = wire.call_head(**parts)
            return frame(Kind.CALL, FIRST, Flag.END | flags | head_flags, head, payload)

        trace = bytes.fromhex("4bf92f3577b34da6a3ce929d0e0e4736" "00f067aa0ba902b7" "01")
        streams = Flag.STREAMING | Flag.ITEMS
        frames = {
            "hello-client": wire.Hello(16 * MIB, 0, 0, 256 << 10).encode(),
            "call": call(wire.encode(["Ann"]), method="Greeter/hello", micros=1_000_000),
            "call-keyed": call(b"hi", method="echo", micros=1000, fingerprint=0x04030201, request_id=b"\xab" * 16),
            "call-repeat": call(b"hi", method="echo", request_id=b"\xab" * 16, retry=(2000 | 1 << 63, 1000)),
            "call-traced": call(b"hi", method="echo", trace=trace, metadata={"tenant": "acme"}),
            "call-stream": call(wire.encode([1]), streams, method="Sums/add"),
            "item": frame(Kind.DATA, FIRST, Flag.END, payload=wire.encode(42)),
            "pack": frame(Kind.PACK, FIRST, payload=b"\7\0" + wire.encode(42) + b"\6\0" + wire.encode(7)),
            "finish": frame(Kind.FINISH, FIRST),
            "cancel": frame(Kind.CANCEL, FIRST),
            "credit": frame(Kind.CREDIT, FIRST, head=(4096).to_bytes(4, "little")),
            "ping": frame(Kind.PING, 0),
            "pong": frame(Kind.PONG, 0),
        }
        for name, encoded in frames.items():
            with self.subTest(name):
                self.assertEqual(encoded, golden(name))

    def test_enums_match_the_tables(self):
        def name_in_table(number):
            return number.name.replace("_", "")

        def rows(table):
            lines = (GOLDEN / f"{table}.md").read_text().splitlines()[2:]
            return [re.sub("[ `]", "", line).strip("|").upper().split("|") for line in lines]

        # The reasons of the cluster crate and the unused number 20 are not in the protocol's table.
        reasons = [reason for reason in Reason if reason.value not in (15, 16, 20, 23, 27)]
        enums = {"kinds": Kind, "flags": Flag, "codes": Code, "reasons": reasons, "executed": Executed}
        for table, numbers in enums.items():
            with self.subTest(table):
                expected = [(int(row[0]), row[1]) for row in rows(table)]
                self.assertEqual(expected, [(number.value, name_in_table(number)) for number in numbers])
        self.assertEqual([row[2] for row in rows("reasons")], [name_in_table(wire.CODES[reason]) for reason in reasons])

    def test_unknown_numbers_are_accepted(self):
        self.assertEqual((Code(99), Reason(99), Executed(99)), (Code.UNKNOWN, Reason.UNSPECIFIED, Executed.UNKNOWN))

    def test_method_ids(self):
        self.assertEqual(wire.method_id("Greeter/hello"), 0xB3DE31CFF516BB86)
        self.assertEqual(wire.method_id("foobar"), 0x85944171F73967E8)


class Case(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)  # the debug mode warns about the duration of large messages
        faulthandler.dump_traceback_later(TEST_SECONDS_MAX, exit=True)
        self.stack = AsyncExitStack()
        self.stack.callback(faulthandler.cancel_dump_traceback_later)
        self.addAsyncCleanup(self.stack.aclose)

    async def start_peer(self):
        self.assertTrue(PEER.exists(), f"{PEER} does not exist: run cargo build -p rpcnet-callers --bin protocol_peer")
        folder = self.stack.enter_context(tempfile.TemporaryDirectory())
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        environment = os.environ | {"RUST_BACKTRACE": "0"}  # one method panics on purpose
        peer = subprocess.Popen([PEER, f"{folder}/s"], **pipes, text=True, env=environment)
        self.stack.enter_context(peer)  # closes the standard input of the server and waits until it ends
        self.peer, self.tcp, self.unix = peer, peer.stdout.readline().strip(), f"unix:{folder}/s"

    async def connect(self, address, **options):
        return await self.stack.enter_async_context(await Client.connect(address, **options))

    async def assert_fails(self, call, reason, executed):
        """Awaits a call and checks its failure. Returns the status."""
        with self.assertRaises(Status) as raised:
            await call
        status = raised.exception
        self.assertEqual((status.reason, status.executed, status.code), (reason, executed, wire.CODES[reason]))
        return status


class Calls(Case):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        await self.start_peer()
        self.client = await self.connect(self.tcp)

    async def test_all_kinds_of_calls_work_over_both_transports(self):
        for address in (self.tcp, self.unix):
            with self.subTest(address):
                client = await self.connect(address)
                self.assertEqual(await client.call("Peer/echo", 'Ann "Ä" 🦀'), 'Ann "Ä" 🦀')
                self.assertIsNone(await client.call("Peer/no_op"))
                async with client.stream("Peer/count", 10_000) as call:
                    self.assertEqual([number async for number in call], list(range(10_000)))
                async with client.stream("Peer/sum", 1, sends=True) as call:
                    for number in range(10_000):
                        self.assertTrue(await call.send(number))
                    call.finish()
                    self.assertEqual(await call.response(), 1 + sum(range(10_000)))
                async with client.stream("Peer/uppercase", sends=True) as call:
                    lines = aiter(call)
                    for line in ("one", "two", "three"):
                        await call.send(line)
                        self.assertEqual(await anext(lines), line.upper())
                    call.finish()
                    self.assertEqual([line async for line in lines], [])
                self.assertEqual((client._slots, client._calls), (1, {}), "sequential calls use one slot")

    async def test_method_errors_are_raised(self):
        with self.assertRaises(MethodError) as raised:
            await self.client.call("Peer/reject", "no")
        self.assertEqual(raised.exception.value, {"Rejected": {"reason": "no"}})
        with self.assertRaises(MethodError) as raised:
            await self.client.call("Peer/parse", "x")
        self.assertEqual(raised.exception.value, {"message": "invalid digit found in string", "causes": []})

    async def test_protocol_failures_have_a_reason(self):
        call = self.client.call
        unknown = await self.assert_fails(call("Peer/unknown"), Reason.UNKNOWN_METHOD, Executed.NO)
        self.assertIn("Peer/echo", unknown.message)
        for arguments in ([], [1], ["a", "b"]):
            await self.assert_fails(call("Peer/echo", *arguments), Reason.UNDECODABLE_ARGUMENTS, Executed.NO)
        await self.assert_fails(call("Peer/count", 1), Reason.INCOMPATIBLE_METHOD, Executed.NO)
        await self.assert_fails(call("Peer/panic"), Reason.PANICKED, Executed.YES)
        await self.assert_fails(call("Peer/echo", "x" * 16 * MIB), Reason.MESSAGE_TOO_LARGE, Executed.NO)
        client = await self.connect(self.tcp, message_max=1000)
        await self.assert_fails(client.call("Peer/echo", "x" * 1001), Reason.MESSAGE_TOO_LARGE, Executed.YES)
        self.assertEqual(await call("Peer/echo", "still open"), "still open")

    async def test_an_aborted_stream_raises_after_its_last_item(self):
        async with self.client.stream("Peer/count_and_abort", 3) as call:
            numbers = aiter(call)
            self.assertEqual([await anext(numbers) for _ in range(3)], [0, 1, 2])
            self.assertEqual((await self.assert_fails(anext(numbers), Reason.STREAM_ABORTED, Executed.YES)).message,
                             "requested by the client")

    async def test_metadata_and_trace_reach_the_method(self):
        trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
        parts = {"metadata": {"tenant": "acme", "k": "ü"}, "trace": bytes.fromhex(trace[3:].replace("-", ""))}
        self.assertEqual(await self.client.call("Peer/read_context", "tenant", **parts), ["acme", trace])
        self.assertEqual(await self.client.call("Peer/read_context", "tenant"), [None, None])
        invalid_name = self.client.call("Peer/read_context", "x", metadata={"X": ""})
        await self.assert_fails(invalid_name, Reason.UNDECODABLE_ARGUMENTS, Executed.NO)

    async def test_a_repeated_request_runs_once(self):
        for _ in range(2):
            self.assertEqual(await self.client.call("Peer/charge", 5, request_id=b"a" * 16), 5)
        other = await self.connect(self.tcp)
        self.assertEqual(await other.call("Peer/charge", 5, request_id=b"a" * 16), 5)
        self.assertEqual(await other.call("Peer/charge", 5, request_id=b"b" * 16), 10)
        await self.assert_fails(other.call("Peer/charge", 6, request_id=b"b" * 16), Reason.REQUEST_ID_REUSED, Executed.NO)

    async def test_calls_fail_when_the_deadline_passes(self):
        await self.assert_fails(self.client.call("Peer/hang", timeout=0.05), Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN)
        async with self.client.stream("Peer/uppercase", sends=True, timeout=0.05) as call:
            await self.assert_fails(anext(aiter(call)), Reason.DEADLINE_EXCEEDED, Executed.UNKNOWN)
        self.assertEqual(await self.client.call("Peer/echo", "in time", timeout=60), "in time")

    async def test_cancelling_a_call_cancels_the_method(self):
        call = asyncio.create_task(self.client.call("Peer/hang"))
        await self.client.call("Peer/wait_for_hanging", 1)
        call.cancel()
        await self.client.call("Peer/wait_for_cancelled", 1)

    async def test_other_calls_work_after_a_stream_is_left_early(self):
        async with self.client.stream("Peer/count", 1_000_000) as call:
            async for number in call:
                if number == 10:
                    break
        async with self.client.stream("Peer/sum", 0, sends=True) as call:
            await call.send(1)
        self.assertEqual(await self.client.call("Peer/echo", "next"), "next")

    async def test_send_returns_false_when_the_method_stops_reading(self):
        async with self.client.stream("Peer/first", sends=True) as call:
            while await call.send(7):
                pass
            hang = asyncio.create_task(self.client.call("Peer/hang"))
            self.assertEqual(await call.response(), 7)
            hang.cancel()

    async def test_small_calls_are_not_blocked_by_large_messages(self):
        text = "ab" * 4 * MIB
        large = [asyncio.create_task(self.client.call("Peer/echo", text)) for _ in range(3)]
        self.assertEqual(await self.client.call("Peer/echo", "small"), "small")
        for answer in await asyncio.gather(*large):
            self.assertTrue(answer == text)

    async def test_items_can_be_larger_than_the_window(self):
        client = await self.connect(self.tcp, window=4096)
        for length in (1, 4078, 4096, 5000, 256 << 10, 2 * MIB):
            async with client.stream("Peer/uppercase", sends=True) as call:
                lines = aiter(call)
                for _ in range(3):
                    await call.send("x" * length)
                    self.assertTrue(await anext(lines) == "X" * length)
                call.finish()
                self.assertEqual([line async for line in lines], [])

    async def test_a_stream_without_a_reader_does_not_block_other_calls(self):
        client = await self.connect(self.tcp, window=4096)
        async with client.stream("Peer/count", 100_000) as call:
            self.assertIsNone(await call.response())
            self.assertEqual(await client.call("Peer/echo", "meanwhile"), "meanwhile")
            self.assertEqual([number async for number in call], list(range(100_000)))

    async def test_thousands_of_concurrent_calls_work(self):
        hanging = [asyncio.create_task(self.client.call("Peer/hang")) for _ in range(1000)]
        await self.client.call("Peer/wait_for_hanging", 1000)
        responses = await asyncio.gather(*(self.client.call("Peer/echo", str(number)) for number in range(3000)))
        self.assertEqual(responses, [str(number) for number in range(3000)])
        for call in hanging:
            call.cancel()
        await self.client.call("Peer/wait_for_cancelled", 1000)
        self.assertEqual(self.client._calls, {})

    async def test_the_number_of_streams_is_limited(self):
        async with AsyncExitStack() as streams:
            for _ in range(self.client.server.streams_max):
                await streams.enter_async_context(self.client.stream("Peer/uppercase", sends=True))
            one_more = self.client.stream("Peer/uppercase", sends=True)
            await self.assert_fails(one_more.__aenter__(), Reason.TOO_MANY_CALLS, Executed.NO)
        async with self.client.stream("Peer/count", 1) as call:
            self.assertEqual([number async for number in call], [0])

    async def test_the_server_responds_to_pings(self):
        await asyncio.gather(*(self.client.ping() for _ in range(3)))

    async def test_running_calls_complete_while_the_server_drains(self):
        other = await self.connect(self.unix)
        async with self.client.stream("Peer/uppercase", sends=True) as call:
            lines = aiter(call)
            await call.send("before")
            self.assertEqual(await anext(lines), "BEFORE")
            await other.call("Peer/shut_down")
            await self.client.draining.wait()
            await self.assert_fails(self.client.call("Peer/echo", "late"), Reason.DRAINING, Executed.NO)
            await call.send("after")
            self.assertEqual(await anext(lines), "AFTER")
            call.finish()
            self.assertEqual([line async for line in lines], [])
        await self.assert_fails(self.client.call("Peer/echo", "later"), Reason.CONNECTION_LOST, Executed.NO)

    async def test_the_outcome_is_unknown_after_a_lost_connection(self):
        call = asyncio.create_task(self.client.call("Peer/hang"))
        await self.client.call("Peer/wait_for_hanging", 1)
        self.peer.kill()
        await self.assert_fails(call, Reason.CONNECTION_LOST, Executed.UNKNOWN)
        await self.assert_fails(Client.connect(self.tcp), Reason.CONNECT_FAILED, Executed.NO)


class Server(Case):
    """Tests the server with invalid bytes, and with bytes of a later version."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        await self.start_peer()
        host, _, port = self.tcp.rpartition(":")
        self.reader, self.writer = await asyncio.open_connection(host, port)
        self.stack.callback(self.writer.close)

    async def exchange_hellos(self):
        self.writer.write(golden("hello-client"))
        self.assert_server_hello(await read_hello(self.reader), golden("hello-server"))

    def assert_server_hello(self, hello, expected):
        """Compares two hellos without the random ids and the methods of the server."""
        expected = expected[:6] + bytes([expected[6] | 2 | 64 | 128]) + expected[7:]  # NAMED, SHORT_QUERIES and STEPS.
        self.assertEqual((hello[:24], hello[58:62]), (expected[:24], expected[58:62]))
        handover_terms = 16
        self.assertEqual(len(hello), 64 + 4 * int.from_bytes(hello[62:64], "little") + handover_terms)

    async def test_an_incompatible_hello_receives_the_hello_of_the_server(self):
        hello, server_hello = golden("hello-client"), golden("hello-server")
        self.writer.write(hello[:4] + bytes([3, 4]))
        self.assert_server_hello(await self.reader.read(), server_hello)
        host, _, port = self.tcp.rpartition(":")
        for sent, expected in ((hello[:20] + bytes(6), server_hello), (b"GET / HTTP/1.1\r\n\r\n", b"")):
            reader, writer = await asyncio.open_connection(host, port)
            writer.write(sent)
            # The system can reset the connection if the server closes it before it has read all bytes.
            with self.subTest(sent):
                try:
                    received = await reader.read()
                    if expected:
                        self.assert_server_hello(received, expected)
                    else:
                        self.assertEqual(received, b"")
                except ConnectionResetError:
                    self.assertEqual(expected, b"")
            writer.close()

    async def test_additions_of_later_versions_are_skipped(self):
        hello = golden("hello-client")
        self.writer.write(hello[:24] + (3).to_bytes(2, "little") + b"abc")
        await read_hello(self.reader)
        self.writer.write(frame(200, 99, 0xFF, b"head", b"payload"))
        head, _ = wire.call_head("Peer/echo")
        self.writer.write(frame(Kind.CALL, FIRST, Flag.END | 0x80, head + b"\xc0more", wire.encode({"text": "hi"})))
        self.assertEqual(await wire.read_frame(self.reader), (Kind.REPLY, Flag.END, FIRST, b"\0", wire.encode("hi")))

    async def test_the_server_enforces_the_deadline_and_cancels_the_method(self):
        await self.exchange_hellos()
        for micros, executed in ((0, Executed.NO), (1000, Executed.UNKNOWN)):
            head, _ = wire.call_head("Peer/hang", micros)
            self.writer.write(frame(Kind.CALL, FIRST + micros * FIRST, Flag.END, head, wire.encode([])))
            _, _, _, head, payload = await wire.read_frame(self.reader)
            status = wire.status(head, payload)
            self.assertEqual((status.reason, status.executed), (Reason.DEADLINE_EXCEEDED, executed))
        client = await self.connect(self.tcp)
        await client.call("Peer/wait_for_cancelled", 1)

    async def test_the_server_responds_to_the_call_of_the_specification(self):
        await self.exchange_hellos()
        self.writer.write(golden("call"))
        kind, flags, stream, head, payload = await wire.read_frame(self.reader)
        self.assertEqual((kind, flags, stream), (Kind.REPLY, Flag.END, FIRST))
        status = wire.status(head, payload)
        self.assertEqual((status.reason, status.executed), (Reason.UNKNOWN_METHOD, Executed.NO))

    async def test_the_server_closes_the_connection_after_a_violation(self):
        head, _ = wire.call_head("Peer/hang")

        def call(stream):
            return frame(Kind.CALL, stream, Flag.END, head, wire.encode([]))

        for name, sent in {
            "a head that is longer than its frame": b"\0\0\0\0\1\0\1\0" + bytes(8),
            "a payload that exceeds the limit": (wire.FRAME_PAYLOAD_MAX + 1).to_bytes(4, "little") + bytes(12),
            "a stream id of the server": call(FIRST | 1),
            "the sequence number 0": call(0),
            "a skipped slot": call(FIRST | 2),
            "a slot in use": call(FIRST) + call(2 * FIRST),
            "a repeated sequence number": call(FIRST) + call(FIRST | 2),
            "data without a call": frame(Kind.DATA, FIRST, Flag.END, payload=b"x"),
            "unexpected data of a call": call(FIRST) + frame(Kind.DATA, FIRST, Flag.END, payload=b"x"),
            "an unexpected pack of a call": call(FIRST) + frame(Kind.PACK, FIRST, payload=b"\1\0x"),
            "a response": frame(Kind.REPLY, FIRST, Flag.END, b"\0"),
            "a reset without a status": frame(Kind.RESET, FIRST),
            "credit without a number": frame(Kind.CREDIT, FIRST),
        }.items():
            with self.subTest(name):
                reader, writer = await asyncio.open_unix_connection(self.unix[5:])
                writer.write(golden("hello-client"))
                await read_hello(reader)
                writer.write(sent)
                self.assertEqual(await reader.read(), b"")
                writer.close()


class ScriptedServer(Case):
    """Tests the client with a server that sends given frames."""

    async def connect_to_server_with(self, *frames, **options):
        async def serve(reader, writer):
            await reader.readexactly(26)
            writer.write(golden("hello-server"))
            await wire.read_frame(reader)
            writer.write(b"".join(frames))
            await reader.read()
            writer.close()

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        self.stack.callback(server.close)
        return await self.connect("127.0.0.1:%d" % server.sockets[0].getsockname()[1], **options)

    async def test_the_client_reads_the_responses_of_the_specification(self):
        client = await self.connect_to_server_with(golden("ping"), frame(200, 0, payload=b"?"), golden("reply"))
        self.assertEqual(await client.call("Greeter/hello", "Ann"), "hello Ann")
        client = await self.connect_to_server_with(golden("status"))
        status = await self.assert_fails(client.call("Greeter/hello", "Ann"), Reason.OVERLOADED, Executed.NO)
        self.assertEqual((status.message, status.retry_after), ("busy", 0.258))
        client = await self.connect_to_server_with(golden("reply-stream"), golden("item"), golden("pack"), golden("reset"))
        async with client.stream("Sums/all") as call:
            items = aiter(call)
            self.assertEqual([await anext(items) for _ in range(3)], [42, 42, 7])
            await self.assert_fails(anext(items), Reason.STREAM_ABORTED, Executed.YES)

    async def test_calls_after_the_last_accepted_one_are_not_executed(self):
        client = await self.connect_to_server_with(frame(Kind.GOAWAY, 0, payload=b"bye"))
        status = await self.assert_fails(client.call("Greeter/hello", "Ann"), Reason.DRAINING, Executed.NO)
        self.assertEqual(status.message, "bye")

    async def test_the_client_closes_the_connection_to_an_unresponsive_server(self):
        client = await self.connect_to_server_with(keepalive=(0.01, 0.01))
        await self.assert_fails(client.call("Greeter/hello", "Ann"), Reason.CONNECTION_LOST, Executed.UNKNOWN)

    async def test_the_client_closes_the_connection_after_a_violation(self):
        item = frame(Kind.DATA, FIRST, 0, payload=b"x" * 5000)
        for sent in (golden("call"), frame(Kind.REPLY, 1, Flag.END, b"\0"), frame(Kind.CREDIT, FIRST),
                      frame(Kind.RESET, FIRST), b"\0\0\0\0\1\0\1\0" + bytes(8), golden("reply-stream") + item,
                      *(golden("reply-stream") + frame(Kind.PACK, FIRST, payload=pack) for pack in (b"", b"\1", b"\2\0x"))):
            with self.subTest(sent[:16]):
                client = await self.connect_to_server_with(sent, window=4096)
                async with client.stream("Sums/all") as call:
                    with self.assertRaises(Status) as raised:
                        [item async for item in call]
                self.assertIn("violated the protocol", raised.exception.message)


if __name__ == "__main__":
    unittest.main()

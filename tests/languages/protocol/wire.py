"""Encodes and decodes the bytes of the protocol that rpcnet/PROTOCOL.md specifies."""

import json
import struct
from collections import deque
from enum import IntEnum, IntFlag
from typing import NamedTuple

VERSION = 2
JSON_PREFIX = b"\xffJSON"
FRAME_PAYLOAD_MAX, FRAME_HEAD_MAX, EXTENSION_MAX, WINDOW_MIN = 66_560, 16_384, 4096, 4096
NO_TIMEOUT, CREDIT_MAX = 2**64 - 1, 2**32 - 1
HEADER, HELLO, STATUS = struct.Struct("<IBBHQ"), struct.Struct("<4sBBBBIIIIH"), struct.Struct("<BBBBI")


class Number(IntEnum):
    """An enum that maps unknown numbers, which a later version may add, to UNKNOWN or UNSPECIFIED."""

    @classmethod
    def _missing_(cls, _):
        return cls.__members__.get("UNKNOWN") or cls.UNSPECIFIED


Kind = IntEnum("Kind", "CALL DATA REPLY CANCEL PING PONG GOAWAY FINISH RESET STOP CREDIT PACK BULK")
Flag = IntFlag("Flag", "END KEYED STREAMING ITEMS TRACED METADATA REPEAT COMPRESSED")
Executed = Number("Executed", "NO UNKNOWN YES", start=0)
Code = Number("Code", "CANCELLED UNKNOWN INVALID_ARGUMENT DEADLINE_EXCEEDED NOT_FOUND ALREADY_EXISTS PERMISSION_DENIED "
              "RESOURCE_EXHAUSTED FAILED_PRECONDITION ABORTED OUT_OF_RANGE UNIMPLEMENTED INTERNAL UNAVAILABLE "
              "DATA_LOSS UNAUTHENTICATED")
Reason = Number("Reason", "UNSPECIFIED CONNECT_FAILED CONNECTION_LOST DRAINING UNKNOWN_METHOD UNDECODABLE_ARGUMENTS "
                "UNDECODABLE_RESPONSE UNENCODABLE MESSAGE_TOO_LARGE TOO_MANY_CALLS OVERLOADED PANICKED DEADLINE_EXCEEDED "
                "REQUEST_ID_REUSED ALREADY_COMPLETED NO_WORKERS INVALID_SELECTOR STREAM_ABORTED UNDECODABLE_ITEM "
                "INCOMPATIBLE_METHOD UNUSED UNAUTHENTICATED PERMISSION_DENIED QUORUM_LOST "
                "OUTCOME_UNKNOWN DEDUP_WINDOW_EXCEEDED STORE_UNAVAILABLE FULL QUOTA_EXCEEDED STEP_INCOMPLETE "
                "REQUEST_CANCELLED", start=0)
CODES = dict(zip(Reason, map(Code, (2, 14, 14, 14, 12, 3, 13, 3, 8, 8, 8, 13, 4, 3, 6, 14, 3, 1, 13, 12, 12, 16, 7, 9, 2, 9, 14, 8, 8, 14, 9))))


class Status(Exception):
    """A failure outside of the method. `executed` states whether the method ran. `retry_after` is in seconds."""

    def __init__(self, reason, executed, message, code=None, retry_after=None):
        super().__init__(f"{reason.name}: {message}")
        self.reason, self.executed, self.message = reason, executed, message
        self.code, self.retry_after = code or CODES[reason], retry_after


class MethodError(Exception):
    """An error that the method returned. `value` is its JSON value."""

    def __init__(self, value):
        super().__init__(value)
        self.value = value


class ProtocolViolation(Exception):
    """The server violated the protocol. The client closes the connection."""


class Hello(NamedTuple):
    """The limits in the first bytes of a connection."""

    message_max: int
    calls_max: int
    streams_max: int
    window: int

    def encode(self):
        return HELLO.pack(b"RpcN", VERSION, VERSION, 0, 0, *self, 0)

    @classmethod
    async def read(cls, reader):
        magic, version_min, version_max, _, _, *limits, extension = HELLO.unpack(await reader.readexactly(HELLO.size))
        hello = cls(*limits)
        if magic != b"RpcN" or not version_min <= VERSION <= version_max:
            raise ProtocolViolation(f"unsupported protocol: {magic!r}, versions {version_min} to {version_max}")
        if hello.window < WINDOW_MIN or extension > EXTENSION_MAX:
            raise ProtocolViolation("invalid hello: the window is too small or the extension too long")
        await reader.readexactly(extension)
        return hello


def frame(kind, stream, flags=0, head=b"", payload=b""):
    return HEADER.pack(len(head) + len(payload), kind, flags, len(head), stream) + head + payload


async def read_frame(reader):
    length, kind, flags, head_len, stream = HEADER.unpack(await reader.readexactly(HEADER.size))
    if not 0 <= length - head_len <= FRAME_PAYLOAD_MAX or head_len > FRAME_HEAD_MAX:
        raise ProtocolViolation("a frame exceeds the maximum size")
    body = await reader.readexactly(length)
    return kind, flags, stream, body[:head_len], body[head_len:]


def method_id(name):
    """Returns the FNV-1a hash of `Service/method`."""
    number = 0xCBF29CE484222325
    for byte in name.encode():
        number = (number ^ byte) * 0x100000001B3 % 2**64
    return number


def call_head(method, micros=NO_TIMEOUT, fingerprint=0, request_id=None, retry=None, trace=None, metadata=None):
    """Returns the head of a CALL frame and its flags.

    `request_id` has 16 bytes and `trace` has 25. `retry` is a pair of times in microseconds: the age of the first
    attempt, and that of the connection. `metadata` is a dict of strings.
    """
    head, flags = struct.pack("<QQI", method_id(method), micros, fingerprint), 0
    if request_id:
        head, flags = head + request_id, flags | Flag.KEYED
    if retry:
        head, flags = head + struct.pack("<QQ", *retry), flags | Flag.REPEAT
    if trace:
        head, flags = head + trace, flags | Flag.TRACED
    if metadata:
        texts = [text.encode() for pair in metadata.items() for text in pair]
        head += struct.pack("<H", len(metadata)) + b"".join(struct.pack("<H", len(text)) + text for text in texts)
        flags |= Flag.METADATA
    return head, flags


def is_status(head):
    return len(head) >= STATUS.size and head[0] == 3


def status(head, text):
    _, code, executed, reason, millis = STATUS.unpack_from(head)
    text = text.decode(errors="replace")
    return Status(Reason(reason), Executed(executed), text, Code(code), millis / 1000 if millis else None)


def encode(value):
    return JSON_PREFIX + json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()


def decode(text, reason):
    try:
        return json.loads(text.removeprefix(JSON_PREFIX))
    except ValueError as error:
        raise Status(reason, Executed.YES, str(error)) from error


def unpack(pack):
    """Splits the payload of a PACK frame into its items."""
    items = []
    while pack:
        end = 2 + int.from_bytes(pack[:2], "little")
        if len(pack) < max(end, 2):
            raise ProtocolViolation("a PACK frame ends in the middle of an item")
        items.append(pack[2:end])
        pack = pack[end:]
    if not items:
        raise ProtocolViolation("a PACK frame without items")
    return items


def credit_cost(payload_len):
    """Returns the credit that a frame with this payload uses."""
    return payload_len + HEADER.size


class Inbox:
    """The received items that were not read yet, and the credit of the sender."""

    def __init__(self, window):
        self.window = self.credit = window
        self.ungranted = 0  # credit for items that were read, which is not returned to the sender yet
        self.items, self.partial, self.partial_cost = deque(), bytearray(), 0

    def push(self, piece, last):
        self.credit -= credit_cost(len(piece))
        if self.credit < 0:
            raise ProtocolViolation("the server exceeded its credit")
        self.partial += piece
        self.partial_cost += credit_cost(len(piece))
        if last:
            self.items.append((self.partial, self.partial_cost))
            self.partial, self.partial_cost = bytearray(), 0

    def push_pack(self, items, length):
        """Adds the items of a PACK frame. `length` is the size of its payload."""
        self.credit -= credit_cost(length)
        if self.credit < 0 or self.partial:
            raise ProtocolViolation("the server exceeded its credit, or sent a PACK frame in the middle of an item")
        self.items.extend((item, 2 + len(item)) for item in items[:-1])
        self.items.append((items[-1], credit_cost(2 + len(items[-1]))))

    def pop(self):
        item, item_cost = self.items.popleft()
        self.ungranted += item_cost
        return item

    def grant(self):
        """Returns the credit to grant now, or 0.

        The credit of an incomplete item is returned early, because an item can be larger than the window.
        """
        if not self.items:
            self.ungranted, self.partial_cost = self.ungranted + self.partial_cost, 0
        if self.ungranted < self.window // 2:
            return 0
        granted, self.ungranted = self.ungranted, 0
        self.credit += granted
        return granted

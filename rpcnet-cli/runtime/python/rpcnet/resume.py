"""Decides whether a broken stream is resumed, and with which arguments. Contains no I/O."""

import json
import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .codec import Codec, Mismatch, to_json
from .errors import RpcError

HEADER = "rpcnet-resume"
MOVE_HEADER = "rpcnet-move"
START = "*"

IDLE_PROGRESS_TIME = 10.0
"""The time after which an open stream without items counts as making progress."""

_MOVE_HOLD_TIME = 0.25
_BYTES_MAX = 16 << 20
_LOSSES_MAX = 3
_BREAKS_MAX = 20
_WAIT_MAX = 30.0
_NOT_EXECUTED_WAIT_MAX = 60.0
_DELAY_MIN = 0.02
_DELAY_MAX = 1.0
_NOT_OF_BUSY_WORKER = {"ConnectFailed", "MethodError", "NoWorkers", "Unspecified"}
_OF_OTHER_VERSION = {"IncompatibleMethod", "UndecodableArguments", "UnknownMethod"}


@dataclass(frozen=True)
class Resume:
    """The `#[rpc(resume)]` of a method, with the names in JSON."""

    mark: str
    """The header of a continuation. A server whose method has another position rejects it."""
    argument: str
    keeps_all: bool
    cursor: str | None = None


class CannotResume(Exception):
    """The stream has to end, although its failure is temporary."""


def _only_known(received: Any, known: Any) -> Any:
    """Removes the members that `known` lacks. The values stay as they were received, because a codec can change their form."""
    if isinstance(received, dict) and isinstance(known, dict):
        return {name: _only_known(value, known[name]) for name, value in received.items() if name in known}
    if isinstance(received, list) and isinstance(known, list) and len(received) == len(known):
        return list(map(_only_known, received, known))
    return received


class Resumption:
    """The items and the failures of one stream. Times are in seconds."""

    def __init__(self, resume: Resume, body: bytes, random: Callable[[], float]) -> None:
        self._resume = resume
        self._body = body
        self._random = random
        self._items: list[bytes] = []
        self._size = 0
        self.handle_progress()

    def handle_progress(self) -> None:
        self._breaks = self._losses = self._waits = self._crashes = 0
        self._incompatible_since = self._not_executed_since = self._crashing_since = self._interrupted_at = math.inf
        self._has_method_error = self.needs_probe = False
        self._open_time = 0.0

    def hold_time(self) -> float:
        """Returns the time for which a move holds back the items. Without a position, its continuation could skip them."""
        return _MOVE_HOLD_TIME if self._items else 0

    def interrupted_for(self, now: float) -> float:
        """Returns the time since the first failure after the last progress."""
        self._interrupted_at = min(self._interrupted_at, now)
        return now - self._interrupted_at

    def handle_position(self, item: bytes) -> None:
        if not self._items and not self._resume.keeps_all:
            self._items = [item]

    def handle_item(self, item: bytes) -> None:
        self.handle_progress()

        if not self._resume.keeps_all:
            self._items = [item]
        elif self._size <= _BYTES_MAX:
            self._size += len(item) + 1
            self._items.append(item)
        else:
            self._items.clear()

    def handle_break(self, error: RpcError, open_time: float) -> float | None:
        """Returns the delay of the next call after an error of the stream, or `None` if the error is the result."""
        self._open_time += open_time
        if self._open_time >= IDLE_PROGRESS_TIME:
            self.handle_progress()

        if (error.code, error.reason) == ("unavailable", "Unauthenticated"):
            return 0  # The token has expired.
        self._open_time = 0

        # A handler can pass on the rejection of a token, and the next call can have a fresh one.
        if error.reason not in ("ConnectionLost", "Draining") and error.code != "unauthenticated":
            return self._wait() if error.code == "unavailable" else None

        self._incompatible_since = self._not_executed_since = math.inf
        self._waits = 0
        self._breaks += 1
        self._losses += error.reason == "ConnectionLost"
        if self._breaks >= _BREAKS_MAX or self._losses >= _LOSSES_MAX:
            raise CannotResume(f"it broke {self._breaks} times without a new item")
        return 0 if self._breaks == 1 else self._delay(self._breaks - 2)

    def handle_failed_attempt(self, error: RpcError, now: float, *, had_node: bool) -> None:
        """Records an attempt of a continuation. `had_node` is the result of the probe that `needs_probe` requests."""
        # This node may accept the stream later, so it has not confirmed the error of another one.
        if error.status == 429 or (error.status == 503 and error.reason not in _NOT_OF_BUSY_WORKER):
            self._has_method_error = False

        # The position may be what crashes the nodes. An outage has the same errors, but there the probe fails too.
        is_bad_gateway = error.reason == "Unspecified" and error.status == 502
        is_lost = is_bad_gateway or (error.reason == "ConnectionLost" and error.executed != "no")
        self.needs_probe |= is_lost
        if is_lost and had_node:
            self._crashes += 1
            self._crashing_since = min(self._crashing_since, now)
            if self._crashes >= _LOSSES_MAX and now - self._crashing_since >= _WAIT_MAX:
                raise CannotResume(f"{self._crashes} calls have lost a node that was running before them")

    def handle_failed_call(self, error: RpcError, now: float, *, has_timeout: bool) -> float | None:
        """Like `handle_break`, for a call that has not continued the stream."""
        if error.reason == "MethodError" and error.executed != "yes":
            self._not_executed_since = min(self._not_executed_since, now)
            return self._wait() if now - self._not_executed_since < _NOT_EXECUTED_WAIT_MAX else None

        if error.reason == "MethodError":
            # Only one node may have lost its database.
            is_confirmed, self._has_method_error = self._has_method_error, True
            return None if is_confirmed else self._wait()

        # After an upgrade, no version that reads the position returns.
        if error.reason in _OF_OTHER_VERSION:
            self._incompatible_since = min(self._incompatible_since, now)
            if now - self._incompatible_since >= _WAIT_MAX:
                raise CannotResume(f"no server could continue it for {_WAIT_MAX:.0f} s")
            return self._wait()

        is_passing = error.code in ("unavailable", "resource_exhausted") and error.reason != "MessageTooLarge"
        # A proxy without a node responds with 502 to 504, and one with a rate limit with 429.
        is_of_proxy = error.reason == "Unspecified" and error.status in (429, 502, 503, 504)
        # A gateway without workers waits for one, longer than the client waits for a response.
        is_unanswered = error.reason == "DeadlineExceeded" and not has_timeout
        return self._wait() if is_passing or is_of_proxy or is_unanswered else None

    def _wait(self) -> float:
        self._waits += 1
        return self._delay(self._waits - 1)

    def next_call(self, items: Codec) -> tuple[str, bytes]:
        """Returns the header and the body of the next call."""
        resume = self._resume
        if self._size > _BYTES_MAX:
            raise CannotResume(f"its items have more than {_BYTES_MAX} bytes")
        if not self._items:
            return START, self._body

        arguments = json.loads(self._body)
        cursors = [self._cursor(json.loads(item), items) for item in self._items]
        if not resume.keeps_all and cursors[-1] is None:
            raise CannotResume("its position is `null`, which would start it again")

        arguments[resume.argument] = arguments.get(resume.argument, []) + cursors if resume.keeps_all else cursors[-1]
        return resume.mark, to_json(arguments).encode()

    def _cursor(self, item: Any, codec: Codec) -> Any:
        # An older worker would reject the fields that a newer one has added.
        try:
            item = _only_known(item, codec.encode(codec.decode(item)))
        except Mismatch as cause:
            raise CannotResume(f"cannot encode its position: {cause}") from cause

        name = self._resume.cursor
        if name is not None and name not in item:
            raise CannotResume(f"an item lacks the cursor {name!r}")
        return item if name is None else item[name]

    def _delay(self, doublings: int) -> float:
        return min(_DELAY_MIN * (1 << min(doublings, 16)), _DELAY_MAX) * (1 - self._random() / 2)

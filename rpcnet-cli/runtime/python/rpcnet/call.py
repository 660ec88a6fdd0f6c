"""One call: its request, and the meaning of its responses."""

import contextlib
import json
import math
import re
import time
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypedDict, TypeVar

from .codec import Codec, Mismatch, to_json
from .errors import Executed, MethodError, RpcError
from .history import History
from .resume import HEADER, START, Resume, Resumption

T = TypeVar("T")

_EXECUTED: dict[object, Executed] = {"no": "no", "yes": "yes"}
_OWN_HEADERS = {"content-length", "idempotency-key", "rpcnet-retry-age-ms", "rpcnet-timeout-ms", HEADER}
_CLOCK_SKEW_MAX = 60


class Options(TypedDict, total=False):
    """The options of a call."""

    timeout: float | None
    """The seconds for the whole call, with its retries."""
    headers: Mapping[str, str] | None
    """Further headers, which the method gets as metadata."""


class KeyedOptions(Options, total=False):
    """The options of a call that runs once per request id."""

    request_id: str | uuid.UUID | None
    """The idempotency key. Default: a new UUID."""
    first_sent_at: float | None
    """Marks a retry of a `request_id` that another client has sent: the `time.time()` of its first attempt."""


@dataclass(frozen=True)
class Method(Generic[T]):
    """The description of a method whose result, or whose items, have the type `T`."""

    path: str
    arguments: Codec
    result: Codec
    retry: Literal["read", "idempotent", "keyed"] | None = None
    timeout_ms: int | None = None
    error: tuple[type[MethodError], Codec] | None = None
    resume: Resume | None = None


def check_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Returns the headers with names in lower case. An error omits the value, which can be a secret."""
    for name, value in headers.items():
        if not re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", name, re.ASCII) or not re.fullmatch(r"[ -~]*", value):
            raise ValueError(f"invalid header {name!r}: use printable ASCII")
    return {name.lower(): value.strip() for name, value in headers.items()}


def check_timeout(seconds: float | None) -> float | None:
    if seconds is not None and not 0 < seconds <= 2_000_000:
        raise ValueError(f"invalid time {seconds}: use more than 0 and at most 2000000 seconds")
    return seconds


def _to_monotonic(first_sent_at: float) -> float:
    now, wall_time = time.monotonic(), time.time()
    is_number = isinstance(first_sent_at, int | float) and not isinstance(first_sent_at, bool)
    if not is_number or not 0 <= first_sent_at <= wall_time + _CLOCK_SKEW_MAX:
        raise ValueError(f"invalid `first_sent_at` {first_sent_at!r}: use a past value of `time.time()`")
    return now - max(wall_time - first_sent_at, 0)


class Call(Generic[T]):
    def __init__(
        self,
        method: Method[T],
        arguments: dict[str, Any],
        *,
        timeout: float | None = None,
        headers: Mapping[str, str] | None = None,
        request_id: str | uuid.UUID | None = None,
        first_sent_at: float | None = None,
    ) -> None:
        self.method = method
        self.body = to_json(method.arguments.encode(arguments)).encode()
        self.timeout = check_timeout(timeout) or (method.timeout_ms and method.timeout_ms / 1000)

        self.headers = check_headers(headers or {})
        if own := _OWN_HEADERS & self.headers.keys():
            raise ValueError(f"the client sets {sorted(own)}: use `timeout` or `request_id`")

        if method.resume:
            self.headers[HEADER] = START

        self.request_id = None
        if method.retry == "keyed":
            self.request_id = str(uuid.uuid4() if request_id is None else request_id).strip(" ")
            self.headers |= check_headers({"idempotency-key": self.request_id})
        elif request_id is not None:
            raise TypeError(f"{method.path} is not keyed, so it takes no `request_id`")

        if first_sent_at is not None and request_id is None:
            raise TypeError("`first_sent_at` needs the `request_id` of the keyed call that was sent then")
        self.sent_elsewhere_at = math.inf if first_sent_at is None else _to_monotonic(first_sent_at)
        self.history = History()
        self.resumption: Resumption | None = None

    def first_sent_at(self) -> float | None:
        """Returns the wall-clock time of the first attempt that may have run with the request id."""
        since = self.history.first_sent_at()
        if self.request_id is None or since == math.inf:
            return None
        return time.time() - (time.monotonic() - since)

    def error(self, message: str, code: str, reason: str, executed: Executed) -> RpcError:
        return self._identify(RpcError(f"{self.method.path}: {message}", code, reason, executed))

    def timed_out(self) -> RpcError:
        return self.error("the timeout of the stream has passed", "deadline_exceeded", "DeadlineExceeded", "yes")

    def decode_result(self, body: bytes) -> T:
        try:
            result: T = self.method.result.decode(json.loads(body))
        except (Mismatch, ValueError, OverflowError, RecursionError) as cause:
            message = f"cannot decode the response: {cause}; generate the client again"
            raise self.error(message, "internal", "UndecodableResponse", "yes") from cause
        return result

    def decode_error(self, body: bytes, status: int | None, executed: str | None) -> RpcError:
        """Reads an error response, or the event that ends a stream."""
        fields: dict[str, Any] = {}
        with contextlib.suppress(ValueError, TypeError, RecursionError):
            fields = {**json.loads(body)}

        is_method_error = fields.get("reason") == "MethodError"
        kind, value = MethodError if is_method_error else RpcError, fields.get("error")
        if is_method_error and self.method.error and "error" in fields:
            # A variant of a newer server stays JSON, in a plain `MethodError`.
            with contextlib.suppress(Mismatch):
                kind, value = self.method.error[0], self.method.error[1].decode(value)

        prefix = f"{self.method.path}: "
        message = str(fields.get("message", f"unexpected response with status {status}"))
        error = kind(
            prefix + message.removeprefix(prefix),
            str(fields.get("code", "unknown")),
            str(fields.get("reason", "Unspecified")),
            _EXECUTED.get(executed, "unknown"),
            status,
        )
        if isinstance(trace_id := fields.get("trace_id"), str):
            error.trace_id = trace_id
        if isinstance(error, MethodError):
            error.error = value
        return self._identify(error)

    def _identify(self, error: RpcError) -> RpcError:
        error.request_id = self.request_id
        error.first_sent_at = None if error.executed == "no" else self.first_sent_at()
        return error

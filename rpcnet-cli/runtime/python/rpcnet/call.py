"""One call: its request, and the meaning of its responses."""

import contextlib
import json
import math
import re
import time
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any, Generic, Literal, Required, TypedDict, TypeVar, cast

from .codec import Codec, Mismatch, nullable, text, to_json
from .errors import Executed, MethodError, RpcError
from .history import History
from .resume import HEADER, START, Resume, Resumption
from .status import Cancelled, Failed, Open, RequestStatus, Succeeded, Unknown

T = TypeVar("T")

_EXECUTED: dict[object, Executed] = {"no": "no", "yes": "yes"}
_OWN_HEADERS = {"content-length", "idempotency-key", "rpcnet-retry-age-ms", "rpcnet-timeout-ms", HEADER}
_CLOCK_SKEW_MAX = 60
_SECONDS_MAX = 2_000_000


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


class StatusOptions(Options, total=False):
    """The options of a query for the state of a durable request."""

    request_id: Required[str | uuid.UUID]
    """The idempotency key of the request."""
    wait: float
    """The seconds for which the query can wait while the request is open. They extend the default timeout."""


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
    verb: Literal["start", "status"] | None = None

    def start(self) -> "Method[str]":
        """Keeps `path`, so that a call and its start share the history of their request id."""
        return cast("Method[str]", replace(self, verb="start"))

    def status(self) -> "Method[RequestStatus[T]]":
        """The timeout of the method is that of its run, and must not end a wait."""
        return cast("Method[RequestStatus[T]]", replace(self, verb="status", retry="read", timeout_ms=None))

    def url(self, node: str) -> str:
        return f"{node}/api/{self.path}" + (f"/{self.verb}" if self.verb else "")


def check_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Returns the headers with names in lower case. An error omits the value, which can be a secret."""
    for name, value in headers.items():
        if not re.fullmatch(r"[\w!#$%&'*+.^`|~-]+", name, re.ASCII) or not re.fullmatch(r"[ -~]*", value):
            raise ValueError(f"invalid header {name!r}: use printable ASCII")
    return {name.lower(): value.strip() for name, value in headers.items()}


def check_timeout(seconds: float | None) -> float | None:
    if seconds is not None and not 0 < seconds <= _SECONDS_MAX:
        raise ValueError(f"invalid time {seconds}: use more than 0 and at most {_SECONDS_MAX} seconds")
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
        wait: float = 0,
    ) -> None:
        self.method = method
        self.wait = check_timeout(wait or None) or 0

        is_status = method.verb == "status"
        if wait and not is_status:
            raise TypeError(f"only the status of a durable method takes `wait`, and not {method.path}")

        data = {"wait_ms": math.ceil(self.wait * 1000)} if is_status else method.arguments.encode(arguments)
        self.body = to_json(data).encode()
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
        elif is_status:
            if request_id is None:
                raise TypeError(f"the status of {method.path} needs a `request_id`")
            # It runs nothing, so a later call with this id is no retry.
            self.headers |= check_headers({"idempotency-key": str(request_id)})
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
            result: T = self._decode(json.loads(body))
        except (Mismatch, ValueError, OverflowError, RecursionError) as cause:
            message = f"cannot decode the response: {cause}; generate the client again"
            raise self.error(message, "internal", "UndecodableResponse", "yes") from cause
        return result

    def _decode(self, data: Any) -> Any:
        match self.method.verb, data:
            case None, _:
                return self.method.result.decode(data)
            case "start", _:
                return self.request_id
            case _, {"state": "unknown"}:
                return Unknown()
            case _, {"state": "open", "step": step}:
                return Open(nullable(text).decode(step))
            case _, {"state": "cancelled"}:
                return Cancelled()
            case _, {"state": "succeeded", "result": result}:
                return Succeeded(self.method.result.decode(result))
            case _, {"state": "failed", "error": failure}:
                error = self.decode_error(to_json(failure).encode(), None, "yes")
                if not isinstance(error, MethodError):
                    raise error
                return Failed(error)
        raise Mismatch("unknown state")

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

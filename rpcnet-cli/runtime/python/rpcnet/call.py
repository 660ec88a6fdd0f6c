"""One call: its request, and the meaning of its responses."""

import contextlib
import json
import re
import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Generic, Literal, TypedDict, TypeVar

from .codec import Codec, Mismatch, to_json
from .errors import Executed, MethodError, RpcError

T = TypeVar("T")

_EXECUTED: dict[object, Executed] = {"no": "no", "yes": "yes"}
_OWN_HEADERS = {"content-length", "idempotency-key", "rpcnet-retry-age-ms", "rpcnet-timeout-ms"}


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


@dataclass(frozen=True)
class Method(Generic[T]):
    """The description of a method whose result, or whose items, have the type `T`."""

    path: str
    arguments: Codec
    result: Codec
    retry: Literal["idempotent", "keyed"] | None = None
    timeout_ms: int | None = None
    error: tuple[type[MethodError], Codec] | None = None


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


class Call(Generic[T]):
    def __init__(
        self,
        method: Method[T],
        arguments: dict[str, Any],
        *,
        timeout: float | None = None,
        headers: Mapping[str, str] | None = None,
        request_id: str | uuid.UUID | None = None,
    ) -> None:
        self.method = method
        self.body = to_json(method.arguments.encode(arguments)).encode()
        self.timeout = check_timeout(timeout) or (method.timeout_ms and method.timeout_ms / 1000)

        self.headers = check_headers(headers or {})
        if own := _OWN_HEADERS & self.headers.keys():
            raise ValueError(f"the client sets {sorted(own)}: use `timeout` or `request_id`")

        self.request_id = None
        if method.retry == "keyed":
            self.request_id = str(uuid.uuid4() if request_id is None else request_id)
            self.headers |= check_headers({"idempotency-key": self.request_id})
        elif request_id is not None:
            raise TypeError(f"{method.path} is not keyed, so it takes no `request_id`")

    def error(self, message: str, code: str, reason: str, executed: Executed) -> RpcError:
        error = RpcError(f"{self.method.path}: {message}", code, reason, executed)
        error.request_id = self.request_id
        return error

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

        error = kind(
            f"{self.method.path}: {fields.get('message', f'unexpected response with status {status}')}",
            str(fields.get("code", "unknown")),
            str(fields.get("reason", "Unspecified")),
            _EXECUTED.get(executed, "unknown"),
            status,
        )
        error.request_id = self.request_id
        if isinstance(error, MethodError):
            error.error = value
        return error

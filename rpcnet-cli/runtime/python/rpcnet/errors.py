"""The errors of calls."""

from typing import Any, Literal

Executed = Literal["no", "unknown", "yes"]


class RpcError(Exception):
    """A failed call."""

    # The defaults let `pickle` create an error from its message alone.
    def __init__(
        self,
        message: str,
        code: str = "unknown",
        reason: str = "Unspecified",
        executed: Executed = "unknown",
        status: int | None = None,
    ) -> None:
        super().__init__(message)
        self.code = code
        """The kind of failure, such as `unavailable`."""
        self.reason = reason
        """The cause, such as `NoWorkers`. Newer servers can add reasons."""
        self.executed = executed
        """Whether the method ran. After `no`, it is safe to repeat the call."""
        self.status = status
        """The HTTP status, if the failure has one."""
        self.trace_id: str | None = None
        """Finds the error in the log of the server, if the server has withheld its text."""
        self.request_id: str | None = None
        """The request id of a keyed call."""
        self.first_sent_at: float | None = None
        """If a keyed call may have run: the `time.time()` of the first such attempt."""


class OutcomeUnknown(RpcError):
    """The method may have run. The other attributes describe the last failure."""


class MethodError(RpcError):
    """The method returned an error. Each error type of a service has a subclass."""

    error: Any = None
    """The value of a typed error."""

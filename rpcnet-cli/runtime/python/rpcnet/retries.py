"""Decides when a call makes an attempt, on which node, and how it ends. Contains no I/O."""

import math
from collections.abc import Callable
from dataclasses import dataclass

from .errors import MethodError, OutcomeUnknown, RpcError
from .history import History

_TRANSIENT_STATUSES = {None, 408, 429, 502, 503, 504}
_PAUSE_MIN = 0.05
_PAUSE_MAX = 1.0


def is_transient(error: RpcError) -> bool:
    has_run = isinstance(error, MethodError) and error.executed == "yes"
    return error.status in _TRANSIENT_STATUSES and not has_run and error.reason != "QuotaExceeded"


@dataclass
class _Node:
    ready_at: float = -math.inf
    pause: float = _PAUSE_MIN
    sent_at: float | None = None
    """The start of the running attempt."""
    is_stuck: bool = False
    """Whether the node has ignored a probe during the running attempt."""
    has_failed_backup: bool = False


class Retries:
    """The attempts of one call. Times are in seconds."""

    def __init__(
        self,
        urls: list[str],
        history: History,
        *,
        now: float,
        timeout: float,
        is_read: bool,
        random: Callable[[], float],
    ) -> None:
        self.deadline = now + timeout
        self._nodes = {url: _Node() for url in urls}
        self._history = history
        self._is_read = is_read
        self._random = random

        # A later attempt would be cut off, and turn a call that did not run into an unknown one.
        self._last_start = self.deadline - min(timeout / 4, 1)
        self._result: RpcError | None = None
        self._error: RpcError | None = None
        self._refusal: RpcError | None = None
        self._is_final = False

    def next_attempt(self, now: float) -> tuple[float, str] | None:
        """Returns the time and the node of the next attempt."""
        busy = [node for node in self._nodes.values() if node.sent_at is not None]
        # A client cannot confirm a cancellation, so the backup of a write could overwrite a later write.
        if busy and not (self._is_read and all(node.is_stuck for node in busy)):
            return None

        idle = [
            url for url, node in self._nodes.items() if node.sent_at is None and not (busy and node.has_failed_backup)
        ]
        if not idle or self._is_final:
            return None

        url = min(idle, key=lambda url: self._nodes[url].ready_at)
        start = max(now, self._nodes[url].ready_at)
        is_first = self._error is None and not self._running()
        return (start, url) if is_first or start < self._last_start else None

    def handle_start(self, url: str, now: float) -> float | None:
        """Returns the age of the first attempt that may have run."""
        since = self._history.first_sent_at()

        self._nodes[url].sent_at = now
        self._history.running.append(now)
        return None if since == math.inf else now - since

    def handle_stuck(self, url: str) -> None:
        self._nodes[url].is_stuck = True

    def handle_failure(self, url: str, error: RpcError, retry_after: float, is_repeatable: bool, now: float) -> None:
        """Records a failed attempt. `is_repeatable` permits a retry even if the attempt may have run."""
        node = self._nodes[url]
        is_backup = node.sent_at != min(self._running())
        self._end_attempt(node, may_have_run=error.executed != "no")

        node.ready_at = now + max(retry_after, node.pause * (1 + self._random()) / 2)
        node.pause = min(node.pause * 2, _PAUSE_MAX)

        # If all attempts fail, the call ends as it would have without its backups.
        if is_backup or self._is_final:
            node.has_failed_backup = not is_transient(error)
            return

        is_outcome = error.executed == "yes" or (isinstance(error, MethodError) and error.executed != "no")
        if is_outcome and not is_transient(error):
            self._result = error
        self._error = error

        # During a rolling upgrade, another node may know the method or the argument.
        may_retry = error.executed == "no" or is_repeatable
        is_refusal = may_retry and error.reason in ("UnknownMethod", "UndecodableArguments", "IncompatibleMethod")
        if is_refusal and not is_transient(error):
            self._refusal = error
            node.ready_at = math.inf
        elif not is_transient(error) or not may_retry:
            self._refusal = None
            self._is_final = True
        elif self._refusal and self._history.doubt_since == math.inf:
            node.ready_at = math.inf

    def handle_end(self) -> None:
        """Records that the attempts without a failure may have run: they have an outcome, or are cancelled."""
        for node in self._nodes.values():
            self._end_attempt(node, may_have_run=True)

    def outcome(self, timed_out: RpcError, first_sent_at: float | None) -> RpcError:
        """Returns the error of a call that makes no further attempt."""
        if self._result:
            return self._result

        error = timed_out if self._running() or self._error is None else self._error
        if self._history.first_sent_at() == math.inf:
            return self._refusal or error

        unknown = OutcomeUnknown(f"{error} (the call may have run)", error.code, error.reason)
        unknown.status = error.status
        unknown.trace_id = error.trace_id
        unknown.request_id = error.request_id
        unknown.first_sent_at = first_sent_at
        unknown.__cause__ = error
        return unknown

    def _end_attempt(self, node: _Node, *, may_have_run: bool) -> None:
        if node.sent_at is None:
            return

        if may_have_run:
            self._history.add_doubt(node.sent_at)
        self._history.running.remove(node.sent_at)
        node.sent_at = None
        node.is_stuck = False

    def _running(self) -> list[float]:
        return [node.sent_at for node in self._nodes.values() if node.sent_at is not None]

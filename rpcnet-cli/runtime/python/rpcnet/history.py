"""Remembers the request ids with which an attempt may have run. Times are monotonic, and infinite for "never"."""

import math
import re
from collections import OrderedDict, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

IDS_MAX = 65_536

_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


@dataclass
class History:
    """The attempts of all calls with one request id, or of one call without an id."""

    doubt_since: float = math.inf
    """The start of the first attempt that has ended, and may have run."""
    running: list[float] = field(default_factory=list)
    """The starts of the running attempts."""
    calls: int = 0

    def add_doubt(self, sent_at: float) -> None:
        self.doubt_since = min(self.doubt_since, sent_at)

    def first_sent_at(self) -> float:
        """Returns the start of the first attempt that may have run, or still can."""
        return min([self.doubt_since, *self.running])


class Histories:
    """The histories of the running calls, and of the last `IDS_MAX` ids per method that may have run."""

    def __init__(self) -> None:
        self._open: dict[str, History] = {}
        self._closed: defaultdict[str, OrderedDict[str, float]] = defaultdict(OrderedDict)

    @contextmanager
    def open(self, path: str, request_id: str | None) -> Iterator[History]:
        if request_id is None:
            yield History()
            return

        # Servers ignore the case of a UUID.
        key = f"{path} {request_id.lower() if _UUID.fullmatch(request_id) else request_id}"
        history = self._open.setdefault(key, History(self._closed[path].pop(key, math.inf)))
        history.calls += 1
        try:
            yield history
        finally:
            history.calls -= 1
            if history.calls == 0:
                self._close(key, self._closed[path])

    def _close(self, key: str, closed: OrderedDict[str, float]) -> None:
        history = self._open.pop(key)
        if history.doubt_since < math.inf:
            closed[key] = history.doubt_since
        if len(closed) > IDS_MAX:
            closed.popitem(last=False)

"""The states of a durable request."""

from dataclasses import dataclass
from typing import Generic, TypeAlias, TypeVar

from .errors import MethodError

T = TypeVar("T")


@dataclass(frozen=True)
class Unknown:
    """The caller has no stored request with this id. This does not prove that nothing ran."""


@dataclass(frozen=True)
class Open:
    """The request is stored, and the workers continue it."""

    step: str | None
    """The step that runs, or at which the last run has stopped."""


@dataclass(frozen=True)
class Cancelled:
    """An operator has cancelled the request."""


@dataclass(frozen=True)
class Succeeded(Generic[T]):
    """The method has returned a result."""

    result: T


@dataclass(frozen=True)
class Failed:
    """The method has returned an error."""

    error: MethodError
    """The exception that a call would raise."""


RequestStatus: TypeAlias = Unknown | Open | Cancelled | Succeeded[T] | Failed

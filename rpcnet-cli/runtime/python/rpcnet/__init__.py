"""The runtime of the clients: their base classes, options and errors."""

from .blocking import Client
from .call import KeyedOptions, Method, Options, StatusOptions
from .channel import AsyncClient
from .errors import MethodError, OutcomeUnknown, RpcError
from .resume import Resume
from .status import Cancelled, Failed, Open, RequestStatus, Succeeded, Unknown

__all__ = [
    "AsyncClient",
    "Cancelled",
    "Client",
    "Failed",
    "KeyedOptions",
    "Method",
    "MethodError",
    "Open",
    "Options",
    "OutcomeUnknown",
    "RequestStatus",
    "Resume",
    "RpcError",
    "StatusOptions",
    "Succeeded",
    "Unknown",
]

"""The runtime of the clients: their base classes, options and errors."""

from .blocking import Client
from .call import KeyedOptions, Method, Options
from .channel import AsyncClient
from .errors import MethodError, OutcomeUnknown, RpcError
from .resume import Resume

__all__ = [
    "AsyncClient",
    "Client",
    "KeyedOptions",
    "Method",
    "MethodError",
    "Options",
    "OutcomeUnknown",
    "Resume",
    "RpcError",
]

"""Clients for both APIs of vard_http and etcd: this package exports those of v2, and `v3` its own.

`Client` blocks and `AsyncClient` is for asyncio. They import no library but h11.
docs/guides/python-client.md is the user guide.

Start with operations.py, which assembles the clients from the calls in keys.py, cluster.py and
accounts.py. transport/ sends them.

The names of this package are imported on first use, because the server needs only a few modules,
and starts a tenth faster without the rest.
"""

from importlib import import_module, util
from typing import TYPE_CHECKING

__all__ = [
    "ApiError",
    "AsyncClient",
    "AsyncElection",
    "AsyncLock",
    "AsyncWatch",
    "Client",
    "ClientError",
    "ClusterUnavailable",
    "CompareFailed",
    "DirectoryNotEmpty",
    "Election",
    "EtcdError",
    "EventIndexCleared",
    "Health",
    "InvalidAnswer",
    "InvalidRequest",
    "Item",
    "KeyNotFound",
    "Leader",
    "Lock",
    "Member",
    "Node",
    "NodeExists",
    "NotDirectory",
    "NotFile",
    "NotHeld",
    "OutcomeUnknown",
    "RaftInternal",
    "Response",
    "Result",
    "Resync",
    "Role",
    "RootReadOnly",
    "Tls",
    "Unauthorized",
    "User",
    "Version",
    "Watch",
]

if TYPE_CHECKING:
    from vard_http._dial.tls import Tls
    from vard_http.client.errors import (
        ApiError,
        ClientError,
        ClusterUnavailable,
        CompareFailed,
        DirectoryNotEmpty,
        EtcdError,
        EventIndexCleared,
        InvalidAnswer,
        InvalidRequest,
        KeyNotFound,
        NodeExists,
        NotDirectory,
        NotFile,
        NotHeld,
        OutcomeUnknown,
        RaftInternal,
        RootReadOnly,
        Unauthorized,
    )
    from vard_http.client.model import Health, Member, Node, Response, Result, Role, User, Version
    from vard_http.client.operations import AsyncClient, Client
    from vard_http.client.recipes.locks import AsyncElection, AsyncLock, Election, Lock
    from vard_http.client.recipes.queueing import Leader
    from vard_http.client.runtime.streams import AsyncWatch, Watch
    from vard_http.client.watching import Item, Resync
else:
    _MODULES = (
        ".errors",
        ".model",
        ".watching",
        ".runtime.streams",
        ".recipes.queueing",
        ".recipes.locks",
        ".operations",
        ".._dial.tls",
    )
    """Each name in `__all__` is taken from the first of these that has it."""

    def __getattr__(name: str) -> object:
        """Returns a submodule or an exported name, and imports it if necessary."""
        if name.isidentifier() and util.find_spec(f"{__name__}.{name}"):
            return import_module(f"{__name__}.{name}")
        if name in __all__:
            for module in (import_module(each, __name__) for each in _MODULES):
                if hasattr(module, name):
                    globals()[name] = getattr(module, name)
                    return globals()[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})

"""Clients for both APIs of vard_http and etcd: this package exports those of v2, and `v3` its own.

`Client` blocks and `AsyncClient` is for asyncio. They need only the standard library.
docs/guides/python-client.md is the user guide.

Start with operations.py, which assembles the clients from the calls in keys.py, cluster.py and
accounts.py. transport/ sends them.

exports.py lists the names of this package. They are imported on first use, because the server needs
only a few modules, and starts a tenth faster without the rest.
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
    from vard_http.client.exports import (
        ApiError,
        AsyncClient,
        AsyncElection,
        AsyncLock,
        AsyncWatch,
        Client,
        ClientError,
        ClusterUnavailable,
        CompareFailed,
        DirectoryNotEmpty,
        Election,
        EtcdError,
        EventIndexCleared,
        Health,
        InvalidAnswer,
        InvalidRequest,
        Item,
        KeyNotFound,
        Leader,
        Lock,
        Member,
        Node,
        NodeExists,
        NotDirectory,
        NotFile,
        NotHeld,
        OutcomeUnknown,
        RaftInternal,
        Response,
        Result,
        Resync,
        Role,
        RootReadOnly,
        Tls,
        Unauthorized,
        User,
        Version,
        Watch,
    )
else:

    def __getattr__(name: str) -> object:
        """Returns a submodule or an exported name, and imports it if necessary."""
        if name.isidentifier() and util.find_spec(f"{__name__}.{name}"):
            return import_module(f"{__name__}.{name}")
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        globals()[name] = getattr(import_module(f"{__name__}.exports"), name)
        return globals()[name]

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})

"""A client for etcd's v2 API, as served by vard_http and by etcd.

`Client` blocks and `AsyncClient` is for asyncio. Both need only the standard library.
docs/python-client.md is the user guide, and the subpackage `v3` has the clients for the v3 API.

operations.py assembles the clients from the calls in keys.py, cluster.py and accounts.py, and
transport/ sends them.

exports.py lists the names of this package. They are imported on first use, because the server needs
only a few modules, and starts a tenth faster without the rest.
"""

from importlib import import_module, util
from typing import TYPE_CHECKING

_ALWAYS_IMPORTED = (
    "asking",
    "authorization",
    "connections",
    "dialing",
    "endpoints",
    "exchange",
    "faces",
    "hostnames",
    "keepalive",
    "living",
    "locks",
    "methods",
    "mirror",
    "pem",
    "queueing",
    "sockets",
    "space",
    "streams",
    "sync",
    "tls",
    "tls_context",
)
"""The old paths of the modules that `import *` provided in earlier releases."""

if TYPE_CHECKING:
    from vard_http.client.exports import *  # noqa: F403
else:

    def __getattr__(name: str) -> object:
        """Returns a submodule or an exported name, and imports it if necessary."""
        if name.isidentifier() and util.find_spec(f"{__name__}.{name}"):
            return import_module(f"{__name__}.{name}")
        _import_exports()
        if name not in globals():
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return globals()[name]

    def __dir__() -> list[str]:
        _import_exports()
        return list(globals())


def _import_exports() -> None:
    """Adds the exported names to this package. `import *` also gets the imported submodules."""
    exports = vars(import_module(f"{__name__}.exports"))
    names = globals()
    for name in _ALWAYS_IMPORTED:
        import_module(f"{__name__}.{name}")
    names.update({name: value for name, value in exports.items() if not name.startswith("_")})
    internal = {"TYPE_CHECKING", "exports", "import_module", "util"}
    names["__all__"] = [name for name in list(names) if name[0] != "_" and name not in internal]

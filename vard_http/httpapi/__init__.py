"""Serves the HTTP API, with aiohttp (app.py) or the built-in listener (handler.py).

server/routes.py lists the routes of both. Here are also the handlers that belong to neither
v2 nor v3, such as those of /health, /metrics and /vard/.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from vard_http.httpapi.app import create_app as create_app


def __getattr__(name: str) -> object:
    """Provides `create_app` on first use, because the default server does not import aiohttp."""
    if name != "create_app":
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from vard_http.httpapi.app import create_app

    return create_app

"""Provides a member's HTTP API as an aiohttp application, which another program can mount.

docs/reference/http-servers.md is the guide. The code is in `_api/aiohttp_app/app.py`, which is the
file to read first, and this package imports nothing else.
"""

from vard_http._api.aiohttp_app.app import create_app

__all__ = ["create_app"]

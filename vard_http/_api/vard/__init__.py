"""Serves the wire protocol of vard, Verdi's key-value store, on the v2 keys.

It lets vard's own clients and benchmark use this server (docs/internals/vard-protocol.md).

Start with session.py.
"""

from vard_http._api.vard.session import VardServer as VardServer

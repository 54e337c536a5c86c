"""Serves the wire protocol of vard, Verdi's key-value store, on the v2 keys.

It lets vard's own clients and benchmark use this server (docs/internals/vard-protocol.md).
"""

from vard_http._apis.vard.session import VardServer as VardServer

"""vard's own wire protocol, for its clients and its benchmark (docs/vard-protocol.md)."""

from vard_http.vard.session import VardServer as VardServer

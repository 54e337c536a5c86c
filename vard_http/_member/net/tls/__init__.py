"""Implements TLS: loading certificates, verifying peers and accepting TLS connections.

A member has two `TlsContexts`, one for clients and one for peers, each built from `TlsSettings`.

The package may import the rest of `net`, and what that may import. Start with security.py.
"""

from vard_http._base.config.model import TlsSettings as TlsSettings
from vard_http._base.dial.reloading_context import ReloadingContext as ReloadingContext
from vard_http._member.net.tls.contexts import TlsError as TlsError
from vard_http._member.net.tls.names import peer_common_names as peer_common_names
from vard_http._member.net.tls.security import TlsContexts as TlsContexts
from vard_http._member.net.tls.server import TlsServer as TlsServer
from vard_http._member.net.tls.settings import client_settings as client_settings
from vard_http._member.net.tls.settings import peer_settings as peer_settings

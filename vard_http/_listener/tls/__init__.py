"""Implements TLS: loading certificates, verifying peers and accepting TLS connections.

A member has two `TlsContexts`, one for clients and one for peers, each built from `TlsSettings`.

Start with security.py.
"""

from vard_http._config.model import TlsSettings as TlsSettings
from vard_http._dial.reloading_context import ReloadingContext as ReloadingContext
from vard_http._listener.tls.contexts import TlsError as TlsError
from vard_http._listener.tls.names import peer_common_names as peer_common_names
from vard_http._listener.tls.security import TlsContexts as TlsContexts
from vard_http._listener.tls.server import TlsServer as TlsServer
from vard_http._listener.tls.settings import client_settings as client_settings
from vard_http._listener.tls.settings import peer_settings as peer_settings

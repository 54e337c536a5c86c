"""TLS: certificates, who may connect, and servers that begin with a handshake.

A `Security` is made of the `TlsSettings` of one side, the clients' or the peers'.
"""

from vard_http.config.model import TlsSettings as TlsSettings
from vard_http.net.tls.contexts import TlsError as TlsError
from vard_http.net.tls.security import Security as Security
from vard_http.net.tls.security import caller_names as caller_names
from vard_http.net.tls.security import client_settings as client_settings
from vard_http.net.tls.security import peer_settings as peer_settings
from vard_http.net.tls.server import TlsServer as TlsServer

"""Decides which web origins may use /ui, to prevent CSRF and DNS rebinding.

If its member fails, the UI turns to the others, which are different origins to the browser. Only
those origins are allowed. etcd's own API follows --cors instead, which allows all by default.
"""

import re
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from vard_http._api.common.request import Headers
from vard_http._config.urls import is_ip
from vard_http._gocompat.urls import without_port
from vard_http._statemachine import MemberRecord

CSRF_HEADER: Final = b"x-vard-ui"
"""A form cannot send this header, and a script from another origin needs a preflight for it."""

_URL = re.compile(r"(https?)://([A-Za-z0-9._-]+|\[[0-9A-Fa-f:]+\]):([0-9]+)")
_DEFAULT_PORTS: Final = {"http": "80", "https": "443"}
_LOOPBACK: Final = ("localhost", "127.0.0.1", "[::1]")

_ALLOWED_HEADERS: Final = (b"authorization", b"content-type", b"grpc-metadata-token", CSRF_HEADER)
_PREFLIGHT: Final[Headers] = (
    (b"Access-Control-Allow-Headers", b", ".join(_ALLOWED_HEADERS)),
    (b"Access-Control-Allow-Methods", b"GET, PUT, POST, DELETE"),
    (b"Access-Control-Max-Age", b"600"),
)


class OriginPolicy:
    """Allows the origins of `members` and the host names of this member.

    A name is accepted if it is an IP address, belongs to a member or is in `hosts`. Any other name
    may belong to an attacker who has pointed it at this member (DNS rebinding).
    """

    def __init__(self, members: Iterable[MemberRecord], hosts: Collection[bytes]) -> None:
        matches = [_URL.fullmatch(url) for member in members for url in member.client_urls]
        urls = [match.group(1, 2, 3) for match in matches if match is not None]
        self.connectable = tuple(sorted({match[0] for match in matches if match is not None}))
        """Lists the client URLs that a browser can use."""
        self._origins = {
            _origin(scheme, alias, port)
            for scheme, host, port in urls
            for alias in (_LOOPBACK if host in _LOOPBACK else (host,))
        }
        self._hosts = {host.lower().encode() for _, host, _ in urls} | set(hosts)

    def accepts_host(self, headers: Mapping[bytes, bytes]) -> bool:
        """Returns whether the Host header, which browsers always send, is absent or trusted.

        After DNS rebinding a page is same-origin with this member. Its GET requests carry no Origin
        and, without TLS, no Sec-Fetch-Site, so only the Host header reveals it.
        """
        host = headers.get(b"host")
        return host is None or self._is_trusted_host(without_port(host.lower()))

    def may_read(self, headers: Mapping[bytes, bytes]) -> bool:
        """Returns whether a GET comes from the web UI, or from a client that is not a browser."""
        if b"origin" in headers:
            return self._is_trusted_origin(headers)
        return headers.get(b"sec-fetch-site", b"none") in (b"none", b"same-origin")

    def may_write(self, headers: Mapping[bytes, bytes]) -> bool:
        """Returns whether a write comes from the web UI, or from a client that is not a browser."""
        if b"origin" in headers:
            return self._is_trusted_origin(headers)
        return b"sec-fetch-site" not in headers

    def cors(self, headers: Mapping[bytes, bytes]) -> Headers:
        """Returns the CORS headers of a response. Only a trusted origin is allowed to read it."""
        vary = (b"Vary", b"Origin")
        if b"origin" not in headers or not self._is_trusted_origin(headers):
            return (vary,)
        return (
            # A browser sends its client certificate to another origin only with credentials.
            (b"Access-Control-Allow-Credentials", b"true"),
            (b"Access-Control-Allow-Origin", headers[b"origin"]),
            (b"Access-Control-Expose-Headers", b"X-Etcd-Index"),
            vary,
        )

    def preflight(self, headers: Mapping[bytes, bytes]) -> Headers:
        """Returns the headers of the response to a CORS preflight request."""
        allowed = self.cors(headers)
        # An untrusted origin gets only the Vary header.
        return (*_PREFLIGHT, *allowed) if len(allowed) > 1 else allowed

    def _is_trusted_origin(self, headers: Mapping[bytes, bytes]) -> bool:
        origin = headers[b"origin"]
        if origin in self._origins:
            return True
        # Host has no scheme, and anyone on the network can forge http://HOST, the page without TLS.
        if headers.get(b"sec-fetch-site") in (b"same-site", b"cross-site"):
            return False
        host = headers.get(b"host", b"").lower()
        return origin.partition(b"://")[2] == host and self._is_trusted_host(without_port(host))

    def _is_trusted_host(self, host: bytes) -> bool:
        is_known = host in self._hosts or b"[%b]" % host in self._hosts
        return is_known or host == b"localhost" or is_ip(host.decode("latin-1"))


def _origin(scheme: str, host: str, port: str) -> bytes:
    """Formats an origin as a browser does: in lower case and without the scheme's default port."""
    suffix = "" if port == _DEFAULT_PORTS[scheme] else f":{port}"
    return f"{scheme}://{host.lower()}{suffix}".encode()

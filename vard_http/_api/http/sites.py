"""Decides which web pages and host names a port serves. Every HTTP port asks `SitePolicy.refusal`.

A page of any site can make its visitor's browser send requests, and forms and WebSockets need no
preflight. So the server has to refuse them; withholding CORS headers is not enough. A page can also
point its own name at this machine (DNS rebinding). It is then of the same origin to the browser,
and only the Host header reveals it.
"""

import ipaddress
import re
import socket
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from enum import Enum, auto
from functools import lru_cache
from typing import Final

from vard_http._api.common.request import Response, message_response, plain_error, without_cors
from vard_http._config import Config
from vard_http._config.urls import address_of, is_ip, parse_origin
from vard_http._gocompat.govalues import quote
from vard_http._gocompat.urls import without_port
from vard_http._listener import Cors
from vard_http._listener.addresses import ip_and_port

Headers = Mapping[bytes, bytes]

_LOOPBACK_NAMES: Final = ("localhost", "127.0.0.1", "[::1]")

_LOCAL_ALIASES: Final = (
    *("localhost", "localhost.localdomain", "ip6-localhost", "ip6-loopback"),
    *("localhost4", "localhost4.localdomain4", "localhost6", "localhost6.localdomain6"),
    *("host.docker.internal", "host.containers.internal"),
)
"""Nobody can register these names, which hosts files and container runtimes give to a machine."""

CSRF_HEADER: Final = b"x-vard-ui"
"""A form cannot send this header, and a script from another origin needs a preflight for it."""

_UI_SCRIPT: Final = re.compile(rb"/ui/[\w-]+\.js")

_MISDIRECTED: Final = b"""\
vard-http does not know the name %b in the Host header.

To be served, use https or an IP address, or add the name to the server's --host-whitelist.
With such a list, all ports without TLS serve only addresses, localhost, the members' own names and
the listed ones, so list every further name that your clients use.

This prevents DNS rebinding attacks (CVE-2018-5702)."""

_FOREIGN_PAGE: Final = "Another site's page may not use this API, unless --cors lists that site"
_FOREIGN_TO_UI: Final = (
    "Origin not allowed: another site's page may not use the web UI. A proxy in front of the web UI"
    " has to pass on the browser's Host header, in nginx with `proxy_set_header Host $http_host`"
)
_UNKNOWN_TO_UI: Final = (
    "Host not allowed: open the page at a client URL of the cluster, or add its host to"
    " --host-whitelist"
)


class Reach(Enum):
    """Says how a request has arrived."""

    TLS = auto()
    """The client has checked the host name against the certificate."""
    LOOPBACK = auto()
    """Without TLS, at a socket that is bound to a loopback address."""
    NETWORK = auto()
    """Without TLS, at any other socket. Clients may know it under any name."""


def plain_reach(socket_address: object) -> Reach:
    """Returns the reach of the requests without TLS at a socket with this local address."""
    address = ip_and_port(socket_address)
    is_loopback = address is not None and ipaddress.ip_address(address[0]).is_loopback
    return Reach.LOOPBACK if is_loopback else Reach.NETWORK


class SitePolicy:
    """Applies --cors and --host-whitelist."""

    def __init__(
        self,
        cors: Iterable[str] = (),
        host_whitelist: Iterable[str] = (),
        own_urls: Iterable[str] = (),
        *,
        get_member_urls: Callable[[], Iterable[str]] = tuple,
        requires_client_cert: bool = False,
        is_for_clients: bool = True,
    ) -> None:
        """Takes the two settings, and the URLs under which this server is known.

        `get_member_urls` returns those of all members. As in etcd, a whitelist binds the listeners
        on the network only if they are `is_for_clients`.
        """
        self.cors = Cors(cors)
        self._listed = frozenset(host.encode() for host in host_whitelist)
        self._own = {_name_in(url) for url in own_urls} | {socket.gethostname().lower().encode()}
        self._get_member_urls = get_member_urls
        self._requires_client_cert = requires_client_cert
        self._binds_network = is_for_clients and bool(self._listed)

    def refusal(
        self, method: bytes, path: bytes, headers: Headers, reach: Reach
    ) -> Response | None:
        """Returns the response that refuses a request, or None. `path` must be decoded."""
        host = headers.get(b"host", b"")
        if not self._serves_host(host, reach):
            name = quote(without_port(host).decode("utf-8", "replace")).encode()
            return without_cors(plain_error(421, _MISDIRECTED % name))
        origin = headers.get(b"origin")
        is_from_browser = origin is not None or b"sec-fetch-site" in headers
        is_foreign = is_from_browser and not _is_users_own(method, path, headers, reach)
        if path.startswith(b"/ui") and path[3:4] in (b"", b"/"):
            # If its member fails, the page turns to the others. --cors does not apply.
            if not self._knows(host):
                return without_cors(message_response(403, _UNKNOWN_TO_UI))
            if is_foreign and not self._is_members(origin):
                return without_cors(message_response(403, _FOREIGN_TO_UI))
        elif is_foreign and not self._lists(origin, reach):
            return without_cors(message_response(403, _FOREIGN_PAGE))
        return None

    def _serves_host(self, host: bytes, reach: Reach) -> bool:
        if reach is Reach.LOOPBACK or (reach is Reach.NETWORK and self._binds_network):
            return _cannot_be_rebound(host) or b"*" in self._listed or self._knows(host)
        return True

    def _knows(self, host: bytes) -> bool:
        """Returns whether a Host header has an address, or a name that the operator has given."""
        name = without_port(host.lower())
        if _cannot_be_rebound(host) or name in self._listed or name in self._own:
            return True
        return name in map(_name_in, self._get_member_urls())

    def _lists(self, origin: bytes | None, reach: Reach) -> bool:
        """Returns whether --cors allows a site. `*` does not let it use a client certificate.

        A browser presents that whichever page causes the request.
        """
        has_certificate = reach is Reach.TLS and self._requires_client_cert
        return (self.cors.allows_all and not has_certificate) or self.cors.names(origin or b"")

    def _is_members(self, origin: bytes | None) -> bool:
        return any(origin in _origins_of(url) for url in self._get_member_urls())


def client_policy(
    config: Config, requires_client_cert: bool, get_member_urls: Callable[[], Iterable[str]] = tuple
) -> SitePolicy:
    return SitePolicy(
        config.cors,
        config.host_whitelist,
        _own_urls(config),
        get_member_urls=get_member_urls,
        requires_client_cert=requires_client_cert,
    )


def auxiliary_policy(
    config: Config, get_member_urls: Callable[[], Iterable[str]] = tuple
) -> SitePolicy:
    """Returns the policy of a port for peers or metrics, which no other site may use."""
    return SitePolicy(
        (),
        config.host_whitelist,
        _own_urls(config),
        get_member_urls=get_member_urls,
        is_for_clients=False,
    )


def _own_urls(config: Config) -> list[str]:
    return [*config.advertise_client_urls, *config.initial_advertise_peer_urls]


def _is_users_own(method: bytes, path: bytes, headers: Headers, reach: Reach) -> bool:
    """Returns whether a browser's request comes from a page of this server, or follows a link."""
    origin = headers.get(b"origin")
    if site := headers.get(b"sec-fetch-site"):
        is_link = (method, origin, headers.get(b"sec-fetch-dest")) == (b"GET", None, b"document")
        return is_link or site in (b"none", b"same-origin")
    # Browsers omit that header for WebSockets and for most URLs without TLS. Behind a proxy that
    # ends TLS the page has https, but anybody on the network can forge the http page of a TLS port.
    schemes = (b"https://",) if reach is Reach.TLS else (b"http://", b"https://")
    own_origins = [scheme + headers.get(b"host", b"").lower() for scheme in schemes]
    if origin in own_origins:
        return True
    # A proxy may remove the port from Host. A page on another port of that host gains nothing by
    # this: it fails the preflight for the header, and the scripts are public.
    is_harmless = CSRF_HEADER in headers or _UI_SCRIPT.fullmatch(path) is not None
    return is_harmless and (origin or b"").rpartition(b":")[0] in own_origins


@lru_cache(maxsize=8)
def _cannot_be_rebound(host: bytes) -> bool:
    """Returns whether a Host header is a local name, an address, or empty as in no browser."""
    name = without_port(host).decode("latin-1").lower().removesuffix(".")
    is_local = name in _LOCAL_ALIASES or name.endswith(".localhost")
    return not name or is_local or is_ip(name.strip("[]").partition("%")[0])


def _name_in(url: str) -> bytes:
    return without_port(address_of(url).lower().encode())


def _origins_of(url: str) -> list[bytes]:
    """Returns the origins of a member's page. On loopback, it has several names."""
    with suppress(ValueError):  # A browser cannot use a Unix socket.
        origin = parse_origin(url)
        name = next((each for each in _LOOPBACK_NAMES if f"//{each}:" in f"{origin}:"), None)
        aliases = [origin.replace(name, each) for each in _LOOPBACK_NAMES] if name else [origin]
        return [alias.encode() for alias in aliases]
    return []

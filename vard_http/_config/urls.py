"""Parses URL lists, such as `http://a:2380,http://b:2380`, as etcd does.

The error messages are those of Go's net/url and etcd's pkg/types (v2 contract 13.2, 16.2).
"""

import ipaddress
import re
from collections.abc import Callable, Iterable, Sequence
from urllib.parse import quote as percent_encode
from urllib.parse import unquote_to_bytes

from vard_http._gocompat.govalues import quote
from vard_http._gocompat.host_port import split_host_port
from vard_http._util.sizes import MAX_PEER_URLS_BYTES

MAX_PORT = 65535
DEFAULT_PORTS = {"http": "80", "https": "443"}

_DEFAULT_SCHEMES = ("http", "https", "unix", "unixs")
UNIX_SCHEMES = ("unix", "unixs")
_SCHEME = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_SOCKET_PATH_URL = re.compile(r"(unixs?):(?://|(?!//))([^\x00-\x1f\x7f?#]+)", re.IGNORECASE)
_ORIGIN = re.compile(r"([a-z][a-z-]*)://([a-z0-9._-]+|\[[0-9a-f:.]+\])(?::([0-9]+))?/?")
_PORT = re.compile(r"(:[0-9]*)?")
# Go leaves these characters unescaped when it prints a host.
_UNESCAPED_IN_HOST = "!$&'()*+,;=:[]<>\"~"
_HOST_CHARACTER = re.compile(r"[A-Za-z0-9\-_.~!$&'()*+,;=:\[\]<>\"]|[^\x00-\x7f]")
_ESCAPE_OR_CHARACTER = re.compile(r"%.{0,2}|.")
_ESCAPE = re.compile(r"%[0-9A-Fa-f]{2}")
_ZONE_START = "%25"
"""An escaped percent sign separates an IPv6 address from its zone (RFC 6874)."""


def parse_urls(texts: Iterable[str], schemes: Sequence[str] = _DEFAULT_SCHEMES) -> tuple[str, ...]:
    """Returns the URLs trimmed, with lower-case schemes, and sorted. Duplicates are preserved.

    Raises ValueError with etcd's message for the first one that is not `scheme://host:port`.
    """
    urls = tuple(sorted(_parse_url(text.strip(" \t\r\n"), schemes) for text in texts))
    if not urls:
        raise ValueError("no valid URLs given")
    return urls


def parse_peer_urls(texts: Sequence[str]) -> tuple[str, ...]:
    """Works like `parse_urls` for URLs that enter the member list and the peers' handshake."""
    try:
        size = len(",".join(texts).encode())
    except UnicodeEncodeError:
        raise ValueError("peer URLs must be UTF-8") from None
    if size <= MAX_PEER_URLS_BYTES:
        urls = parse_urls(texts)
        for url in urls:
            _check_dialable(url)
        # Escaping can make a host longer.
        if len(",".join(urls).encode()) <= MAX_PEER_URLS_BYTES:
            return urls
    raise ValueError(f"the peer URLs of a member may have {MAX_PEER_URLS_BYTES} bytes together")


def parse_client_urls(texts: Iterable[str]) -> tuple[str, ...]:
    """Parses URLs like `parse_urls`, and also accepts a socket's path, as in `unix:///run/a`."""
    urls: list[str] = []
    for text in texts:
        if match := _SOCKET_PATH_URL.fullmatch(text.strip(" \t\r\n")):
            urls.append(f"{match[1].lower()}://{match[2]}")
        else:
            urls += parse_urls([text])
    return tuple(sorted(urls))


def split_endpoint(endpoint: str) -> tuple[str, str]:
    """Returns the scheme, which may be empty, and the address of an endpoint as etcdctl takes it.

    Raises ValueError unless it is `host:port`, a URL with a port, or the URL of a unix socket.
    """
    has_scheme = "://" in endpoint
    (url,) = parse_client_urls([endpoint.rstrip("/") if has_scheme else f"http://{endpoint}"])
    if scheme_of(url) not in UNIX_SCHEMES:
        host, port = split_host_port(address_of(url))
        if not host or not port or int(port) > MAX_PORT:
            raise ValueError(f'URL address does not have the form "host:port": {endpoint}')
    return scheme_of(url) if has_scheme else "", address_of(url)


def scheme_of(url: str) -> str:
    """Returns the scheme of a URL from `parse_urls`."""
    return url.partition("://")[0]


def address_of(url: str) -> str:
    """Returns `host:port` of a parsed URL, or the path of a unix socket.

    An IPv6 host keeps its brackets.
    """
    if scheme_of(url) in UNIX_SCHEMES:
        return url.partition("://")[2]
    return _split_authority(url.partition("://")[2])[0].rpartition("@")[2]


def resolve_urls(urls: Iterable[str], resolve: Callable[[str], str]) -> list[str]:
    """Returns the URLs sorted, with each `host:port` replaced by the result of `resolve`."""
    return sorted(url.replace(address_of(url), resolve(address_of(url))) for url in urls)


def parse_origin(text: str) -> str:
    """Returns a site as a browser names it: in lower case, and without the scheme's default port.

    Raises ValueError.
    """
    match = _ORIGIN.fullmatch(text.strip().lower())
    if match is None:
        raise ValueError(f"{text} is not the origin of a site, such as https://app.example")
    scheme, host, port = match.groups()
    is_default = port in (None, DEFAULT_PORTS.get(scheme))
    return f"{scheme}://{host}" if is_default else f"{scheme}://{host}:{port}"


def is_ip(host: str) -> bool:
    """Returns whether `host` is an IPv4 or IPv6 address without a zone."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return "%" not in host


def is_local(url: str) -> bool:
    """Returns whether only this machine can reach a listener on `url`."""
    if scheme_of(url) in UNIX_SCHEMES:
        return True
    host, _ = split_host_port(address_of(url))
    return host == "localhost" or (is_ip(host) and ipaddress.ip_address(host).is_loopback)


def bind_error(url: str) -> str:
    """Returns why a server cannot listen on `url`, or "" if it can.

    The host must be an IP address or localhost, and the port must be in range.
    """
    if scheme_of(url) in UNIX_SCHEMES:
        return ""
    host, port = split_host_port(address_of(url))
    if host != "localhost" and not is_ip(host):
        return f"expected IP in URL for binding ({url})"
    if not port or int(port) > MAX_PORT:
        return f"expected a port between 0 and {MAX_PORT} in URL for binding ({url})"
    return ""


def _check_dialable(url: str) -> None:
    """Raises ValueError for a port that etcd accepts although no peer could connect to it."""
    if scheme_of(url) not in UNIX_SCHEMES:
        _, port = split_host_port(address_of(url))
        if not 0 < int(port or 0) <= MAX_PORT:
            raise ValueError(f"URL must have a port between 1 and {MAX_PORT}: {url}")


def _parse_url(text: str, schemes: Sequence[str]) -> str:
    """Validates and normalizes one URL. The checks run in Go's order, so the errors match."""
    if _CONTROL.search(text):
        raise _parse_error(text, "net/url: invalid control character in URL")
    if text.startswith(":"):
        raise _parse_error(text, "missing protocol scheme")
    scheme, _, rest = text.partition(":") if _SCHEME.match(text) else ("", "", text)
    scheme = scheme.lower()
    if not scheme and ":" in _split_authority(rest)[0]:
        raise _parse_error(text, "first path segment in URL cannot contain colon")
    authority, tail = _split_authority(rest[2:]) if rest.startswith("//") else ("", "")
    credentials, at, address = authority.rpartition("@")
    _check_host(text, address)
    if scheme not in schemes:
        others = ", ".join(schemes[:-1])
        if len(schemes) > 2:
            others += ","  # etcd's message has a serial comma
        raise ValueError(f"URL scheme must be {others} or {schemes[-1]}: {text}")
    try:
        split_host_port(address)
    except ValueError:
        raise ValueError(f'URL address does not have the form "host:port": {text}') from None
    if tail.startswith("/"):
        raise ValueError(f"URL must not contain a path: {text}")
    address = percent_encode(unquote_to_bytes(address), safe=_UNESCAPED_IN_HOST)
    return f"{scheme}://{credentials}{at}{address}{tail}"


def _split_authority(rest: str) -> tuple[str, str]:
    """Splits what follows `//` into the authority and the path, query and fragment."""
    end = re.search(r"[/?#]", rest)
    return (rest[: end.start()], rest[end.start() :]) if end else (rest, "")


def _check_host(text: str, address: str) -> None:
    if address.startswith("["):
        _, bracket, port = address.rpartition("]")
        if not bracket:
            raise _parse_error(text, "missing ']' in host")
    else:
        port = address[address.rindex(":") :] if ":" in address else ""
    if not _PORT.fullmatch(port):
        raise _parse_error(text, f"invalid port {quote(port)} after host")
    is_in_zone = False
    for piece in _ESCAPE_OR_CHARACTER.findall(address):
        if piece == _ZONE_START:
            is_in_zone = address.startswith("[")
        elif piece.startswith("%"):
            if not _may_escape(piece, is_in_zone):
                raise _parse_error(text, f"invalid URL escape {quote(piece)}")
        elif not _HOST_CHARACTER.fullmatch(piece):
            raise _parse_error(text, f"invalid character {quote(piece)} in host name")
    if address.startswith("[") and address.rpartition("]")[0].endswith(_ZONE_START):
        raise _parse_error(text, "invalid host: zone must be a non-empty string")


def _may_escape(escape: str, is_in_zone: bool) -> bool:
    """Applies Go's rule: a host escapes only bytes beyond ASCII, and a zone only those within."""
    if not _ESCAPE.fullmatch(escape):
        return False
    character = chr(int(escape[1:], 16))
    if not character.isascii():
        return not is_in_zone
    return is_in_zone and (character == " " or bool(_HOST_CHARACTER.fullmatch(character)))


def _parse_error(text: str, reason: str) -> ValueError:
    return ValueError(f"parse {quote(text)}: {reason}")

"""URL lists as etcd reads them: `http://10.0.0.1:2380,http://10.0.0.2:2380` (contract 13.2, 16.2).

The texts of the errors are those of Go's net/url and of etcd's pkg/types.
"""

import ipaddress
import re
from collections.abc import Callable, Iterable, Sequence
from urllib.parse import quote as percent_encode

from vard_http.gocompat.govalues import quote

_SCHEMES = ("http", "https", "unix", "unixs")
_SCHEME = re.compile(r"[A-Za-z][A-Za-z0-9+.-]*:")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_PORT = re.compile(r"(:[0-9]*)?")
_KEPT = "!$&'()*+,;=:[]<>\"~"
_HOST_CHARACTER = re.compile(r"[A-Za-z0-9\-_.~!$&'()*+,;=:\[\]<>\"]|[^\x00-\x7f]")


def parse_urls(texts: Iterable[str], schemes: Sequence[str] = _SCHEMES) -> tuple[str, ...]:
    """The URLs, trimmed, scheme in lower case, sorted as text; duplicates stay.

    Raises ValueError with etcd's reason for the first text that is not `scheme://host:port`.
    """
    urls = tuple(sorted(_parse_url(text.strip(" \t\r\n"), schemes) for text in texts))
    if not urls:
        raise ValueError("no valid URLs given")
    return urls


def scheme_of(url: str) -> str:
    """The scheme of a URL from `parse_urls`."""
    return url.partition("://")[0]


def address_of(url: str) -> str:
    """`host:port` of a URL from `parse_urls`, brackets of IPv6 kept."""
    return _authority(url.partition("://")[2])[0].rpartition("@")[2]


def resolve_urls(urls: Iterable[str], resolve: Callable[[str], str]) -> list[str]:
    """`urls` with what `resolve` makes of their `host:port`, sorted."""
    return sorted(url.replace(address_of(url), resolve(address_of(url))) for url in urls)


def split_host_port(address: str) -> tuple[str, str]:
    """Host without brackets and port of `host:port`; ValueError if it has another form."""
    host, colon, port = address.rpartition(":")
    if host.startswith("["):
        well_formed = host.endswith("]") and not set("[]") & set(host[1:-1] + port)
        host = host[1:-1]
    else:
        well_formed = not set("[]:") & set(host + port)
    if not colon or not well_formed:
        raise ValueError("not host:port")
    return host, port


def is_ip(host: str) -> bool:
    """Whether `host` is an IPv4 or IPv6 address without a zone."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return "%" not in host


def bind_error(url: str) -> str:
    """Why no server may listen on `url`; empty for an IP or localhost with a possible port."""
    host, port = split_host_port(address_of(url))
    if scheme_of(url) in ("unix", "unixs"):
        return ""
    if host != "localhost" and not is_ip(host):
        return f"expected IP in URL for binding ({url})"
    if not port or int(port) > 65535:
        return f"expected a port between 0 and 65535 in URL for binding ({url})"
    return ""


def _parse_url(text: str, schemes: Sequence[str]) -> str:
    if _CONTROL.search(text):
        raise _unparsable(text, "net/url: invalid control character in URL")
    if text.startswith(":"):
        raise _unparsable(text, "missing protocol scheme")
    scheme, _, rest = text.partition(":") if _SCHEME.match(text) else ("", "", text)
    scheme = scheme.lower()
    if not scheme and ":" in _authority(rest)[0]:
        raise _unparsable(text, "first path segment in URL cannot contain colon")
    host, tail = _authority(rest[2:]) if rest.startswith("//") else ("", "")
    credentials, at, address = host.rpartition("@")
    _check_host(text, address)
    if scheme not in schemes:
        shown = ", ".join(schemes[:-1]) + "," * (len(schemes) > 2)
        raise ValueError(f"URL scheme must be {shown} or {schemes[-1]}: {text}")
    try:
        split_host_port(address)
    except ValueError:
        raise ValueError(f'URL address does not have the form "host:port": {text}') from None
    if tail.startswith("/"):
        raise ValueError(f"URL must not contain a path: {text}")
    return f"{scheme}://{credentials}{at}{percent_encode(address, safe=_KEPT)}{tail}"


def _authority(rest: str) -> tuple[str, str]:
    """Splits what follows `//` into the authority and the path, query and fragment."""
    end = re.search(r"[/?#]", rest)
    return (rest[: end.start()], rest[end.start() :]) if end else (rest, "")


def _check_host(text: str, address: str) -> None:
    if address.startswith("["):
        _, bracket, port = address.rpartition("]")
        if not bracket:
            raise _unparsable(text, "missing ']' in host")
    else:
        port = address[address.rindex(":") :] if ":" in address else ""
    if not _PORT.fullmatch(port):
        raise _unparsable(text, f"invalid port {quote(port)} after host")
    for character in address:
        if not _HOST_CHARACTER.fullmatch(character):
            raise _unparsable(text, f"invalid character {quote(character)} in host name")


def _unparsable(text: str, reason: str) -> ValueError:
    return ValueError(f"parse {quote(text)}: {reason}")

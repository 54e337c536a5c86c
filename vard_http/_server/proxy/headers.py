"""Rewrites the headers of the requests and responses that the proxy forwards."""

from collections.abc import Iterable
from typing import Final

from vard_http._listener.responses import header_block

type Pairs = Iterable[tuple[bytes, bytes]]

HOP_BY_HOP_HEADERS: Final = frozenset(
    b"connection keep-alive proxy-authenticate proxy-authorization te trailers transfer-encoding"
    b" upgrade".split()
)
"""These headers apply to a single connection and are never forwarded."""

_SITE_HEADERS: Final = frozenset((b"host", b"origin", b"sec-fetch-site"))
"""The proxy has judged these by its own settings. A member would take them for foreign."""

_FORWARDED_FOR: Final = b"x-forwarded-for"


def request_headers(received: Pairs, client: str) -> list[tuple[str, str]]:
    """Returns the headers to forward, without Content-Length.

    All X-Forwarded-For headers are merged into one, and the address `client` is appended. That
    address is empty for a client on a Unix socket.
    """
    pairs = [(name, value.decode("latin-1")) for name, value in received]
    dropped = HOP_BY_HOP_HEADERS | _SITE_HEADERS | {_FORWARDED_FOR, b"content-length", b"expect"}
    headers = [(name.decode(), value) for name, value in pairs if name.lower() not in dropped]
    addresses = [value for name, value in pairs if name.lower() == _FORWARDED_FOR]
    addresses += [client] if client else []
    return [*headers, ("X-Forwarded-For", ", ".join(addresses))] if addresses else headers


def response_block(received: Pairs, ours: Pairs) -> bytes:
    """Returns the sorted header lines for the client. For equal names, `ours` come first."""
    theirs = [
        (b"-".join(part.capitalize() for part in name.split(b"-")), value)
        for name, value in received
        if name.lower() not in HOP_BY_HOP_HEADERS
    ]
    return header_block(tuple(sorted([*ours, *theirs], key=lambda pair: pair[0])))

"""Decides which HTTP/1 requests another parser may be given, and serializes them for it.

Go accepts more than most parsers do (http1.py). An *ordinary* request is one that all of them read
alike, once it is written in the standard form.
"""

import re
from typing import Final

from vard_http._listener.http1 import MAX_CACHED_FIELDS_BYTES, Fields, Head
from vard_http._listener.responses import header_block
from vard_http._listener.websocket import wants_websocket

METHODS: Final = frozenset((b"GET", b"HEAD", b"PUT", b"POST", b"DELETE", b"OPTIONS", b"PATCH"))

MAX_HEADERS: Final = 100

MAX_HEAD_MEMORY_BYTES: Final = 32 << 10
"""Limits `Head.memory_bytes`, because a server may keep a head until the next request."""

_TARGET: Final = re.compile(rb'/[!"$&-~]*(?:%(?!2[Ff])[!"$&-~]*)*')
"""Matches a path of printable ASCII without `#` and `%2F`. To other servers the first begins a
fragment, and the second is no slash."""

_CONSUMED: Final = frozenset(
    (
        b"connection",
        b"content-length",
        b"expect",
        b"proxy-connection",
        b"sec-websocket-key1",
        b"transfer-encoding",
        b"upgrade",
    )
)
"""These concern the framing or the connection, and the listener has already acted on them."""

_VERSIONS: Final = (b"HTTP/1.0", b"HTTP/1.1")

_PERSISTENCE: Final = (
    (b"", b"connection: keep-alive\r\n"),
    (b"connection: close\r\n", b""),
)
"""Has the header line for each minor version, without and with keep-alive."""

_MAX_CACHED_BLOCKS: Final = 1024

_cached_lines: Final[dict[bytes, bytes]] = {}
"""Maps header blocks to their standard form, because clients repeat the same headers."""


def standard_form(head: Head, *, keep_alive: bool) -> bytes | None:
    """Returns the head of a request with CRLF and each header once, if it is ordinary.

    It announces no body, so two parsers cannot disagree about where the request ends.
    """
    if (
        head.method not in METHODS
        or head.minor >= len(_VERSIONS)
        or head.memory_bytes > MAX_HEAD_MEMORY_BYTES
        or not _TARGET.fullmatch(head.target)
    ):
        return None
    lines = _cached_lines.get(head.fields.block) or _header_lines(head.fields)
    if lines is None:
        return None
    version = _VERSIONS[head.minor]
    persistence = _PERSISTENCE[head.minor][keep_alive]
    return b"%b %b %b\r\n%b%b\r\n" % (head.method, head.target, version, lines, persistence)


def _header_lines(fields: Fields) -> bytes | None:
    """Returns and caches the lines of the headers that are passed on, if all are ordinary."""
    headers = fields.headers
    if (
        len(headers) > MAX_HEADERS
        or fields.expectation not in (b"", b"100-continue")
        or wants_websocket(b"GET", headers)
    ):
        return None
    lines = header_block(tuple(item for item in headers.items() if item[0] not in _CONSUMED))
    if len(fields.block) <= MAX_CACHED_FIELDS_BYTES:
        if len(_cached_lines) >= _MAX_CACHED_BLOCKS:
            _cached_lines.clear()
        _cached_lines[fields.block] = lines
    return lines

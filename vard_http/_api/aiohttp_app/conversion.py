"""Converts between the API's requests and responses, which are bytes, and aiohttp's."""

from collections.abc import Iterable
from functools import lru_cache
from typing import Any

from aiohttp import web
from multidict import CIMultiDict, CIMultiDictProxy

from vard_http._listener.http1 import MAX_CACHED_FIELDS_BYTES, Fields, Head, all_fields
from vard_http._listener.responses import REASON_PHRASES, Response, header_pairs


def encode(text: str) -> bytes:
    """Returns the bytes that aiohttp has decoded to `text`."""
    return text.encode("utf-8", "surrogateescape")


def decode(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")


def head_of(request: web.Request) -> Head:
    """Returns what the rules and the handlers read of a request's head, which omits its framing."""
    # As in Go, the first value of a repeated header counts.
    headers = {name.lower(): value for name, value in reversed(request.raw_headers)}
    fields = Fields(
        headers,
        length=None if b"transfer-encoding" in headers else 0,
        keep_alive=request.keep_alive,
        expectation=b"",
        content_type=headers.get(b"content-type", b""),
        authorization=headers.get(b"authorization", b""),
        origin=headers.get(b"origin", b""),
        agent=headers.get(b"user-agent", b""),
    )
    return Head(encode(request.method), encode(request.raw_path), request.version.minor, fields)


def request_headers_of(block: bytes) -> CIMultiDictProxy[str]:
    """Returns the header lines of a request as aiohttp's."""
    return (_cached_headers if len(block) <= MAX_CACHED_FIELDS_BYTES else _parse_headers)(block)


def _parse_headers(block: bytes) -> CIMultiDictProxy[str]:
    return CIMultiDictProxy(_multidict(all_fields(block)))


_cached_headers = lru_cache(maxsize=1024)(_parse_headers)
"""Clients repeat their headers, and the result cannot be changed."""


def _multidict(pairs: Iterable[tuple[bytes, bytes]]) -> CIMultiDict[str]:
    return CIMultiDict([(decode(name), decode(value)) for name, value in pairs])


def response_arguments(source: Response, cors: bytes) -> dict[str, Any]:
    """Returns the status line and the headers of a response for aiohttp's constructors."""
    lines = cors + source.block if source.cors else source.block
    if source.sniffed_type:
        lines += b"Content-Type: %b\r\n" % source.sniffed_type
    reason = REASON_PHRASES[source.status].decode()
    return {"status": source.status, "reason": reason, "headers": _response_headers(lines)}


@lru_cache(maxsize=8)
def _response_headers(lines: bytes) -> CIMultiDictProxy[str]:
    """Returns a shared object, because all reads between two writes have the same headers."""
    return CIMultiDictProxy(_multidict(header_pairs(lines)))


def stream_response_of(source: Response, cors: bytes) -> web.StreamResponse:
    """Returns the head of a response. It announces the length of a body that `source` has."""
    response = web.StreamResponse(**response_arguments(source, cors))
    if source.body:
        response.content_length = len(source.body)
    return response

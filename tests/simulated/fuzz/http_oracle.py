"""Parses a request stream with aiohttp, and lists where our parser may differ."""

import asyncio
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from aiohttp import HttpVersion10
from aiohttp.base_protocol import BaseProtocol
from aiohttp.http_exceptions import HttpProcessingError
from aiohttp.http_parser import HttpRequestParser, RawRequestMessage
from aiohttp.streams import StreamReader

ANOTHER_PROTOCOL: Final = "another protocol follows"
"""aiohttp stops parsing after an upgrade request, even though we would not upgrade."""


class ParsedRequest(NamedTuple):
    """Holds a request, with the first value of each header. `body` is None if we do not read it.

    `end` is the offset at which it ends in the stream, or 0 if that is unknown.
    """

    method: bytes
    target: bytes
    minor: int
    headers: Mapping[bytes, bytes]
    body: bytes | None
    end: int


class Parsed(NamedTuple):
    """Holds aiohttp's result. `error` is its message, or empty if it is waiting for more data."""

    seen: list[ParsedRequest]
    error: str


async def parse(data: bytes) -> Parsed:
    """Returns the complete requests in `data`, up to the first one that aiohttp rejects."""
    requests, error = _feed(data, max(1, len(data)))
    if error:
        # An error discards the earlier requests of the same call, so feed single bytes.
        requests, error = _feed(data, 1)
    seen = []
    for message, payload in requests:
        if payload.exception() is not None or not payload.is_eof():
            break
        if message.version < HttpVersion10 or message.method == "CONNECT":
            error = "a request without a version, or for a tunnel"
            break
        headers = {name.lower(): value for name, value in reversed(message.raw_headers)}
        target = message.path.encode("utf-8", "surrogateescape")
        body = payload.read_nowait() if isinstance(payload, StreamReader) else b""
        minor = message.version.minor
        seen.append(ParsedRequest(message.method.encode(), target, minor, headers, body, 0))
    return Parsed(seen, error)


def _feed(data: bytes, step: int) -> tuple[list[tuple[RawRequestMessage, StreamReader]], str]:
    """Feeds `data` in pieces of `step` bytes. Returns the requests and any error message."""
    loop = asyncio.get_running_loop()
    parser = HttpRequestParser(
        BaseProtocol(loop), loop, 1 << 16, max_line_size=1 << 20, max_field_size=1 << 20
    )
    requests: list[tuple[RawRequestMessage, StreamReader]] = []
    try:
        for offset in range(0, len(data), step):
            messages, upgraded, _ = parser.feed_data(data[offset : offset + step])
            requests.extend(messages)
            if upgraded:
                return requests, ANOTHER_PROTOCOL
    except HttpProcessingError as error:
        return requests, " ".join(error.message.split()) or "rejected"
    return requests, ""


class Difference(NamedTuple):
    """Describes an allowed difference between the parsers, for requests that `applies` matches."""

    what: str
    why: str
    applies: Callable[[bytes], object]


def _matcher(pattern: bytes) -> Callable[[bytes], object]:
    return re.compile(pattern, re.DOTALL | re.IGNORECASE).search


def _in_head(pattern: bytes) -> Callable[[bytes], object]:
    search = _matcher(pattern)

    def applies(request: bytes) -> object:
        end = re.search(rb"\n\r?\n", request)
        return search(request[: end.end()] if end else request)

    return applies


ACCEPTED_ONLY_BY_US: Final[Sequence[Difference]] = (
    Difference("lines end with a line feed alone", "as in Go", _in_head(rb"(^|[^\r])\n")),
    Difference("folded fields", "as in Go: joined with a space", _in_head(rb"\n[ \t]")),
    Difference("a nameless field", "as in Go: skipped", _in_head(rb"\n:")),
    Difference(
        "methods that aiohttp does not know, and CONNECT, after which it reads no more",
        "as in Go: any token is a method, and gets 404 or 405",
        lambda request: (
            not re.match(rb"(?!CONNECT)(GET|HEAD|PUT|POST|DELETE|OPTIONS|PATCH) ", request)
        ),
    ),
    Difference(
        "bytes from 0x80 on in the target",
        "as in Go; they are escaped before aiohttp sees them",
        _matcher(rb"^[^\n]*[\x80-\xff]"),
    ),
    Difference(
        "targets that are not a path, and escapes that yarl rejects",
        "as in Go: * and scheme:rest get 400 or 404, whatever the method",
        _matcher(rb"^\S+ ([^/ ]|[^ ]*[%#\"<>\\^`{|}])"),
    ),
    Difference("versions 1.2 to 1.9", "as in Go", _matcher(rb"^[^\n]* HTTP/1\.[2-9]\r?\n")),
    Difference(
        "both Content-Length and Transfer-Encoding",
        "as in Go and RFC 9112 6.3: chunked wins, and the connection closes after the response",
        _in_head(rb"\ntransfer-encoding:(?=.*\ncontent-length:)|\ncontent-length:.*\ntransfer-enc"),
    ),
    Difference(
        "an empty Content-Length",
        "as in etcd: there is no body",
        _in_head(rb"\ncontent-length:[ \t]*\r?\n"),
    ),
    Difference(
        "the same Content-Length twice",
        "as in Go, and allowed by RFC 9110 8.6",
        _in_head(rb"\ncontent-length:.*\ncontent-length:"),
    ),
    Difference(
        "a repeated field that aiohttp allows only once",
        "as in Go: the first wins; none of them affects framing",
        _in_head(rb"\n(content-type|expect|authorization|origin|upgrade):.*\n\1:"),
    ),
    Difference(
        "unusual bytes, other than CR and LF, in a chunk's extension",
        "as in Go: it is discarded",
        _matcher(rb"\n[0-9a-f]+;(?!\w+(=\w+)?\r\n)[^\r\n]*\r\n"),
    ),
    Difference(
        "unusual bytes, other than CR and LF, in a trailer field",
        "it is discarded, and every parser sees it end at the same place",
        _matcher(rb"\n0+\r\n(?!(\w+: \w+\r\n)*\r\n)([^:\s]+:[^\r\n]*\r\n)+\r\n"),
    ),
    Difference(
        "space between a chunk's size and its extension or the line's end",
        "as in Go at the end of the line",
        _matcher(rb"\r\n[0-9a-f]+[ \t]+(;|\r)"),
    ),
)
"""Our parser accepts these. aiohttp rejects them and closes the connection."""

ACCEPTED_ONLY_BY_AIOHTTP: Final[Sequence[Difference]] = (
    Difference(
        "a version other than 1.x, or none",
        "as in etcd",
        _matcher(rb"^(?!\S+ \S+ HTTP/1\.[0-9]\r?\n)"),
    ),
    Difference(
        "an invalid Host",
        "as in Go: 400",
        _in_head(rb"\nhost:[^\r\n]*[^\r\na-z0-9!$%&'()*+,.:;=\[\]_~\t -]|\nhost:[ \t]*\S+[ \t]+\S"),
    ),
    Difference(
        "invalid percent escapes", "as in Go: 400", _matcher(rb"^\S+ [^ ]*%(?![0-9a-f]{2})")
    ),
    Difference(
        "codings other than chunked, or chunked twice",
        "as in Go: 501",
        _in_head(
            rb"\ntransfer-encoding[ \t]*:(?![ \t]*chunked[ \t]*\r?\n)|"
            rb"\ntransfer-encoding:.*\ntransfer-encoding:"
        ),
    ),
    Difference(
        "line ends before the first request",
        "as in etcd, whose port serves several protocols",
        _matcher(rb"^[\r\n]"),
    ),
)
"""aiohttp accepts these. Our parser rejects them or closes the connection without a response."""


def compare(data: bytes, ours: Sequence[ParsedRequest], ended: str, theirs: Parsed) -> None:
    """Raises AssertionError if the parsers differ in a way that is not listed above."""
    start = 0
    after_trailer = False
    for request_of_ours, request_of_theirs in zip(ours, theirs.seen, strict=False):
        headers = request_of_ours.headers if after_trailer else request_of_theirs.headers
        same = request_of_ours._replace(body=None, end=0) == request_of_theirs._replace(
            headers=headers, body=None, end=0
        )
        if not _has_ignored_coding(request_of_ours):
            same = same and request_of_ours.body in (None, request_of_theirs.body)
        assert same, f"{request_of_ours} is not {request_of_theirs}"
        # aiohttp mistakes the trailer of a chunked body for fields of the next request.
        after_trailer = b"transfer-encoding" in request_of_ours.headers
        start = request_of_ours.end
    if any(map(_has_ignored_coding, ours[: len(theirs.seen) + 1])):
        # The parsers disagree about where that request ends, so it must be our last.
        assert ended != "open"
        assert not any(map(_has_ignored_coding, ours[:-1]))
        return
    if len(ours) > len(theirs.seen) and theirs.error != ANOTHER_PROTOCOL:
        request = data[start : ours[len(theirs.seen)].end]
        # Nothing more is read after a watch has started streaming.
        last = ended in ("closed", "watching")
        if last and len(ours) == len(theirs.seen) + 1 and ours[-1].body is None:
            return  # we responded without reading the unneeded body, and read nothing after it
        assert theirs.error, f"aiohttp does not see {request!r}"
        reasons = [
            difference.what for difference in ACCEPTED_ONLY_BY_US if difference.applies(request)
        ]
        assert reasons, f"ours accepts {request!r}, aiohttp says {theirs.error}"
    if len(theirs.seen) > len(ours) and ended != "watching":
        request = data[start:]
        assert ended != "open", f"ours does not see {request!r}"
        if ours and _closes_connection(ours[-1]):
            return
        reasons = [
            difference.what
            for difference in ACCEPTED_ONLY_BY_AIOHTTP
            if difference.applies(request)
        ]
        assert reasons, f"aiohttp accepts {request!r}, ours does not"


def _has_ignored_coding(request: ParsedRequest) -> bool:
    """Like etcd, and unlike aiohttp, we ignore Transfer-Encoding in HTTP/1.0."""
    return request.minor == 0 and b"transfer-encoding" in request.headers


def _closes_connection(request: ParsedRequest) -> bool:
    if request.body is None and b"expect" in request.headers:
        return True  # As in Go, a body that is not needed is neither requested nor read.
    connection = request.headers.get(b"connection", b"").lower()
    return b"close" in connection or (request.minor == 0 and b"keep-alive" not in connection)

"""HTTP/1 requests by the rules of Go's server, so that what etcd accepts is accepted here.

Sans-I/O: bytes in, heads and bodies out. The checks are those of net/http (request line, header
tokens, Host, Content-Length and chunks), but for an empty line in place of a chunk's size, which is
refused: a proxy in front might take it otherwise.
"""

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

import msgspec

MAX_FIRST_LINE_BYTES: Final = 4096
"""Bytes: etcd's port multiplexer must see the first line of a connection in one read."""

MAX_HEAD_BYTES: Final = (1 << 20) + 4096
MAX_HEADER_LINES: Final = 30_000
"""Of a head: what they cost is more than their bytes. etcd reads any number of them."""

MAX_DISCARDED_BYTES: Final = 256 << 10
"""Bytes of an unwanted body that are read for the sake of the next request, as in Go."""

MAX_CACHED_FIELDS_BYTES: Final = 1024
"""Bytes: so that the cache of parsed header fields stays below some megabytes."""

_HEAD_END = re.compile(rb"\n\r?\n")
_TOKEN = re.compile(rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_VERSION = re.compile(rb"HTTP/([0-9])\.([0-9])")
_BAD_VALUE = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_HOST = re.compile(rb"[A-Za-z0-9!$%&'()*+,.:;=\[\]_~-]{0,4096}")


class BadRequest(Exception):
    """Answer with the parser's own error and close; the body is the status line unless given."""

    def __init__(self, status_line: str, body: str | None = None) -> None:
        super().__init__(status_line)
        self._body = status_line if body is None else body

    def to_bytes(self) -> bytes:
        """The whole answer, as Go writes it: without Date, length and CORS headers."""
        return (
            f"HTTP/1.1 {self}\r\nContent-Type: text/plain; charset=utf-8\r\n"
            f"Connection: close\r\n\r\n{self._body}"
        ).encode()


class Hangup(BadRequest):
    """Close the connection without a word."""

    def __init__(self) -> None:
        super().__init__("")

    def to_bytes(self) -> bytes:
        """Nothing."""
        return b""


class Fields(msgspec.Struct, frozen=True):
    """The header fields of a request.

    `headers` has the first value of each name, in lower case, and is not to be changed. `length`
    is that of the body, None if it is chunked. `keep_alive` is what the client wants. Then come
    those that every request is asked for; `block` is all as it was sent. Values may hold passwords,
    and are not shown.
    """

    headers: Mapping[bytes, bytes]
    length: int | None
    keep_alive: bool
    expectation: bytes
    content_type: bytes
    authorization: bytes
    origin: bytes
    block: bytes = b""

    def __repr__(self) -> str:
        return f"Fields({sorted(self.headers)!r})"

    def __rich_repr__(self) -> list[tuple[str, object]]:
        return [("headers", sorted(self.headers))]

    def get(self, name: bytes) -> bytes:
        """The field's value, empty if there is none."""
        return self.headers.get(name, b"")


class Head(msgspec.Struct):
    """A request without its body; `minor` is 0 for HTTP/1.0.

    It is `usual` if it is of HTTP/1.1, keeps its connection, is no HEAD and expects nothing.
    """

    method: bytes
    target: bytes
    minor: int
    fields: Fields
    is_simple: bool = False

    @property
    def expects_continue(self) -> bool:
        """Whether the client waits for a 100 before it sends the body."""
        fields = self.fields
        return self.minor > 0 and fields.length != 0 and fields.expectation == b"100-continue"


def find_head_end(buffer: bytearray, start: int, *, first: bool) -> int:
    """Where the head in `buffer` ends, 0 if it is not all there. Raises BadRequest, Hangup.

    Up to `start` it has been looked at before. The `first` head of a connection has to have a short
    and sound first line.
    """
    if first:
        _check_first_line(buffer)
    match = _HEAD_END.search(buffer, max(0, start - 2))
    end = match.end() if match else 0
    if (end or len(buffer)) > MAX_HEAD_BYTES:
        raise BadRequest("431 Request Header Fields Too Large")
    return end


def _check_first_line(buffer: bytearray) -> None:
    end = buffer.find(b"\n", 0, MAX_FIRST_LINE_BYTES)
    if end < 0:
        if len(buffer) >= MAX_FIRST_LINE_BYTES:
            raise Hangup
        return
    parts = bytes(buffer[:end]).rstrip(b"\r").split(b" ", 2)
    version = _VERSION.fullmatch(parts[2]) if len(parts) == 3 else None
    if version is None or version.group(1) != b"1":
        raise Hangup


def parse_head(text: bytes) -> Head:
    """The head whose bytes, the blank line included, are `text`. Raises BadRequest."""
    line, _, block = text.partition(b"\n")
    if line == b"PRI * HTTP/2.0\r" and block == b"\r\n":
        # Go leaves it to its handlers to go over to HTTP/2, and etcd's do not.
        return Head(b"PRI", b"*", 1, Fields({}, 0, False, b"", b"", b"", b""))
    method, target, minor = _request_line(line)
    # A client sends the same fields again and again, so that most have been parsed before.
    parse = _parse_fields_cached if len(block) <= MAX_CACHED_FIELDS_BYTES else _parse_fields
    fields = parse(block, minor)
    usual = minor == 1 and fields.keep_alive and method != b"HEAD" and not fields.expectation
    return Head(method, target, minor, fields, usual)


def all_fields(fields: Fields) -> Iterable[tuple[bytes, bytes]]:
    """Names and values as they were sent, repeated ones too."""
    for line in _lines(fields.block):
        name, _, value = line.partition(b":")
        if name:
            yield name, value.strip(b" \t")


def _parse_fields(block: bytes, minor: int) -> Fields:
    if block.count(b"\n") > MAX_HEADER_LINES:
        raise BadRequest("431 Request Header Fields Too Large")
    headers: dict[bytes, bytes] = {}
    for line in _lines(block):
        name, colon, value = line.partition(b":")
        if not colon:
            raise BadRequest("400 Bad Request")
        if not name:
            continue
        if not _TOKEN.fullmatch(name):
            raise BadRequest("400 Bad Request: invalid header name")
        value = value.strip(b" \t")
        name = name.lower()
        if _BAD_VALUE.search(value):
            what = "malformed Host header" if name == b"host" else "invalid header value"
            raise BadRequest(f"400 Bad Request: {what}")
        if name in headers:
            _check_repeated(name, value, headers[name])
        else:
            headers[name] = value
    _check_host(headers, minor)
    return Fields(
        headers,
        _body_length(headers, minor),
        _keep_alive(headers, minor),
        headers.get(b"expect", b"").lower(),
        headers.get(b"content-type", b""),
        headers.get(b"authorization", b""),
        headers.get(b"origin", b""),
        block,
    )


_parse_fields_cached = lru_cache(maxsize=1024)(_parse_fields)


def _keep_alive(headers: dict[bytes, bytes], minor: int) -> bool:
    """Whether further requests are read: not where others may see another end of this one.

    RFC 9112 6.1 has the connection end after both Transfer-Encoding and a length, and after
    Transfer-Encoding in HTTP/1.0; Go reads on.
    """
    if b"transfer-encoding" in headers and (minor == 0 or b"content-length" in headers):
        return False
    tokens = headers.get(b"connection", b"").lower()
    return b"close" not in tokens if minor > 0 else b"keep-alive" in tokens


def _request_line(line: bytes) -> tuple[bytes, bytes, int]:
    parts = line.rstrip(b"\r").split(b" ", 2)
    if len(parts) != 3 or not _TOKEN.fullmatch(parts[0]):
        raise BadRequest("400 Bad Request")
    if parts[2] == b"HTTP/1.1":
        return parts[0], parts[1], 1
    version = _VERSION.fullmatch(parts[2])
    if version is None:
        raise BadRequest("400 Bad Request")
    if version.group(1) != b"1":
        raise BadRequest("505 HTTP Version Not Supported: unsupported protocol version")
    return parts[0], parts[1], int(version.group(2))


def _lines(block: bytes) -> list[bytes]:
    """Header lines with their continuation lines joined to them."""
    lines = block.replace(b"\r\n", b"\n").split(b"\n")[:-2]
    if not any(line[:1] in (b" ", b"\t") for line in lines):
        return lines
    fields: list[list[bytes]] = []
    for line in lines:
        if line[:1] not in (b" ", b"\t"):
            fields.append([line])
        elif fields:
            fields[-1].append(line)
        else:
            raise BadRequest("400 Bad Request")
    return [b" ".join([part.strip(b" \t") for part in parts]) for parts in fields]


def _check_repeated(name: bytes, value: bytes, first: bytes) -> None:
    """Headers that decide about the request's borders or its host must not contradict."""
    if name == b"host" or (name == b"content-length" and value != first):
        raise BadRequest("400 Bad Request")
    if name == b"transfer-encoding":
        raise _unsupported_coding()


def _check_host(headers: dict[bytes, bytes], minor: int) -> None:
    host = headers.get(b"host")
    if host is None:
        if minor > 0:
            raise BadRequest("400 Bad Request: missing required Host header")
    elif not _HOST.fullmatch(host):
        raise BadRequest("400 Bad Request: malformed Host header")


def _unsupported_coding() -> BadRequest:
    return BadRequest("501 Not Implemented", "Unsupported transfer encoding")


def _body_length(headers: dict[bytes, bytes], minor: int) -> int | None:
    coding = headers.get(b"transfer-encoding")
    if coding is not None and minor > 0:
        if coding.lower() != b"chunked":
            raise _unsupported_coding()
        return None
    length = headers.get(b"content-length")
    if not length:
        return 0
    if not length.isdigit() or len(length) > 18:
        raise BadRequest("400 Bad Request")
    return int(length)

"""Parses HTTP/1 request heads as Go's net/http does, to accept what etcd accepts.

The parser does no I/O. It checks the request line, header names, Host, Content-Length and
Transfer-Encoding as Go does. body.py is stricter than Go about the lines of a chunked body,
because a proxy in front of the server might interpret them differently.
"""

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

import msgspec

MAX_FIRST_LINE_BYTES: Final = 4096
"""Limits a connection's first line, which etcd's port multiplexer must see in one read."""

MAX_HEAD_BYTES: Final = (1 << 20) + 4096
MAX_HEADER_LINES: Final = 30_000
"""Limits the lines of a head, which are costly to parse. etcd has no such limit."""

MAX_DISCARDED_BYTES: Final = 256 << 10
"""As in Go, this much of an unneeded body is discarded to keep the connection usable."""

MAX_CACHED_FIELDS_BYTES: Final = 1024
"""Longer header blocks are not cached, which limits the cache to a few megabytes."""

FIELD_OVERHEAD_BYTES: Final = 110
"""A parsed header takes about this much memory besides its name and value."""

_MAX_LENGTH_DIGITS: Final = 18  # Any such number fits Go's int64.

_HEAD_END = re.compile(rb"\n\r?\n")
_TOKEN = re.compile(rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+")
_VERSION = re.compile(rb"HTTP/([0-9])\.([0-9])")
_BAD_VALUE = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")  # Control characters other than tab.
_HOST = re.compile(rb"[A-Za-z0-9!$%&'()*+,.:;=\[\]_~-]{0,4096}")


class BadRequest(Exception):
    """Makes the connection send an error and close. The body defaults to the status line."""

    def __init__(self, status_line: str, body: str | None = None) -> None:
        super().__init__(status_line)
        self.body = status_line if body is None else body

    @property
    def status(self) -> int:
        """Returns the code in the status line."""
        return int(str(self).partition(" ")[0])

    def to_bytes(self) -> bytes:
        """Returns the response as Go writes it, without Date, Content-Length or CORS headers."""
        return (
            f"HTTP/1.1 {self}\r\nContent-Type: text/plain; charset=utf-8\r\n"
            f"Connection: close\r\n\r\n{self.body}"
        ).encode()


class Hangup(BadRequest):
    """Makes the connection close without sending anything."""

    def __init__(self) -> None:
        super().__init__("")

    def to_bytes(self) -> bytes:
        return b""


class Fields(msgspec.Struct, frozen=True):
    """Holds the header fields of a request. `repr` omits the values, which may hold passwords."""

    headers: Mapping[bytes, bytes]
    """Maps each lower-case name to its first value. It is shared and must not be modified."""
    length: int | None
    """The length of the body, or None if the body is chunked."""
    keep_alive: bool
    """True if further requests may follow on the connection."""
    expectation: bytes
    """This and the next three are copies of headers that every request needs."""
    content_type: bytes
    authorization: bytes
    origin: bytes
    block: bytes = b""
    """Holds the header lines exactly as they were sent."""
    agent: bytes = b""
    """A copy of User-Agent."""

    def __repr__(self) -> str:
        return f"Fields({sorted(self.headers)!r})"

    def __rich_repr__(self) -> list[tuple[str, object]]:
        return [("headers", sorted(self.headers))]

    def get(self, name: bytes) -> bytes:
        """Returns the value of the header `name`, or an empty string if it is absent."""
        return self.headers.get(name, b"")


class Head(msgspec.Struct):
    """Holds the request line and the headers. `minor` is 0 for HTTP/1.0 and 1 for HTTP/1.1."""

    method: bytes
    target: bytes
    minor: int
    fields: Fields
    is_simple: bool = False
    """The fast path applies to HTTP/1.1 with keep-alive, except for HEAD or an Expect header."""
    memory_bytes: int = 0

    def with_target(self, target: bytes) -> Head:
        """Returns the same head for another target of about the same length."""
        return Head(self.method, target, self.minor, self.fields, self.is_simple, self.memory_bytes)

    @property
    def expects_continue(self) -> bool:
        """Returns whether the client waits for "100 Continue" before it sends the body."""
        fields = self.fields
        return self.minor > 0 and fields.length != 0 and fields.expectation == b"100-continue"


def find_head_end(buffer: bytearray, start: int, *, first: bool) -> int:
    """Returns the offset after the head in `buffer`, or 0 if the head is incomplete.

    An earlier call has searched the bytes before `start`. The `first` head of a connection must
    begin with a short, well-formed request line. Raises BadRequest or Hangup.
    """
    if first:
        _check_first_line(buffer)
    # The blank line may have begun in the last two bytes that were searched before.
    match = _HEAD_END.search(buffer, max(0, start - 2))
    end = match.end() if match else 0
    if (end or len(buffer)) > MAX_HEAD_BYTES:
        raise BadRequest("431 Request Header Fields Too Large")
    return end


def _check_first_line(buffer: bytearray) -> None:
    """Raises Hangup unless the line looks like HTTP/1, as etcd's port multiplexer requires."""
    end = buffer.find(b"\n", 0, MAX_FIRST_LINE_BYTES)
    if end < 0:
        if len(buffer) >= MAX_FIRST_LINE_BYTES:
            raise Hangup
        return
    parts = bytes(buffer[:end]).removesuffix(b"\r").split(b" ", 2)
    version = _VERSION.fullmatch(parts[2]) if len(parts) == 3 else None
    if version is None or version.group(1) != b"1":
        raise Hangup


def parse_head(text: bytes) -> Head:
    """Parses a head, which must include the final blank line. Raises BadRequest."""
    line, _, block = text.partition(b"\n")
    if line == b"PRI * HTTP/2.0\r" and block == b"\r\n":
        # Go passes the HTTP/2 preface to the handler as a request, and etcd does not upgrade.
        return Head(b"PRI", b"*", 1, Fields({}, 0, False, b"", b"", b"", b""))
    method, target, minor = _parse_request_line(line)
    # Clients repeat the same headers, so most blocks are found in the cache.
    parse = _parse_fields_cached if len(block) <= MAX_CACHED_FIELDS_BYTES else _parse_fields
    fields = parse(block, minor)
    is_simple = minor == 1 and fields.keep_alive and method != b"HEAD" and not fields.expectation
    # The text is held twice: as it was sent, and split into fields.
    memory_bytes = 2 * len(text) + FIELD_OVERHEAD_BYTES * len(fields.headers)
    return Head(method, target, minor, fields, is_simple, memory_bytes)


def all_fields(block: bytes) -> Iterable[tuple[bytes, bytes]]:
    """Yields every name and value of `Fields.block` as sent, including repeated headers."""
    for line in _unfold_lines(block):
        name, _, value = line.partition(b":")
        if name:
            yield name, value.strip(b" \t")


def _parse_fields(block: bytes, minor: int) -> Fields:
    if block.count(b"\n") > MAX_HEADER_LINES:
        raise BadRequest("431 Request Header Fields Too Large")
    headers: dict[bytes, bytes] = {}
    for line in _unfold_lines(block):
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
            reason = "malformed Host header" if name == b"host" else "invalid header value"
            raise BadRequest(f"400 Bad Request: {reason}")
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
        headers.get(b"user-agent", b""),
    )


_parse_fields_cached = lru_cache(maxsize=1024)(_parse_fields)


def _keep_alive(headers: dict[bytes, bytes], minor: int) -> bool:
    """Returns whether further requests may be read from the connection.

    They may not if a proxy could disagree about where this request ends. RFC 9112 6.1 requires
    closing after a request with both Transfer-Encoding and Content-Length, and after
    Transfer-Encoding in HTTP/1.0. Go continues reading in both cases.
    """
    if b"transfer-encoding" in headers and (minor == 0 or b"content-length" in headers):
        return False
    tokens = headers.get(b"connection", b"").lower()
    return b"close" not in tokens if minor > 0 else b"keep-alive" in tokens


def _parse_request_line(line: bytes) -> tuple[bytes, bytes, int]:
    """Returns the method, the target and the minor version. Raises BadRequest."""
    parts = line.removesuffix(b"\r").split(b" ", 2)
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


def _unfold_lines(block: bytes) -> list[bytes]:
    """Splits `block` into header lines, joining continuation lines to the line before."""
    # The blank line that ends the head leaves two empty items.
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
    """Rejects a repeated header that makes the host or the end of the request ambiguous."""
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
    """Returns the length of the body, or None if it is chunked. Raises BadRequest."""
    coding = headers.get(b"transfer-encoding")
    if coding is not None and minor > 0:
        if coding.lower() != b"chunked":
            raise _unsupported_coding()
        return None
    length = headers.get(b"content-length")
    if not length:
        return 0
    if not length.isdigit() or len(length) > _MAX_LENGTH_DIGITS:
        raise BadRequest("400 Bad Request")
    return int(length)

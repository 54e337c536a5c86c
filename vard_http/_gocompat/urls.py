"""Parses request targets, paths and query strings by Go's rules (v2 contract 1.1, 4).

All functions work on bytes, because keys and values may contain any byte.
"""

import re
from binascii import a2b_qp
from collections.abc import Iterator
from typing import Final
from urllib.parse import quote_from_bytes

from vard_http._gocompat.govalues import quote
from vard_http._gocompat.host_port import split_host_port

MAX_PARAMETERS: Final = 10_000
"""Limits the parameters of a query or form, as newer Go versions do. etcd has no such limit."""

_BAD_ESCAPE = re.compile(rb"%(?![0-9A-Fa-f]{2}).{0,2}", re.DOTALL)
_PERCENT, _EQUALS, _SEMICOLON, _CR, _LF = b"%=;\r\n"  # `in` finds a number faster than a string.
_PERCENT_TO_EQUALS: Final = bytes.maketrans(b"%", b"=")
_MAX_DIGITS: Final = 1000
_MAX_UINT64: Final = (1 << 64) - 1
_CONTROL = re.compile(rb"[\x00-\x1f\x7f]")
_SCHEME = re.compile(rb"[A-Za-z][A-Za-z0-9+.-]*:")
_NOT_CLEAN = re.compile(rb"//|/\.{1,2}(/|$)")

_NON_ASCII_ESCAPES = [(b"%c" if code < 0x80 else b"%%%02x") % code for code in range(256)]


class UrlError(Exception):
    """Reports invalid URL syntax. The message is the one that Go gives."""


def unescape(text: bytes) -> bytes:
    """Decodes percent escapes. Raises UrlError."""
    if _PERCENT not in text:
        return text
    # Quoted-printable has the same escapes with "=", and is decoded in C. It reports no errors, but
    # only a valid escape or a line break makes its result two bytes shorter. An invalid one leaves
    # its "=" in the result, except at the end, so the escapes rarely have to be counted.
    decoded = a2b_qp(text.replace(b"=", b"=3D").translate(_PERCENT_TO_EQUALS))
    is_valid = _EQUALS not in decoded and text[-1] != _PERCENT
    is_valid = is_valid or len(decoded) == len(text) - 2 * text.count(b"%")
    if (not is_valid or _CR in text or _LF in text) and (bad := _BAD_ESCAPE.search(text)):
        quoted = quote(bad.group().decode("utf-8", "surrogateescape"))
        raise UrlError(f"invalid URL escape {quoted}")
    return decoded


def escape_path(path: bytes) -> bytes:
    """Percent-encodes the bytes that Go encodes in a path."""
    return quote_from_bytes(path, safe="$&+,/:;=@").encode()


def escape_non_ascii(text: bytes) -> bytes:
    """Percent-encodes only the bytes from 0x80 up."""
    return text if text.isascii() else b"".join([_NON_ASCII_ESCAPES[code] for code in text])


def split_target(target: bytes) -> tuple[bytes, bytes]:
    """Returns the decoded path and the raw query of a request target. Raises UrlError."""
    if _CONTROL.search(target):
        raise UrlError("net/url: invalid control character in URL")
    path, _, query = target.partition(b"?")
    scheme = _SCHEME.match(path)
    if scheme:
        # The target is an absolute URL. Only its path and query matter.
        path = path[scheme.end() :]
        if path.startswith(b"//"):
            authority, slash, rest = path[2:].partition(b"/")
            if b"[" in authority and b"]" not in authority:
                raise UrlError("missing ']' in host")
            path = slash + rest
        elif not path.startswith(b"/"):
            path = b""
    elif not path.startswith(b"/"):
        raise UrlError("invalid URI for request")
    return unescape(path), query


def clean_path(path: bytes) -> bytes:
    """Resolves empty, `.` and `..` segments, as Go's ServeMux does. A trailing slash is kept."""
    if not path.startswith(b"/"):
        path = b"/" + path
    if not _NOT_CLEAN.search(path):
        return path
    segments: list[bytes] = []
    for segment in path.split(b"/"):
        if segment == b"..":
            del segments[-1:]
        elif segment not in (b"", b"."):
            segments.append(segment)
    cleaned = b"/" + b"/".join(segments)
    return cleaned + b"/" if path.endswith(b"/") and segments else cleaned


def parse_parameters(text: bytes) -> Iterator[tuple[bytes, bytes | UrlError]]:
    """Yields each parameter's name and value, or an empty name and the error if it is invalid.

    If there are too many parameters, it yields only an error.
    """
    if text.count(b"&") >= MAX_PARAMETERS:
        yield b"", UrlError("number of parameters exceeded limit")
        return
    for pair in text.split(b"&"):
        if _SEMICOLON in pair:
            yield b"", UrlError("invalid semicolon separator in query")
        elif pair:
            name, _, value = pair.replace(b"+", b" ").partition(b"=")
            try:
                yield unescape(name), unescape(value)
            except UrlError as error:
                yield b"", error


def parse_uint64(text: bytes) -> int | None:
    """Parses an unsigned 64-bit decimal number. Returns None if `text` is not one."""
    # The length is checked first, because the cost of `int` is quadratic in it.
    if len(text) > _MAX_DIGITS or not text.isdigit():
        return None
    number = int(text)
    return number if number <= _MAX_UINT64 else None


def without_port(host: bytes) -> bytes:
    """Strips the port from a Host header. Without a port it is returned as is, with brackets."""
    try:
        return split_host_port(host.decode("latin-1"))[0].encode("latin-1")
    except ValueError:
        return host

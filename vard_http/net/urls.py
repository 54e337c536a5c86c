"""Go's rules for request targets, paths, queries, forms and their types (contract 1.1, 4).

Everything is bytes: keys and values may hold any byte.
"""

import re
from collections.abc import Iterator
from typing import Final
from urllib.parse import quote_from_bytes

from vard_http.config.urls import split_host_port
from vard_http.gocompat.govalues import quote

MAX_PARAMETERS: Final = 10_000
"""Of one query or form, as in newer versions of Go; etcd reads any number."""

_BAD_ESCAPE = re.compile(rb"%(?![0-9A-Fa-f]{2}).{0,2}", re.DOTALL)
_DIGITS = re.compile(rb"[0-9]{1,1000}")
_MAX_UINT64: Final = (1 << 64) - 1
_CONTROL = re.compile(rb"[\x00-\x1f\x7f]")
_SCHEME = re.compile(rb"[A-Za-z][A-Za-z0-9+.-]*:")
_NOT_CLEAN = re.compile(rb"//|/\.{1,2}(/|$)")

_NON_ASCII_ESCAPES = [(b"%c" if code < 0x80 else b"%%%02x") % code for code in range(256)]


class UrlError(Exception):
    """The text breaks the syntax; the argument is the error text that Go gives."""


def unescape(text: bytes) -> bytes:
    """Percent-decode. Raises UrlError."""
    if b"%" not in text:
        return text
    try:
        # Python's own escapes are read in C, however many there are.
        python = text.replace(b"\\", b"\\\\").replace(b"%", b"\\x")
        return python.decode("unicode_escape").encode("latin-1")
    except UnicodeDecodeError:
        bad = _BAD_ESCAPE.search(text)
        assert bad is not None
        shown = quote(bad.group().decode("utf-8", "surrogateescape"))
        raise UrlError(f"invalid URL escape {shown}") from None


def escape_path(path: bytes) -> bytes:
    """Percent-encode what Go would in a path."""
    return quote_from_bytes(path, safe="$&+,/:;=@").encode()


def escape_non_ascii(text: bytes) -> bytes:
    """Percent-encode bytes from 0x80 on, and nothing else."""
    return text if text.isascii() else b"".join([_NON_ASCII_ESCAPES[code] for code in text])


def split_target(target: bytes) -> tuple[bytes, bytes]:
    """The decoded path and the raw query of a request target. Raises UrlError."""
    if _CONTROL.search(target):
        raise UrlError("net/url: invalid control character in URL")
    path, _, query = target.partition(b"?")
    scheme = _SCHEME.match(path)
    if scheme:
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
    """The path without empty, `.` and `..` segments; one trailing slash stays."""
    if not path.startswith(b"/"):
        path = b"/" + path
    if not _NOT_CLEAN.search(path):
        return path
    names: list[bytes] = []
    for name in path.split(b"/"):
        if name == b"..":
            del names[-1:]
        elif name not in (b"", b"."):
            names.append(name)
    cleaned = b"/" + b"/".join(names)
    return cleaned + b"/" if path.endswith(b"/") and names else cleaned


def parse_parameters(text: bytes) -> Iterator[tuple[bytes, bytes | UrlError]]:
    """Name and value of each parameter, or what is wrong with one; too many are none."""
    if text.count(b"&") >= MAX_PARAMETERS:
        yield b"", UrlError("number of parameters exceeded limit")
        return
    for pair in text.split(b"&"):
        if b";" in pair:
            yield b"", UrlError("invalid semicolon separator in query")
        elif pair:
            name, _, value = pair.replace(b"+", b" ").partition(b"=")
            try:
                yield unescape(name), unescape(value)
            except UrlError as error:
                yield b"", error


def parse_uint64(text: bytes) -> int | None:
    """The number that a parameter gives, if it is one."""
    # The length is checked before the conversion, whose cost grows with its square.
    if not _DIGITS.fullmatch(text) or len(text.lstrip(b"0")) > 20:
        return None
    number = int(text)
    return number if number <= _MAX_UINT64 else None


def without_port(host: bytes) -> bytes:
    """The host that a Host header names; all of it if it has no port, brackets included."""
    try:
        return split_host_port(host.decode("latin-1"))[0].encode("latin-1")
    except ValueError:
        return host

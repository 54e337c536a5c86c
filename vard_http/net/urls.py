"""Go's rules for request targets, paths, queries, forms and their types (contract 1.1, 4).

Everything is bytes: keys and values may hold any byte.
"""

import re
from collections.abc import Iterator
from typing import Final
from urllib.parse import quote_from_bytes

from vard_http.config.urls import split_host_port
from vard_http.gocompat.govalues import quote
from vard_http.v2.store import StoreError, errors, expiration

MAX_PARAMETERS: Final = 10_000
"""Of one query or form, as in newer versions of Go; etcd reads any number."""

_BAD_ESCAPE = re.compile(rb"%(?![0-9A-Fa-f]{2}).{0,2}", re.DOTALL)
_DIGITS = re.compile(rb"[0-9]{1,1000}")
_MAX_UINT64: Final = (1 << 64) - 1
_TRUE: Final = frozenset((b"1", b"t", b"T", b"true", b"TRUE", b"True"))
_FALSE: Final = frozenset((b"0", b"f", b"F", b"false", b"FALSE", b"False"))
_CONTROL = re.compile(rb"[\x00-\x1f\x7f]")
_SCHEME = re.compile(rb"[A-Za-z][A-Za-z0-9+.-]*:")
_NOT_CLEAN = re.compile(rb"//|/\.{1,2}(/|$)")

_NON_ASCII_ESCAPES = [(b"%c" if code < 0x80 else b"%%%02x") % code for code in range(256)]

FORM_MEDIA_TYPE: Final = b"application/x-www-form-urlencoded"

_TOKEN = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+"
_TYPE = re.compile(rb"(%b)(?:/(%b)?)?" % (_TOKEN, _TOKEN))
_PARAMETER = re.compile(
    rb"[ \t]*;[ \t]*(%b)=(?:(%b)|\"((?:[^\"\\\r\n]|\\.)*+)\")" % (_TOKEN, _TOKEN)
)
_END = re.compile(rb"\s*;?\s*")

MAX_TYPE_PARAMETERS: Final = 1000
"""Of a Content-Type; etcd reads any number."""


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


class Form:
    """Parameters of a request body and its query string; the first of a name wins.

    `error` is Go's text for the first thing wrong with their syntax; the body's goes first.
    The methods read values (contract 4.3); one that breaks its rule raises StoreError with index 0.
    """

    __slots__ = ("error", "values")

    def __init__(self, body: bytes, query: bytes) -> None:
        self.values: dict[bytes, bytes] = {}
        self.error: str | None = None
        for text in filter(None, (body, query)):
            for name, value in parse_parameters(text):
                if isinstance(value, UrlError):
                    self.error = self.error or str(value)
                else:
                    self.values.setdefault(name, value)

    def number(self, name: bytes) -> int:
        """0 if it is not there."""
        text = self.values.get(name)
        if text is None:
            return 0
        value = parse_uint64(text)
        if value is None:
            raise StoreError(errors.INDEX_NOT_A_NUMBER, b'invalid value for "%b"' % name, 0)
        return value

    def flag(self, name: bytes) -> bool:
        """False if it is not there."""
        text = self.values.get(name)
        return text is not None and _parse_bool(text, b'invalid value for "%b"' % name)

    def prev_exist(self) -> bool | None:
        """None if it is not there."""
        text = self.values.get(b"prevExist")
        return None if text is None else _parse_bool(text, b"invalid value for prevExist")

    def expires(self, now: int) -> int | None:
        """When what is written now with this `ttl` expires, in nanoseconds since 1970."""
        text = self.values.get(b"ttl")
        if not text:
            return None
        ttl = parse_uint64(text)
        if ttl is None:
            raise StoreError(errors.TTL_NOT_A_NUMBER, b'invalid value for "ttl"', 0)
        return expiration(now, ttl)

    def refresh(self, expires: int | None) -> bool:
        """Whether only the expiry changes."""
        text = self.values.get(b"refresh")
        if text is None or not _parse_bool(text, b"invalid value for refresh"):
            return False
        if self.values.get(b"value"):
            raise StoreError(errors.REFRESH_VALUE, b"A value was provided on a refresh", 0)
        if expires is None:
            raise StoreError(errors.REFRESH_TTL_REQUIRED, b"No TTL value set", 0)
        return True


def _parse_bool(text: bytes, cause: bytes) -> bool:
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise StoreError(errors.INVALID_FIELD, cause, 0)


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


def check_media_type(header: bytes) -> tuple[bytes, str | None]:
    """The media type in lower case, and Go's error text if the header is malformed.

    An empty header stands for application/octet-stream. After a bad parameter the type itself is
    still known; otherwise it is empty if there is an error.
    """
    if header in (FORM_MEDIA_TYPE, b""):
        return header or b"application/octet-stream", None
    base, semicolon, rest = header.partition(b";")
    media_type = base.strip().lower()
    error = _check_type(media_type)
    if error:
        return b"", error
    return media_type, _check_parameters(semicolon + rest)


def _check_type(media_type: bytes) -> str | None:
    match = _TYPE.match(media_type)
    if not match:
        return "mime: no media type"
    rest = media_type[match.end() :]
    if match.end() == match.end(1):
        return "mime: expected slash after first token" if rest else None
    if match.group(2) is None:
        return "mime: expected token after slash"
    return "mime: unexpected content after media subtype" if rest else None


def _check_parameters(text: bytes) -> str | None:
    if text.count(b";") > MAX_TYPE_PARAMETERS:
        return "mime: invalid media parameter"
    seen: dict[bytes, bytes] = {}
    position = 0
    while match := _PARAMETER.match(text, position):
        name, value = match.group(1).lower(), match.group(2) or match.group(3) or b""
        if seen.setdefault(name, value) != value:
            return "mime: duplicate parameter name"
        position = match.end()
    return None if _END.fullmatch(text, position) else "mime: invalid media parameter"

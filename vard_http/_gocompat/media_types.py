"""Parses Content-Type headers as Go's mime.ParseMediaType does (v2 contract 4.1)."""

import re
from typing import Final

FORM_MEDIA_TYPE: Final = b"application/x-www-form-urlencoded"
_TOKEN = rb"[!#$%&'*+.^_`|~0-9A-Za-z-]+"
_TYPE = re.compile(rb"(%b)(?:/(%b)?)?" % (_TOKEN, _TOKEN))
_PARAMETER = re.compile(
    rb"[ \t]*;[ \t]*(%b)=(?:(%b)|\"((?:[^\"\\\r\n]|\\.)*+)\")" % (_TOKEN, _TOKEN)
)
"""Matches `; name=value`, where the value is a token or a quoted string."""

_END = re.compile(rb"\s*;?\s*")
MAX_TYPE_PARAMETERS: Final = 1000
"""Limits the parameters of a Content-Type. etcd has no such limit."""


def check_media_type(header: bytes) -> tuple[bytes, str | None]:
    """Returns the lower-case media type, and Go's error message if the header is malformed.

    An empty header means application/octet-stream. If only a parameter is malformed, the type is
    still returned. After any other error it is empty.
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
        # There is no slash. Go accepts a type without a subtype.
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
        name = match.group(1).lower()
        value = match.group(2) or match.group(3) or b""
        if seen.setdefault(name, value) != value:
            return "mime: duplicate parameter name"
        position = match.end()
    return None if _END.fullmatch(text, position) else "mime: invalid media parameter"

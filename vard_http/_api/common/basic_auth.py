"""Parses the Authorization header of HTTP Basic authentication as Go does."""

import binascii
import re
from typing import Final

_BASIC_SCHEME: Final = b"basic "

# Even Python's strict decoder accepts excess padding, which Go rejects.
_BASE64: Final = re.compile(
    rb"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?", re.ASCII
)


def parse_basic_auth(header: bytes) -> tuple[bytes, bytes] | None:
    """Returns the user name and password in an Authorization header, or None if it is invalid."""
    scheme = header[: len(_BASIC_SCHEME)]
    encoded = header[len(_BASIC_SCHEME) :]
    if scheme.lower() != _BASIC_SCHEME or not _BASE64.fullmatch(encoded):
        return None
    name, colon, password = binascii.a2b_base64(encoded).partition(b":")
    return (name, password) if colon else None

"""Reads when certificates are valid, for warnings. OpenSSL alone decides whether to accept one.

`cryptography` could do this, but importing it would cost every member with TLS 8 MB and delay its
start, and it rejects some certificates that OpenSSL and Go accept.
"""

import contextlib
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Final, NamedTuple

from vard_http._dial import pem
from vard_http._util import clocks
from vard_http._util.escapes import escape_name

EXPIRY_WARNING_SECONDS: Final = 30 * 86_400

_VERSION_TAG: Final = 0xA0  # The optional first field of a certificate (RFC 5280, section 4.1).
_UTC_TIME_TAG: Final = 0x17  # Such a time has two digits for a year from 1950 to 2049.
_LONG_LENGTH: Final = 0x80  # With this bit, the other bits count the bytes of the length.
_ATTRIBUTES: Final = {b"\x55\x04\x03": "CN", b"\x55\x04\x0a": "O", b"\x55\x04\x0b": "OU"}
"""The keys are the object identifiers 2.5.4.3, 2.5.4.10 and 2.5.4.11."""


class Validity(NamedTuple):
    """Holds the period in which a certificate is valid. `subject` is safe to print."""

    subject: str
    not_before: datetime
    not_after: datetime

    def remaining_seconds(self) -> float:
        return (self.not_after - clocks.now(UTC)).total_seconds()

    def problem(self) -> str:
        """Returns a phrase such as "expired on ...", or "" if the certificate is valid now."""
        if self.remaining_seconds() < 0:
            return f"expired on {format_date(self.not_after)}"
        if clocks.now(UTC) < self.not_before:
            return f"is not valid before {format_date(self.not_before)}"
        return ""


def format_date(moment: datetime) -> str:
    return f"{moment:%Y-%m-%d %H:%M} UTC"


def first_to_expire(content: bytes, *, is_bundle: bool = False) -> Validity | None:
    """Returns that certificate of a PEM file, or None if it has no readable one.

    In a bundle of CAs, a renewed certificate supersedes the earlier ones of its subject.
    """
    found = []
    for block in pem.parse_blocks(pem.certificates(content).encode()):
        with contextlib.suppress(ValueError, IndexError):
            found.append(_parse(block.der))
    found.sort(key=lambda each: each.not_after)
    if is_bundle:
        found = list({each.subject: each for each in found}.values())
    return min(found, key=lambda each: each.not_after, default=None)


class _Element(NamedTuple):
    tag: int
    content: bytes


def _parse(der: bytes) -> Validity:
    certificate, *_ = _elements(der)
    signed, *_ = _elements(certificate.content)
    fields = [field for field in _elements(signed.content) if field.tag != _VERSION_TAG]
    _serial, _algorithm, _issuer, period, subject, *_ = fields
    not_before, not_after = map(_parse_time, _elements(period.content))
    return Validity(escape_name(",".join(_attributes(subject))), not_before, not_after)


def _elements(der: bytes) -> Iterator[_Element]:
    while der:
        tag, length = der[:2]
        start = 2
        if length & _LONG_LENGTH:
            start += length - _LONG_LENGTH
            length = int.from_bytes(der[2:start])
        yield _Element(tag, der[start : start + length])
        der = der[start + length :]


def _parse_time(element: _Element) -> datetime:
    text = element.content.decode().removesuffix("Z")
    if element.tag == _UTC_TIME_TAG:
        text = ("20" if text < "50" else "19") + text
    return datetime.fromisoformat(f"{text[:8]}T{text[8:]}Z")


def _attributes(name: _Element) -> Iterator[str]:
    for group in _elements(name.content):
        for attribute in _elements(group.content):
            kind, value = _elements(attribute.content)
            if label := _ATTRIBUTES.get(kind.content):
                yield f"{label}={value.content.decode(errors='replace')}"

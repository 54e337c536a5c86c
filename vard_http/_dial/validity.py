"""Reads when certificates are valid, for warnings. OpenSSL alone decides whether to accept one."""

import warnings
from datetime import UTC, datetime
from typing import Final, NamedTuple

from vard_http._dial import pem
from vard_http._util import clocks
from vard_http._util.escapes import escape_name

EXPIRY_WARNING_SECONDS: Final = 30 * 86_400

_SHOWN_NAMES: Final = ("CN", "O", "OU")


class Validity(NamedTuple):
    """Holds the period in which a certificate is valid. Its names are safe to print."""

    subject: str
    not_before: datetime
    not_after: datetime
    common_name: str = ""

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
    blocks = pem.parse_blocks(pem.certificates(content).encode())
    found = [validity for block in blocks if (validity := _parse(block.der))]
    found.sort(key=lambda each: each.not_after)
    if is_bundle:
        found = list({each.subject: each for each in found}.values())
    return min(found, key=lambda each: each.not_after, default=None)


def common_name_in(content: bytes) -> str:
    """Returns the common name in the first certificate of a PEM file, safe to print, or ""."""
    block = next(pem.parse_blocks(pem.certificates(content).encode()), None)
    validity = block and _parse(block.der)
    return validity.common_name if validity else ""


def _parse(der: bytes) -> Validity | None:
    """Returns None for a certificate that `cryptography` rejects, although OpenSSL may not."""
    from cryptography import x509  # Imported late: it takes 8 MB, and is needed only with TLS.

    # Some public authorities have the serial number 0, about which `cryptography` warns.
    with warnings.catch_warnings(action="ignore"):
        try:
            certificate = x509.load_der_x509_certificate(der)
            attributes = [(each.rfc4514_attribute_name, each.value) for each in certificate.subject]
        except ValueError, x509.InvalidVersion:
            return None
    subject = ",".join(f"{name}={value!s}" for name, value in attributes if name in _SHOWN_NAMES)
    period = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    return Validity(escape_name(subject), *period, escape_name(str(dict(attributes).get("CN", ""))))

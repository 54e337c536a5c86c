"""Finds the extension for which OpenSSL rejects a client's certificate.

Go ignores `keyUsage` and `nsCertType`, so etcd accepts more certificates. `ssl` has no way to turn
these checks off.
"""

import warnings
from typing import Final

from vard_http._dial import pem

REQUIRED_USAGES: Final = (
    "digitalSignature in keyUsage, serverAuth and clientAuth in extendedKeyUsage, and no nsCertType"
)

_NS_CERT_TYPE: Final = "2.16.840.1.113730.1.1"
_NS_CLIENT: Final = 0x80
"""The bit for clients is the first in the extension's BIT STRING."""


def client_usage_problem(content: bytes) -> str:
    """Returns a phrase such as "lacks ..." for the first certificate of a PEM file, or ""."""
    block = next(pem.parse_blocks(pem.certificates(content).encode()), None)
    if block is None:
        return ""
    from cryptography import x509  # Imported late: it takes 8 MB, and is needed only with TLS.

    with warnings.catch_warnings(action="ignore"):
        try:
            extensions = x509.load_der_x509_certificate(block.der).extensions
        except ValueError, x509.InvalidVersion, x509.DuplicateExtension:
            return ""
    for usage in (extension.value for extension in extensions):
        if isinstance(usage, x509.KeyUsage) and not (
            usage.digital_signature or usage.key_agreement
        ):
            return "lacks digitalSignature in its extension keyUsage, which OpenSSL requires"
        if isinstance(usage, x509.ExtendedKeyUsage) and x509.OID_CLIENT_AUTH not in usage:
            return "lacks clientAuth in its extension extendedKeyUsage"
        if isinstance(usage, x509.UnrecognizedExtension) and _is_cert_type_without_client(
            usage.oid.dotted_string, usage.value
        ):
            return "lacks client in its extension nsCertType, which OpenSSL obeys"
    return ""


def _is_cert_type_without_client(oid: str, value: bytes) -> bool:
    # The bits follow the tag, the length and the number of unused bits.
    return oid == _NS_CERT_TYPE and not int.from_bytes(value[3:4]) & _NS_CLIENT

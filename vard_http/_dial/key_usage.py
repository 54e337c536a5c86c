"""Finds the extension for which OpenSSL rejects a client's certificate.

Go ignores `keyUsage`, so etcd accepts more certificates. `ssl` has no way to turn that check off.
"""

import warnings
from typing import Final

from vard_http._dial import pem

REQUIRED_USAGES: Final = (
    "digitalSignature in keyUsage, and serverAuth and clientAuth in extendedKeyUsage"
)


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
    return ""

"""Recognizes a certificate that Go accepts, but that OpenSSL mistakes for a self-signed one.

That happens if it has the subject of its CA, and no key identifiers tell the two apart. OpenSSL
then looks for no issuer, and Python has no callback to overrule it. Trusting the certificate itself
would be unsafe: one of X.509 version 1 could then sign others.
"""

import contextlib
import ssl
from typing import Final

from vard_http._dial import pem
from vard_http._dial.tls_context import load_authorities, load_key_pair
from vard_http._listener.tls.contexts import read_file

EXPLANATION: Final = (
    "the certificate has the same subject as its CA and no key identifiers, so OpenSSL rejects it"
    " as self-signed, and other members and vardctl cannot connect; issue it again from the same"
    " CA with another subject, or with the extensions subjectKeyIdentifier and"
    " authorityKeyIdentifier"
)

_SELF_SIGNED: Final = 18  # This is OpenSSL's X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT.


def is_mistaken_for_self_signed(cert_file: str, key_file: str, authorities: bytes) -> bool:
    try:
        if _verification_error(cert_file, key_file, authorities) != _SELF_SIGNED:
            return False
        from cryptography import x509  # Imported late, because it takes 8 MB.

        own = x509.load_pem_x509_certificate(pem.certificates(read_file(cert_file)).encode())
        trusted = x509.load_pem_x509_certificates(pem.certificates(authorities).encode())
        return any(authority.subject == own.subject for authority in trusted)
    except OSError, ValueError:
        return False  # The files are being replaced, or only OpenSSL can read them.


def _verification_error(cert_file: str, key_file: str, authorities: bytes) -> int | None:
    """Runs a handshake in memory, which is the only way to have the ssl module verify a chain."""
    presenting = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    load_key_pair(presenting, cert_file, key_file)
    verifying = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    verifying.check_hostname = False
    load_authorities(verifying, authorities, ssl.Purpose.SERVER_AUTH)
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    server = presenting.wrap_bio(to_server, to_client, server_side=True)
    client = verifying.wrap_bio(to_client, to_server)
    try:
        for end in (client, server, client):
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return error.verify_code
    return None

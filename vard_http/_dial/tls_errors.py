"""Turns OpenSSL's errors into a cause and a remedy. The caller adds the peer's address."""

import re
import ssl
from typing import Final, NamedTuple

from vard_http._dial import pem
from vard_http._dial.key_usage import REQUIRED_USAGES, client_usage_problem
from vard_http._dial.validity import first_to_expire

_VERIFY_FAILED: Final = "certificate verify failed"
_ALERT: Final = "TLS alert from the other side"
_NOT_TLS: Final = "the first record does not look like a TLS handshake"
_DER_START: Final = re.compile(rb"\x30[\x20-\x83]")  # A SEQUENCE, and the start of its length.

_TRUST: Final = (
    "its issuer is not in {ca}: trust that CA, or give it a certificate of a trusted one"
)
_VERIFY_REMEDIES: Final = {
    **dict.fromkeys((2, 7, 18, 19, 20, 21), _TRUST),
    9: "check the clocks of this machine and of the one that issued the certificate",
    10: "renew the other side's certificate, or its CA's in {ca}, or correct this machine's clock",
    26: f"issue the other side's certificate with {REQUIRED_USAGES}",
    **dict.fromkeys(
        (62, 64),
        "connect to one of its names, or issue that server's --cert-file or --peer-cert-file again"
        " with this one",
    ),
}
"""The keys are OpenSSL's X509_V_ERR codes."""

_AGREE: Final = "give both sides a common TLS version and cipher suite"
_ALERT_REMEDIES: Final = {
    "CERTIFICATE_EXPIRED": "renew {own} or its CA's, or correct the other side's clock",
    "CERTIFICATE_REQUIRED": "present a client certificate (vardctl: --cert and --key)",
    "CERTIFICATE_REVOKED": "replace {own}",
    "UNKNOWN_CA": "make it trust the CA of {own}, or use a certificate of a CA that it trusts",
    "UNSUPPORTED_CERTIFICATE": f"issue {{own}} with {REQUIRED_USAGES}",
    "PROTOCOL_VERSION": _AGREE,
    "HANDSHAKE_FAILURE": f"present a certificate if it requires one, and {_AGREE}",
}
_OTHER_ALERT_REMEDY: Final = "check the CA, names and dates of {own}; the other side logs the cause"

_PHRASES: Final = {
    "HTTP_REQUEST": "plain HTTP on a TLS port; use https:// in the client's URL",
    **dict.fromkeys(
        ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE"),
        f"{_NOT_TLS}; use https:// on both sides, or http:// on both",
    ),
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": (
        "no certificate was presented; give the client one from a CA in {ca}"
    ),
    "NO_SHARED_CIPHER": f"no shared cipher; {_AGREE}",
    "UNSUPPORTED_PROTOCOL": f"unsupported protocol; {_AGREE}",
    **dict.fromkeys(
        ("KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"),
        "the private key does not belong to the certificate; use the key that it was issued for,"
        " and in a chain put that certificate first",
    ),
    "EE_KEY_TOO_SMALL": "the key is too small; issue a certificate for an RSA key of 2048 bits",
    "CA_MD_TOO_WEAK": "the signature is too weak; issue the certificate again with SHA-256",
}
"""The keys are OpenSSL's reason codes."""


class OwnFiles(NamedTuple):
    """What one side of a connection has loaded, as far as that is known."""

    cert_file: str = ""
    ca_file: str = ""
    certificate: bytes = b""


UNKNOWN_FILES: Final = OwnFiles()


def describe_tls_error(error: Exception, files: OwnFiles = UNKNOWN_FILES) -> str:
    own = f"this side's certificate {files.cert_file}".rstrip()
    ca = files.ca_file or "the trusted CAs (vardctl: --cacert)"
    if message := getattr(error, "verify_message", None):
        assert isinstance(error, ssl.SSLCertVerificationError)
        remedy = _VERIFY_REMEDIES.get(error.verify_code, "issue the other side a new certificate")
        return f"{_VERIFY_FAILED}: {message.removesuffix('.')}; {remedy.format(ca=ca)}"
    # An SSLError that Python raises itself, rather than OpenSSL, has no `reason`.
    reason = getattr(error, "reason", None)
    if not isinstance(reason, str):
        return str(error.args[-1]) if error.args else type(error).__name__
    if alert := reason.partition("_ALERT_")[2]:
        remedy = _ALERT_REMEDIES.get(alert, _OTHER_ALERT_REMEDY).format(own=own)
        # Go sends "bad certificate" whatever is wrong with it.
        validity = first_to_expire(files.certificate)
        if validity and (problem := validity.problem()):
            remedy = f"{own} {problem}: renew it, or correct the clock"
        elif alert == "UNSUPPORTED_CERTIFICATE" and (
            lack := client_usage_problem(files.certificate)
        ):
            remedy = f"{own} {lack}: issue it again with that usage"
        elif alert == "BAD_CERTIFICATE" and files.ca_file and not files.cert_file:
            remedy = _ALERT_REMEDIES["CERTIFICATE_REQUIRED"]
        return f"{_ALERT}: {_words(alert)}; {remedy}"
    return _PHRASES.get(reason, _words(reason)).format(ca=ca)


def is_tls_failure(description: str) -> bool:
    """Recognizes what `describe_tls_error` says about an outgoing connection."""
    return any(cause in description for cause in (_VERIFY_FAILED, _ALERT, _NOT_TLS))


def describe_missing_block(content: bytes, label: str) -> str:
    """Says why a file has no block with `label`, "CERTIFICATE" or "PRIVATE KEY", or returns ""."""
    labels = [block.label for block in pem.parse_blocks(content)]
    if any(each.endswith(label) for each in labels):
        return ""
    wanted = label.lower()
    if not content.strip():
        return f"is empty; copy the {wanted} there again"
    if labels:
        return f"has no {wanted}, but a block {labels[0]}; check that the files are not swapped"
    if problem := pem.describe_encoding(content):
        return problem
    if _DER_START.match(content) and not content.isascii():
        tool = "x509" if label == "CERTIFICATE" else "pkey"
        return (
            f"is in DER format, not PEM; convert it with `openssl {tool} -inform der -in FILE`,"
            " or a .p12 file with `openssl pkcs12 -nodes -in FILE`"
        )
    return f"has no {wanted} in PEM format; copy it again, with its BEGIN and END lines"


def _words(code: str) -> str:
    return code.lower().replace("_", " ")

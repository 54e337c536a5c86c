"""ssl contexts with etcd's rules, and sessions that say why a handshake failed."""

import contextlib
import ssl
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

from vard_http.config.model import TlsSettings
from vard_http.config.setting import CIPHERS

CertificateCheck = Callable[[ssl.SSLObject], None]
"""Raises HandshakeFailed if the other end's certificate will not do."""

_PHRASES: Final = {
    "HTTP_REQUEST": "plain HTTP on a TLS port",
    "WRONG_VERSION_NUMBER": "the first record does not look like a TLS handshake",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "no certificate was presented",
    "KEY_VALUES_MISMATCH": "the private key does not belong to the certificate",
    "NO_START_LINE": "no PEM data",
    "PEM_LIB": "no usable PEM data",
}


class TlsError(Exception):
    """The TLS settings cannot be used; the message says why."""


class HandshakeFailed(ssl.SSLError):
    """`alert` is what should still be sent: why, in TLS's own words."""

    def __init__(self, reason: str, alert: bytes = b"") -> None:
        super().__init__(ssl.SSL_ERROR_SSL, reason)
        self.alert = alert

    def __str__(self) -> str:
        return str(self.strerror)


class TlsSession(ssl.SSLObject):
    """Ends a handshake with the context's check; a failure has a reason and keeps its alert.

    The event loops close a connection whose handshake failed without sending what OpenSSL has
    written for the other end.
    """

    check: CertificateCheck | None = None
    outgoing: ssl.MemoryBIO

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
            raise
        except ssl.SSLError as error:
            raise HandshakeFailed(describe_error(error), self.outgoing.read()) from error
        if self.check is not None:
            self.check(self)


class Context(ssl.SSLContext):
    """Makes `TlsSession`s."""

    sslobject_class = TlsSession
    check: CertificateCheck | None = None

    def wrap_bio(self, incoming: Any, outgoing: Any, *args: Any, **kwargs: Any) -> TlsSession:
        made = super().wrap_bio(incoming, outgoing, *args, **kwargs)
        assert isinstance(made, TlsSession)
        made.outgoing, made.check = outgoing, self.check
        return made


def server_context(
    settings: TlsSettings, authorities: bytes, check: CertificateCheck | None
) -> Context:
    """For those who call us; `authorities` is what the CA file holds. Raises OSError, TlsError.

    TLS 1.2 is the least.
    """
    context = Context(ssl.PROTOCOL_TLS_SERVER)
    _configure(context, settings)
    # HTTP/2 is for gRPC, whose clients offer nothing else; who offers both gets HTTP/1.1.
    context.set_alpn_protocols(["http/1.1", "h2"])
    if settings.requires_client_cert:
        context.verify_mode = ssl.CERT_REQUIRED
        _load_trusted_cas(context, settings, authorities, ssl.Purpose.CLIENT_AUTH)
        # A session that is resumed would not have its certificates verified again.
        context.options |= ssl.OP_NO_TICKET
        context.num_tickets = 0
        context.check = check
    return context


def client_context(
    settings: TlsSettings, authorities: bytes, check: CertificateCheck | None
) -> Context:
    """For those whom we call, with our certificate if we have one. Raises OSError, TlsError."""
    context = Context(ssl.PROTOCOL_TLS_CLIENT)
    _configure(context, settings)
    if settings.unverified:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        return context
    context.hostname_checks_common_name = False
    _load_trusted_cas(context, settings, authorities, ssl.Purpose.SERVER_AUTH)
    context.check = check
    return context


def read_file(path: str) -> bytes:
    """The contents; raises OSError with the text that Go gives it."""
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise OSError(error.errno, f"open {path}: {reason}") from error


def describe_error(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError) and error.verify_message:
        return f"certificate verify failed: {error.verify_message}"
    # Python's own errors of this class, not from OpenSSL, have no reason.
    reason = getattr(error, "reason", None)
    if isinstance(reason, str):
        _, alert, complaint = reason.partition("_ALERT_")
        phrase = f"remote error: {complaint}" if alert else reason
        return _PHRASES.get(reason, phrase.lower().replace("_", " "))
    return str(error.args[-1]) if error.args else type(error).__name__


def _configure(context: Context, settings: TlsSettings) -> None:
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    if settings.cert_file:
        for path in (settings.cert_file, settings.key_file):
            read_file(path)
        with _as_tls_error(f"certificate {settings.cert_file} with key {settings.key_file}"):
            context.load_cert_chain(settings.cert_file, settings.key_file, _reject_encrypted_key)
    if not settings.cipher_suites:
        return
    if names := openssl_names(settings.cipher_suites):
        with _as_tls_error(f"cipher suites {','.join(settings.cipher_suites)}"):
            context.set_ciphers(":".join(names))
    else:
        context.minimum_version = ssl.TLSVersion.TLSv1_3


def _load_trusted_cas(
    context: Context, settings: TlsSettings, authorities: bytes, purpose: ssl.Purpose
) -> None:
    """The CAs of the file, or without one the system's; intermediate ones are enough, as in Go."""
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if not settings.trusted_ca_file:
        context.load_default_certs(purpose)
        return
    with _as_tls_error(f"trusted CA file {settings.trusted_ca_file}"):
        context.load_verify_locations(cadata=authorities.decode("ascii", "replace"))


@contextlib.contextmanager
def _as_tls_error(what: str) -> Iterator[None]:
    try:
        yield
    except (ssl.SSLError, ValueError) as error:
        raise TlsError(f"{what}: {describe_error(error)}") from error


def _reject_encrypted_key() -> str:
    """Instead of OpenSSL's own question on the terminal."""
    raise ValueError("the key is encrypted")


def openssl_names(suites: Iterable[str]) -> list[str]:
    """OpenSSL's names of the suites below TLS 1.3, in order.

    The suites of TLS 1.3 are left out: neither Go nor Python's ssl lets one choose among them.
    """
    return [name for suite in suites for name in CIPHERS[suite]]

"""Builds ssl contexts that follow etcd's rules, and reports why a handshake failed."""

import asyncio
import contextlib
import os
import ssl
from collections.abc import Buffer, Callable, Iterable, Iterator
from typing import Any, Final, cast

from vard_http._config.model import TlsSettings
from vard_http._config.setting import CIPHERS
from vard_http._dial.tls_context import ClientContext, Session, load_authorities, load_key_pair
from vard_http._dial.tls_errors import UNKNOWN_FILES, OwnFiles, describe_tls_error

CertificateCheck = Callable[[Session], None]
"""Raises HandshakeFailed if the peer's certificate is not acceptable."""

_VERSIONS: Final = {"TLS1.2": ssl.TLSVersion.TLSv1_2, "TLS1.3": ssl.TLSVersion.TLSv1_3}


class TlsError(Exception):
    """Reports TLS settings that cannot be used."""


class HandshakeFailed(ssl.SSLError):
    """Reports a failed handshake. `alert` is the TLS alert that the peer has yet to be sent."""

    def __init__(self, reason: str, alert: bytes = b"") -> None:
        super().__init__(ssl.SSL_ERROR_SSL, reason)
        self.alert = alert

    def __str__(self) -> str:
        return str(self.strerror)


class TlsSession(ssl.SSLObject):
    """Runs the context's check after the handshake, and raises HandshakeFailed on any failure.

    The exception carries the alert, because the event loops close a connection after a failed
    handshake without sending OpenSSL's pending output. `Context.wrap_bio` sets `outgoing`, as
    the ssl module does not allow a constructor.

    In TLS 1.3 a server's session ticket follows the handshake. It is held back until the server
    sends something else. If a client writes and closes without reading it, its kernel would reset
    the connection, and discard what it has yet to send.
    """

    outgoing: ssl.MemoryBIO
    _ticket = b""

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise
        except ssl.SSLError as error:
            reason = describe_tls_error(error, cast(Context, self.context).files)
            raise HandshakeFailed(reason, self.outgoing.read()) from error
        cast(Context, self.context).verify_peer(self)
        if self.server_side and self.version() == "TLSv1.3":
            self._ticket = self.outgoing.read()

    def read(self, len: int = 1024, buffer: Any = None) -> bytes:
        try:
            return super().read(len, buffer)
        finally:
            if self._ticket and self.outgoing.pending:  # an alert, or the reply to a key update
                self._send_ticket()

    def write(self, data: Buffer) -> int:
        if self._ticket:
            self._send_ticket()
        return super().write(data)

    def unwrap(self) -> None:
        if self._ticket:
            self._send_ticket()
        super().unwrap()

    def _send_ticket(self) -> None:
        """Puts the ticket first, because records can be decrypted only in their order."""
        self.outgoing.write(self._ticket + self.outgoing.read())
        self._ticket = b""


class Context(ssl.SSLContext):
    """Extends SSLContext to create `TlsSession` objects that run `check`."""

    sslobject_class: type[ssl.SSLObject] = TlsSession
    check: CertificateCheck | None = None
    files = UNKNOWN_FILES

    def wrap_bio(self, incoming: Any, outgoing: Any, *args: Any, **kwargs: Any) -> TlsSession:
        session = super().wrap_bio(incoming, outgoing, *args, **kwargs)
        assert isinstance(session, TlsSession)
        session.outgoing = outgoing
        return session

    def verify_peer(self, session: Session) -> None:
        """Raises HandshakeFailed if the peer's verified certificate is not acceptable."""
        if self.check is not None:
            self.check(session)


class DialingContext(Context, ClientContext):
    """Checks the server's host name before `check`, on blocking sockets too."""

    on_connected: Callable[[asyncio.Transport], None] | None = None

    def watch(self, connection: asyncio.Transport) -> None:
        """Implements `dialing.WatchingContext`."""
        if self.on_connected is not None:
            self.on_connected(connection)

    def verify_peer(self, session: Session) -> None:
        try:
            ClientContext.verify_peer(self, session)
        except ssl.SSLError as error:
            raise HandshakeFailed(describe_tls_error(error, self.files)) from error
        Context.verify_peer(self, session)


def server_context(
    settings: TlsSettings, authorities: bytes, check: CertificateCheck | None
) -> Context:
    """Returns a context for incoming connections.

    `authorities` is the content of the CA file. Raises OSError or TlsError.
    """
    context = Context(ssl.PROTOCOL_TLS_SERVER)
    _configure(context, settings)
    _load_certificate(context, settings.cert_file, settings.key_file)
    # A proxy offers both protocols, and can forward gRPC only if it gets HTTP/2.
    context.set_alpn_protocols(["h2", "http/1.1"])
    context.num_tickets = 1
    if settings.requires_client_cert:
        context.verify_mode = ssl.CERT_REQUIRED
        _load_trusted_cas(context, settings, authorities, ssl.Purpose.CLIENT_AUTH)
        # A session from a ticket has no chain of certificates for `check`.
        context.options |= ssl.OP_NO_TICKET
        context.num_tickets = 0
        context.check = check
    return context


def client_context(
    settings: TlsSettings, authorities: bytes, check: CertificateCheck | None
) -> DialingContext:
    """Returns a context for outgoing connections, which presents our certificate if there is one.

    Raises OSError or TlsError.
    """
    context = DialingContext()
    _configure(context, settings)
    if settings.client_cert_file:
        _load_certificate(context, settings.client_cert_file, settings.client_key_file)
    else:
        _load_certificate(context, settings.cert_file, settings.key_file)
    if settings.unverified:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        return context
    context.hostname_checks_common_name = False
    _load_trusted_cas(context, settings, authorities, ssl.Purpose.SERVER_AUTH)
    context.check = check
    return context


def read_file(path: str) -> bytes:
    """Returns the content of a file. Raises OSError with the message that Go would give."""
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        if isinstance(error, FileNotFoundError) and not os.path.isabs(path):
            reason += (
                f" (relative paths start at the working directory, {os.getcwd()}; with a"
                " configuration from `vard-http init`, start in its folder)"
            )
        raise OSError(error.errno, f"open {path}: {reason}") from error


def limit_versions(context: ssl.SSLContext, minimum: str, maximum: str) -> None:
    """Applies the values of --tls-min-version and --tls-max-version, which may be empty."""
    context.minimum_version = _VERSIONS[minimum or "TLS1.2"]
    if maximum:
        context.maximum_version = _VERSIONS[maximum]


def _configure(context: Context, settings: TlsSettings) -> None:
    """Sets the protocol versions and the cipher suites."""
    limit_versions(context, settings.min_version, settings.max_version)
    if not settings.cipher_suites:
        return
    if names := openssl_names(settings.cipher_suites):
        try:
            context.set_ciphers(":".join(names))
        except ssl.SSLError as error:
            raise TlsError(
                f"cipher suites {','.join(settings.cipher_suites)}: OpenSSL supports none of them;"
                " list others in --cipher-suites"
            ) from error
    elif settings.max_version == "TLS1.2":
        raise TlsError("all cipher suites are for TLS1.3, but the max version is TLS1.2")
    else:
        # Only TLS 1.3 suites were listed, so older versions have no suite to use.
        context.minimum_version = ssl.TLSVersion.TLSv1_3


def _load_certificate(context: Context, cert_file: str, key_file: str) -> None:
    """Loads the certificate that this side presents, if it has one."""
    if not cert_file:
        return
    # Reading the files first gives Go's error for a missing one.
    for path in (cert_file, key_file):
        read_file(path)
    with _as_tls_error():
        # With an empty password, OpenSSL does not prompt on the terminal.
        certificate = load_key_pair(context, cert_file, key_file, lambda: "")
    context.files = OwnFiles(cert_file, certificate=certificate)


def _load_trusted_cas(
    context: Context, settings: TlsSettings, authorities: bytes, purpose: ssl.Purpose
) -> None:
    """Trusts the CA file, or else the system's CAs."""
    path = settings.trusted_ca_file
    with _as_tls_error():
        load_authorities(context, authorities if path else None, purpose, path)
    context.files = context.files._replace(ca_file=path or "the system's CAs")


@contextlib.contextmanager
def _as_tls_error() -> Iterator[None]:
    try:
        yield
    except (ssl.SSLError, ValueError) as error:
        raise TlsError(str(error)) from error


def openssl_names(suites: Iterable[str]) -> list[str]:
    """Translates Go's names of cipher suites to OpenSSL's, in order.

    TLS 1.3 suites are omitted, because neither Go nor Python's ssl can restrict them.
    """
    return [name for suite in suites for name in CIPHERS[suite]]

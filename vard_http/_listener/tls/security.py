"""Keeps the TLS contexts for clients or peers current, and checks peer certificates.

Besides verifying the chain, it enforces the allowed name and the revocation list, as etcd's
pkg/transport does. Unlike there, the list applies to outgoing connections too: a leader dials its
followers, and would go on sending every write to one whose certificate is revoked.
"""

import asyncio
from functools import lru_cache
from typing import Final

from vard_http._config.model import TlsSettings
from vard_http._dial import pem
from vard_http._dial.hostnames import common_name, describe_certificate, is_valid_for
from vard_http._dial.key_usage import client_usage_problem
from vard_http._dial.tls_context import Session
from vard_http._dial.validity import Validity
from vard_http._gocompat.govalues import quote
from vard_http._listener.tls import contexts, same_subject
from vard_http._listener.tls.contexts import Context, HandshakeFailed, TlsError, read_file
from vard_http._listener.tls.expiry import ExpiryLog, read_validities
from vard_http._util.file_version import FileVersion, file_version
from vard_http._util.logger import Logger

log = Logger("tls")

EXPIRY_CHECK_SECONDS: Final = 10.0
REVOCATION_CHECK_SECONDS: Final = 1.0


class TlsContexts:
    """Provides the server and client context, and reloads them when their files change.

    Unlike in etcd, that includes the CA file. If the new files cannot be used, perhaps because only
    a certificate but not its key has been written so far, the previous ones stay in use. Raises
    TlsError if the initial ones cannot be used. Without `http2`, the server offers only HTTP/1.1.
    """

    def __init__(self, settings: TlsSettings, *, http2: bool = True) -> None:
        self.settings = settings
        self._http2 = http2
        if settings.allowed_cns and settings.allowed_hostnames:
            cns = ",".join(settings.allowed_cns)
            hostnames = ",".join(settings.allowed_hostnames)
            raise TlsError(
                "AllowedCN and AllowedHostname are mutually exclusive"
                f" (cn={quote(cns)}, hostname={quote(hostnames)})"
            )
        self.reload_error = ""
        """Says why the files that were read last are not in use. They would fail a restart."""
        self._expiry_log = ExpiryLog()
        self._loaded = self._read_versions()
        """The current contexts were built from these versions of the files."""
        self._attempted = self._loaded
        """These versions were read last, and may have been unusable."""
        try:
            self._server, self._client = self._build()
        except OSError as error:
            raise TlsError(error.strerror) from error

    def server_context(self) -> Context:
        """Returns the current context for an incoming connection."""
        self._reload_if_changed()
        return self._server

    def client_context(self) -> Context:
        """Returns the current context for an outgoing connection."""
        self._reload_if_changed()
        if self._client is None:
            self._client = self._build_client()
        return self._client

    def report_unusable_client_certificate(self) -> None:
        """Logs an error if a peer with the same settings would reject the certificate's usages."""
        if self.settings.requires_client_cert:
            files = self.client_context().files
            if problem := client_usage_problem(files.certificate):
                log.error(
                    f"peers will reject this certificate: it {problem}; issue it again",
                    path=files.cert_file,
                )

    def validities(self) -> dict[str, Validity]:
        """Maps each file to its first certificate to expire. An unusable new file is ignored."""
        self._reload_if_changed()
        return self._validities

    async def watch_expiry(self) -> None:
        """Keeps warning of expiry in the log. Returns at once if there are no certificates."""
        while self._validities:
            await asyncio.sleep(EXPIRY_CHECK_SECONDS)
            self._expiry_log.check(self.validities())

    def revoked_serials(self) -> frozenset[int]:
        """Returns what the revocation list holds now. Raises OSError or ValueError."""
        return _revoked_serials(self.settings.crl_file, file_version(self.settings.crl_file))

    def revoked_for_open_connections(self) -> frozenset[int]:
        """Works like `revoked_serials`, but returns nothing for an unusable list.

        The file may be half written, which must not disconnect everybody.
        """
        try:
            return self.revoked_serials()
        except OSError, ValueError:
            return frozenset()

    def _reload_if_changed(self) -> None:
        versions = self._read_versions()
        if versions == self._attempted:
            return
        self._attempted = versions
        try:
            self._server, self._client = self._build()
        except (OSError, TlsError) as error:
            self.reload_error = str(error.args[-1])
            log.warning(f"keeping the current certificate: {self.reload_error}")
            return
        self.reload_error = ""
        changed = {path for path, version in versions.items() if version != self._loaded[path]}
        self._loaded = versions
        settings = self.settings
        if changed & {settings.cert_file, settings.key_file}:
            log.info("certificate renewed", path=settings.cert_file)
        if changed & {settings.client_cert_file, settings.client_key_file}:
            log.info("certificate renewed", path=settings.client_cert_file)
        if settings.trusted_ca_file in changed:
            log.info("trusted CAs reloaded", path=settings.trusted_ca_file)

    def _read_versions(self) -> dict[str, FileVersion]:
        settings = self.settings
        paths = (
            settings.cert_file,
            settings.key_file,
            settings.client_cert_file,
            settings.client_key_file,
            settings.trusted_ca_file,
        )
        return {path: file_version(path) for path in paths if path}

    def _build(self) -> tuple[Context, Context | None]:
        """Returns the server context and, if it depends on files, the client context.

        Otherwise that is built on first use, because loading the system's CAs takes 40 ms.
        """
        settings = self.settings
        authorities = read_file(settings.trusted_ca_file) if settings.trusted_ca_file else b""
        server = contexts.server_context(settings, authorities, self._check_peer)
        if not self._http2:
            server.set_alpn_protocols(["http/1.1"])
        has_files = settings.cert_file or settings.client_cert_file or settings.trusted_ca_file
        client = self._build_client(authorities) if has_files else None
        for cert_file, key_file in (
            (settings.cert_file, settings.key_file),
            (settings.client_cert_file, settings.client_key_file),
        ):
            if not (cert_file and authorities):
                continue
            if same_subject.is_mistaken_for_self_signed(cert_file, key_file, authorities):
                log.error(same_subject.EXPLANATION, path=cert_file)
        self._validities = read_validities(settings)
        self._expiry_log.check(self._validities)
        return server, client

    def _build_client(self, authorities: bytes = b"") -> Context:
        context = contexts.client_context(self.settings, authorities, self._check_peer)
        if self.settings.crl_file:
            context.on_connected = self._end_when_revoked
        return context

    def _end_when_revoked(self, connection: asyncio.Transport) -> None:
        """Keeps checking an outgoing connection until it closes. `TlsServer` checks the others."""
        serials = presented_serials(connection.get_extra_info("ssl_object"))
        loop = asyncio.get_running_loop()

        def check() -> None:
            if connection.is_closing():
                return
            if self.revoked_for_open_connections().isdisjoint(serials):
                loop.call_later(REVOCATION_CHECK_SECONDS, check)
            else:
                connection.abort()

        loop.call_later(REVOCATION_CHECK_SECONDS, check)

    def _check_peer(self, session: Session) -> None:
        """Raises HandshakeFailed if the certificate has the wrong name or is revoked."""
        self._check_name(session)
        path = self.settings.crl_file
        if not path:
            return
        try:
            serials = presented_serials(session)
            revoked = self.revoked_serials()
        except (OSError, ValueError) as error:
            raise HandshakeFailed(
                f"no usable revocation list: {error.args[-1]}; replace {path}"
            ) from error
        for serial in serials:  # As in etcd, the issuer is not compared.
            if serial in revoked:
                raise HandshakeFailed(
                    f"certificate serial {serial:x} revoked by {path}; issue a new certificate"
                )

    def _check_name(self, session: Session) -> None:
        """Raises HandshakeFailed unless the certificate has an allowed CN or host name, if any."""
        certificate = session.getpeercert() or {}
        cns = self.settings.allowed_cns
        hostnames = self.settings.allowed_hostnames
        if cns and common_name(certificate) not in cns:
            raise HandshakeFailed(
                f"common name {quote(common_name(certificate))} is not allowed; use a certificate"
                f" for {' or '.join(cns)}, or change --peer-cert-allowed-cn or"
                " --client-cert-allowed-cn"
            )
        if hostnames and not any(is_valid_for(certificate, name) for name in hostnames):
            allowed = " or ".join(map(quote, hostnames))
            raise HandshakeFailed(
                f"the certificate is not valid for {allowed} ({describe_certificate(certificate)});"
                " issue it again, or change --peer-cert-allowed-hostname or"
                " --client-cert-allowed-hostname"
            )


@lru_cache(maxsize=4)
def _revoked_serials(path: str, _: FileVersion) -> frozenset[int]:
    """Reads the revocation lists in a file, once per version. Raises OSError or ValueError."""
    return parse_revoked_serials(read_file(path))


def parse_revoked_serials(data: bytes) -> frozenset[int]:
    """Returns the serial numbers in all revocation lists of a file. Raises ValueError."""
    from cryptography import x509  # Imported late: it takes 8 MB, and most members never need it.

    if problem := pem.describe_encoding(data):
        raise ValueError(f"the file {problem}")
    lists = [block.der for block in pem.parse_blocks(data) if block.label == "X509 CRL"]
    # A file without PEM blocks is one list in DER.
    parsed = map(x509.load_der_x509_crl, lists or [data])
    return frozenset(entry.serial_number for crl in parsed for entry in crl)


def presented_serials(session: Session) -> list[int]:
    """Returns the serial numbers of all certificates that the peer sent."""
    from cryptography import x509

    chain = session.get_unverified_chain()
    return [x509.load_der_x509_certificate(der).serial_number for der in chain]

"""Keeps the TLS contexts for clients or for peers up to date, and checks peer certificates.

Besides verifying the chain, it enforces the allowed name and the revocation list, as etcd's
pkg/transport does.
"""

import os
import ssl
from functools import lru_cache
from typing import Any

from vard_http.config.model import TlsSettings
from vard_http.gocompat.govalues import quote
from vard_http.logger import Logger
from vard_http.net.tls import contexts
from vard_http.net.tls.contexts import Context, HandshakeFailed, TlsError, read_file
from vard_http.net.tls.names import (
    common_name,
    is_valid_for,
)

log = Logger("tls")


FileVersion = tuple[int, int, int, int] | None
"""A FileVersion is a file's inode, size, mtime and ctime, or None if the file is missing."""


class TlsContexts:
    """Provides the server and client context, and reloads the certificate when its files change.

    As in etcd, the CA file is not reloaded. If a new certificate and key cannot be used, perhaps
    because only one has been written so far, the previous pair stays in use. Raises TlsError if the
    initial pair cannot be used.
    """

    def __init__(self, settings: TlsSettings) -> None:
        self.settings = settings
        if settings.allowed_cns and settings.allowed_hostnames:
            cns, hostnames = ",".join(settings.allowed_cns), ",".join(settings.allowed_hostnames)
            raise TlsError(
                "AllowedCN and AllowedHostname are mutually exclusive"
                f" (cn={quote(cns)}, hostname={quote(hostnames)})"
            )
        self._versions = self._read_versions()
        try:
            ca_file = settings.trusted_ca_file
            self._authorities = read_file(ca_file) if ca_file else b""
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

    def _reload_if_changed(self) -> None:
        versions = self._read_versions()
        if versions == self._versions:
            return
        self._versions = versions
        try:
            self._server, self._client = self._build()
        except (OSError, TlsError) as error:
            log.warning(f"keeping the current certificate: {error.args[-1]}")
        else:
            log.info("certificate renewed", path=self.settings.cert_file)

    def _read_versions(self) -> tuple[FileVersion, FileVersion]:
        return file_version(self.settings.cert_file), file_version(self.settings.key_file)

    def _build(self) -> tuple[Context, Context | None]:
        """Returns the server context and, if it depends on files, the client context.

        Otherwise that is built on first use, because loading the system's CAs takes 40 ms.
        """
        settings = self.settings
        server = contexts.server_context(settings, self._authorities, self._check_client)
        has_files = settings.cert_file or settings.trusted_ca_file
        return server, self._build_client() if has_files else None

    def _build_client(self) -> Context:
        return contexts.client_context(self.settings, self._authorities, self._check_name)

    def _check_client(self, session: ssl.SSLObject) -> None:
        """Raises HandshakeFailed if the certificate has the wrong name or is revoked."""
        self._check_name(session)
        path = self.settings.crl_file
        if not path:
            return
        try:
            serials = presented_serials(session)
            crl = _load_crl(path, file_version(path))
        except (OSError, ValueError) as error:
            raise HandshakeFailed(f"no usable revocation list: {error.args[-1]}") from error
        for serial in serials:  # As in etcd, the issuer is not compared.
            if crl.get_revoked_certificate_by_serial_number(serial) is not None:
                raise HandshakeFailed(f"certificate serial {serial:x} revoked")

    def _check_name(self, session: ssl.SSLObject) -> None:
        """Raises HandshakeFailed unless the certificate has an allowed CN or host name, if any."""
        certificate = session.getpeercert() or {}
        cns = self.settings.allowed_cns
        hostnames = self.settings.allowed_hostnames
        if cns and common_name(certificate) not in cns:
            raise HandshakeFailed(f"common name {quote(common_name(certificate))} is not allowed")
        if hostnames and not any(is_valid_for(certificate, name) for name in hostnames):
            allowed = " or ".join(map(quote, hostnames))
            raise HandshakeFailed(f"the certificate is not valid for {allowed}")


@lru_cache(maxsize=4)
def _load_crl(path: str, _: FileVersion) -> Any:
    """Parses a revocation list, once per version of the file. Raises OSError or ValueError."""
    from cryptography import x509  # Imported late: it takes 8 MB, and most members never need it.

    data = read_file(path)
    is_pem = data.lstrip().startswith(b"-----BEGIN")
    return x509.load_pem_x509_crl(data) if is_pem else x509.load_der_x509_crl(data)


def presented_serials(session: ssl.SSLObject) -> list[int]:
    """Returns the serial numbers of all certificates that the peer sent."""
    from cryptography import x509

    if hasattr(session, "get_unverified_chain"):
        chain = session.get_unverified_chain()
    else:
        # Before Python 3.13, the chain is available only on the private inner object.
        inner: Any = session._sslobj  # type: ignore[attr-defined]
        sent = inner.get_unverified_chain() or []
        chain = [ssl.PEM_cert_to_DER_cert(cert.public_bytes()) for cert in sent]
    return [x509.load_der_x509_certificate(der).serial_number for der in chain]


def file_version(path: str) -> FileVersion:
    """Returns a value that changes when the file is written or replaced (None if missing)."""
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns

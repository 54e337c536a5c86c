"""The TLS of one side: its contexts, kept up to date, and whose certificates it accepts.

The rules for names are those of Go's crypto/x509 and of etcd's pkg/transport.
"""

import os
import ssl
from functools import lru_cache
from typing import Any

import structlog

from vard_http.config.model import TlsSettings
from vard_http.gocompat.govalues import quote
from vard_http.net.tls import contexts
from vard_http.net.tls.contexts import Context, HandshakeFailed, TlsError, read_file
from vard_http.net.tls.names import (
    common_name,
    is_valid_for,
)

log = structlog.get_logger("tls")


FileVersion = tuple[int, int, int, int] | None


class TlsContexts:
    """Certificate and key are read again when they change; the CA file is not, as in etcd.

    A pair that cannot be used, perhaps because only one of its files has been written so far, does
    no harm: the one before it stays. Raises TlsError if the first one cannot be used.
    """

    def __init__(self, settings: TlsSettings) -> None:
        self.settings = settings
        if settings.allowed_cn and settings.allowed_hostname:
            raise TlsError(
                "AllowedCN and AllowedHostname are mutually exclusive"
                f" (cn={quote(settings.allowed_cn)}, hostname={quote(settings.allowed_hostname)})"
            )
        self._versions = self._read_versions()
        try:
            ca_file = settings.trusted_ca_file
            self._authorities = read_file(ca_file) if ca_file else b""
            self._server, self._client = self._build()
        except OSError as error:
            raise TlsError(error.strerror) from error

    def server_context(self) -> Context:
        """For a connection that comes in now."""
        self._reload_if_changed()
        return self._server

    def client_context(self) -> Context:
        """For a connection that is opened now."""
        self._reload_if_changed()
        return self._client

    def _reload_if_changed(self) -> None:
        versions = self._read_versions()
        if versions == self._versions:
            return
        self._versions = versions
        try:
            self._server, self._client = self._build()
        except (OSError, TlsError) as error:
            log.warning(f"the certificate in use stays: {error.args[-1]}")
        else:
            log.info("certificate renewed", path=self.settings.cert_file)

    def _read_versions(self) -> tuple[FileVersion, FileVersion]:
        return file_version(self.settings.cert_file), file_version(self.settings.key_file)

    def _build(self) -> tuple[Context, Context]:
        settings, authorities = self.settings, self._authorities
        return (
            contexts.server_context(settings, authorities, self._check_client),
            contexts.client_context(settings, authorities, self._check_name),
        )

    def _check_client(self, session: ssl.SSLObject) -> None:
        self._check_name(session)
        if not (path := self.settings.crl_file):
            return
        try:
            serials, listed = presented_serials(session), _load_crl(path, file_version(path))
        except (OSError, ValueError) as error:
            raise HandshakeFailed(f"no usable revocation list: {error.args[-1]}") from error
        for serial in serials:  # as in etcd, whoever has issued it
            if listed.get_revoked_certificate_by_serial_number(serial) is not None:
                raise HandshakeFailed(f"certificate serial {serial:x} revoked")

    def _check_name(self, session: ssl.SSLObject) -> None:
        certificate = session.getpeercert() or {}
        cn, hostname = self.settings.allowed_cn, self.settings.allowed_hostname
        if cn and common_name(certificate) != cn:
            raise HandshakeFailed(f"the certificate is that of {quote(common_name(certificate))}")
        if hostname and not is_valid_for(certificate, hostname):
            raise HandshakeFailed(f"the certificate is not valid for {quote(hostname)}")


@lru_cache(maxsize=4)
def _load_crl(path: str, _: FileVersion) -> Any:
    """The list in a file, read once for each version of it. Raises OSError, ValueError."""
    from cryptography import x509  # it takes 8 MB, and most members never need it

    data = read_file(path)
    is_pem = data.lstrip().startswith(b"-----BEGIN")
    return x509.load_pem_x509_crl(data) if is_pem else x509.load_der_x509_crl(data)


def presented_serials(session: ssl.SSLObject) -> list[int]:
    """The serial numbers of all certificates that the other end has sent."""
    from cryptography import x509

    if hasattr(session, "get_unverified_chain"):
        chain = session.get_unverified_chain()
    else:
        # Python 3.13 made public, as bytes, what the versions before it have on the inner object.
        inner: Any = session._sslobj  # type: ignore[attr-defined]
        sent = inner.get_unverified_chain() or []
        chain = [ssl.PEM_cert_to_DER_cert(one.public_bytes()) for one in sent]
    return [x509.load_der_x509_certificate(one).serial_number for one in chain]


def file_version(path: str) -> FileVersion:
    """Another one once the file was written to or replaced; None while there is no such file."""
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns

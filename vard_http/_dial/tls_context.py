"""Builds ssl contexts that accept the files and the servers that Go programs accept.

Clients and members both use it. Unlike `ssl.create_default_context`, it verifies certificates
without the strict X.509 checks.
"""

import contextlib
import os
import pathlib
import ssl
from collections.abc import Callable, Iterator
from typing import Any, Final, Self, cast

from vard_http._dial import pem
from vard_http._dial.hostnames import describe_certificate, is_valid_for
from vard_http._dial.system_roots import load_system_roots
from vard_http._dial.tls_errors import (
    UNKNOWN_FILES,
    describe_missing_block,
    describe_tls_error,
)
from vard_http._util import system

type Path = str | os.PathLike[str]
type Session = ssl.SSLObject | ssl.SSLSocket

_HOSTNAME_MISMATCH: Final = 62  # This is OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH.


class _VerifiedObject(ssl.SSLObject):
    """Verifies the server after the handshake of a connection in an event loop."""

    def do_handshake(self) -> None:
        try:
            super().do_handshake()
            cast(ClientContext, self.context).verify_peer(self)
        except ssl.SSLError as error:
            self._explain(error)
            raise

    def read(self, len: int = 1024, buffer: Any = None) -> Any:
        """Reads decrypted bytes, and adds an explanation to a TLS error.

        In TLS 1.3, the rejection of a client's certificate arrives after the handshake.
        """
        try:
            return super().read(len, buffer)
        except ssl.SSLError as error:
            self._explain(error)
            raise

    def _explain(self, error: ssl.SSLError) -> None:
        if error.errno == ssl.SSL_ERROR_SSL:
            error.strerror = describe_tls_error(error, cast(ClientContext, self.context).files)


class _VerifiedSocket(ssl.SSLSocket):
    """Verifies the server after the handshake of a blocking connection."""

    def do_handshake(self, block: bool = False) -> None:
        super().do_handshake(block)
        cast(ClientContext, self.context).verify_peer(self)


class ClientContext(ssl.SSLContext):
    """Extends the context for outgoing connections to match host names by Go's rules."""

    sslobject_class: type[ssl.SSLObject] = _VerifiedObject
    sslsocket_class = _VerifiedSocket
    files = UNKNOWN_FILES
    server_name: str | None = None
    """If it is set, a certificate must be valid for this name instead of the host's."""

    check_hostname = True
    """Hides the inherited property, and controls `verify_peer` instead of OpenSSL's check."""

    def __new__(cls) -> Self:
        context = super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)
        inherited: Any = ssl.SSLContext.check_hostname
        inherited.__set__(context, False)
        return context

    def verify_peer(self, session: Session) -> None:
        """Raises SSLCertVerificationError unless the certificate is valid for the server's name."""
        host = self.server_name or session.server_hostname or ""
        certificate = session.getpeercert() or {}
        by_common_name = self.hostname_checks_common_name
        if not self.check_hostname or is_valid_for(
            certificate, host, by_common_name=by_common_name
        ):
            return
        details = describe_certificate(certificate)
        reason = f"Hostname mismatch, certificate is not valid for {host!r} ({details})."
        error = ssl.SSLCertVerificationError(
            ssl.SSL_ERROR_SSL, f"certificate verify failed: {reason}"
        )
        error.reason = "CERTIFICATE_VERIFY_FAILED"
        error.verify_code = _HOSTNAME_MISMATCH
        error.verify_message = reason
        raise error


def load_authorities(
    context: ssl.SSLContext, bundle: bytes | None, purpose: ssl.Purpose, path: str = ""
) -> None:
    """Trusts the certificates in `bundle`, or else the system's. Raises SSLError.

    As in Go, an intermediate authority suffices. Errors name `path` as the file of `bundle`.
    """
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if bundle is None:
        load_system_roots(context, purpose)
        return
    if problem := describe_missing_block(bundle, "CERTIFICATE"):
        raise ssl.SSLError(ssl.SSL_ERROR_SSL, f"trusted CA file {path} {problem}")
    try:
        context.load_verify_locations(cadata=pem.certificates(bundle))
    except ssl.SSLError as error:
        error.strerror = f"trusted CA file {path} has a damaged certificate; copy it again"
        raise


def load_key_pair(
    context: ssl.SSLContext,
    cert_file: Path,
    key_file: Path | None,
    password: Callable[[], str] | None = None,
) -> bytes:
    """Loads the certificate that `context` presents. Without `key_file`, the key is in `cert_file`.

    Returns the content of `cert_file`. Raises OSError or SSLError.
    """
    key_file = key_file or cert_file
    # OpenSSL would not say which file it could not read. A pipe can be read only once.
    contents = {path: pathlib.Path(path).read_bytes() for path in (cert_file, key_file)}
    try:
        with (
            _normalized(cert_file, contents[cert_file]) as certificate,
            _normalized(key_file, contents[key_file]) as key,
        ):
            context.load_cert_chain(certificate, key, password)
    except OSError as error:
        problem = _describe_key_pair(contents[cert_file], contents[key_file], error)
        message = f"certificate {cert_file} with key {key_file}: {problem}"
        failure = error if isinstance(error, ssl.SSLError) else ssl.SSLError(ssl.SSL_ERROR_SSL, "")
        failure.strerror = message
        raise failure from None
    return contents[cert_file]


def _describe_key_pair(certificate: bytes, key: bytes, error: OSError) -> str:
    if problem := describe_missing_block(certificate, "CERTIFICATE"):
        return f"the certificate file {problem}"
    if problem := describe_missing_block(key, "PRIVATE KEY"):
        return f"the key file {problem}"
    if getattr(error, "reason", None) not in (None, "PEM_LIB"):
        return describe_tls_error(error)
    if "ENCRYPTED" in pem.normalize(key):
        return "the key is encrypted; decrypt it with `openssl pkey -in FILE`"
    return "one of the files is damaged; copy both again"


@contextlib.contextmanager
def _normalized(path: Path, content: bytes) -> Iterator[Path]:
    """Yields the path of a copy in strict PEM format, because ssl loads a key only from a path.

    A key must not be copied to a disk, so without Linux's in-memory files this yields `path`.
    """
    descriptor = system.open_in_memory()
    if descriptor is None:
        yield path
        return
    with open(descriptor, "wb", buffering=0) as copy:
        copy.write(pem.normalize(content).encode())
        yield system.descriptor_path(descriptor)

"""Builds ssl contexts that accept the files and the servers that Go programs accept.

Clients and members both use it. Unlike `ssl.create_default_context`, it verifies certificates in
the same way on every version of Python, without the strict X.509 checks that 3.13 enables.
"""

import contextlib
import os
import ssl
from collections.abc import Callable, Iterator
from typing import Any, Final, Self, TypeAlias, cast

from vard_http.dial import pem
from vard_http.dial.hostnames import is_valid_for

Path: TypeAlias = str | os.PathLike[str]
Session: TypeAlias = ssl.SSLObject | ssl.SSLSocket

_MFD_CLOEXEC: Final = 1

_OPEN_FILES_DIRECTORY: Final = "/proc/self/fd"
_HOSTNAME_MISMATCH: Final = 62  # This is OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH.


class _VerifiedObject(ssl.SSLObject):
    """Verifies the server after the handshake of a connection in an event loop."""

    def do_handshake(self) -> None:
        super().do_handshake()
        cast(ClientContext, self.context).verify_peer(self)


class _VerifiedSocket(ssl.SSLSocket):
    """Verifies the server after the handshake of a blocking connection."""

    def do_handshake(self, block: bool = False) -> None:
        super().do_handshake(block)
        cast(ClientContext, self.context).verify_peer(self)


class ClientContext(ssl.SSLContext):
    """Extends the context for outgoing connections to match host names by Go's rules."""

    sslobject_class: type[ssl.SSLObject] = _VerifiedObject
    sslsocket_class = _VerifiedSocket

    check_hostname = True
    """Hides the inherited property, and controls `verify_peer` instead of OpenSSL's check."""

    def __new__(cls) -> Self:
        context = super().__new__(cls, ssl.PROTOCOL_TLS_CLIENT)
        inherited: Any = ssl.SSLContext.check_hostname
        inherited.__set__(context, False)
        return context

    def verify_peer(self, session: Session) -> None:
        """Raises SSLCertVerificationError unless the certificate is valid for the server's name."""
        host = session.server_hostname or ""
        certificate = session.getpeercert() or {}
        by_common_name = self.hostname_checks_common_name
        if not self.check_hostname or is_valid_for(
            certificate, host, by_common_name=by_common_name
        ):
            return
        reason = f"Hostname mismatch, certificate is not valid for {host!r}."
        error = ssl.SSLCertVerificationError(
            ssl.SSL_ERROR_SSL, f"certificate verify failed: {reason}"
        )
        error.reason = "CERTIFICATE_VERIFY_FAILED"
        error.verify_code = _HOSTNAME_MISMATCH
        error.verify_message = reason
        raise error


def load_authorities(context: ssl.SSLContext, bundle: bytes | None, purpose: ssl.Purpose) -> None:
    """Trusts the certificates in `bundle`, or else the system's. Raises SSLError.

    As in Go, an intermediate authority suffices.
    """
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if bundle is None:
        context.load_default_certs(purpose)
    elif certificates := pem.certificates(bundle):
        context.load_verify_locations(cadata=certificates)
    else:
        raise ssl.SSLError(ssl.SSL_ERROR_SSL, "no certificate in PEM format")


def load_key_pair(
    context: ssl.SSLContext,
    cert_file: Path,
    key_file: Path | None,
    password: Callable[[], str] | None = None,
) -> None:
    """Loads the certificate that `context` presents. Without `key_file`, the key is in `cert_file`.

    Raises OSError or SSLError.
    """
    with _normalized(cert_file) as certificate, _normalized(key_file or cert_file) as key:
        context.load_cert_chain(certificate, key, password)


@contextlib.contextmanager
def _normalized(path: Path) -> Iterator[Path]:
    """Yields the path of a copy in strict PEM format, because ssl loads a key only from a path.

    A key must not be copied to a disk, so without Linux's in-memory files this yields `path`.
    """
    with open(path, "rb") as file:  # OpenSSL would not say which file it could not read.
        text = pem.normalize(file.read())
    descriptor = _create_memory_file() if os.path.isdir(_OPEN_FILES_DIRECTORY) else -1
    if descriptor < 0:
        yield path
        return
    with open(descriptor, "wb", buffering=0) as copy:
        copy.write(text.encode())
        yield f"{_OPEN_FILES_DIRECTORY}/{copy.fileno()}"


def _create_memory_file() -> int:
    """Returns its descriptor, or -1 if the system has no such files."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("pem")
    # A Python that was built against an old C library, such as conda-forge's, lacks the function.
    import ctypes

    create = getattr(ctypes.CDLL(None), "memfd_create", None)
    return -1 if create is None else int(create(b"pem", _MFD_CLOEXEC))

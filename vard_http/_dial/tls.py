"""`Tls`, the certificate files that a client uses for https endpoints."""

import contextlib
import os
import pathlib
import ssl
from dataclasses import dataclass
from typing import Final

from vard_http._dial.tls_context import ClientContext, load_authorities, load_key_pair
from vard_http._dial.tls_errors import OwnFiles
from vard_http._util.file_version import FileVersion, file_version

type Path = str | os.PathLike[str]


@dataclass(frozen=True, slots=True)
class Tls:
    """Names the PEM files of a client.

    `ca` verifies the servers; with None the system's authorities do. `cert` and `key` identify the
    client. `verify=False` accepts any server, and therefore also a man in the middle. With
    `server_name`, a server's certificate must be valid for that name instead of the URL's host.

    A client uses renewed files for its next connection.
    """

    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    verify: bool = True
    server_name: str | None = None

    def context(self) -> ssl.SSLContext:
        """Loads the files into an SSLContext.

        Raises OSError or ssl.SSLError for an unreadable file, and ValueError for a key without a
        certificate.
        """
        if self.key is not None and self.cert is None:
            raise ValueError("a private key requires its certificate")
        context = ClientContext()
        context.server_name = self.server_name
        certificate = b"" if self.cert is None else load_key_pair(context, self.cert, self.key)
        context.files = OwnFiles(os.fspath(self.cert or ""), os.fspath(self.ca or ""), certificate)
        bundle = None if self.ca is None else pathlib.Path(self.ca).read_bytes()
        load_authorities(context, bundle, ssl.Purpose.SERVER_AUTH, context.files.ca_file)
        if not self.verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


class CurrentContext:
    """Provides the context of a `Tls`, and loads its files again when they have changed.

    Raises like `Tls.context` if the first files are unusable. Later ones may be half written, so
    the previous context then stays in use until they change again.
    """

    def __init__(self, tls: Tls) -> None:
        self._tls = tls
        self._versions = self._read_versions()
        self._context = tls.context()

    def __call__(self) -> ssl.SSLContext:
        versions = self._read_versions()
        # A pipe can be read only once, and a second attempt might block.
        if versions != self._versions and all(map(os.path.isfile, versions)):
            with contextlib.suppress(OSError):
                self._context = self._tls.context()
            self._versions = versions
        return self._context

    def _read_versions(self) -> dict[Path, FileVersion]:
        paths = (self._tls.ca, self._tls.cert, self._tls.key)
        return {path: file_version(path) for path in paths if path is not None}


SYSTEM_TLS: Final = Tls()
"""Trusts the system's authorities and presents no certificate."""

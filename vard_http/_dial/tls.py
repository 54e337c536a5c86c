"""`Tls`, the certificate files that a client uses for https endpoints."""

import os
import pathlib
import ssl
from dataclasses import dataclass
from typing import Final

from vard_http._dial.tls_context import ClientContext, load_authorities, load_key_pair
from vard_http._dial.tls_errors import OwnFiles

type Path = str | os.PathLike[str]


@dataclass(frozen=True, slots=True)
class Tls:
    """Names the PEM files of a client.

    `ca` verifies the servers; with None the system's authorities do. `cert` and `key` identify the
    client. `verify=False` accepts any server, and therefore also a man in the middle. With
    `server_name`, a server's certificate must be valid for that name instead of the URL's host.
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


SYSTEM_TLS: Final = Tls()
"""Trusts the system's authorities and presents no certificate."""

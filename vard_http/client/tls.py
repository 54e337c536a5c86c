"""This module defines `Tls`, the certificate files that a client uses for https endpoints."""

import os
import ssl
from dataclasses import dataclass
from typing import TypeAlias

Path: TypeAlias = str | os.PathLike[str]


@dataclass(frozen=True, slots=True)
class Tls:
    """Names the PEM files of a client.

    `ca` verifies the servers; with None the system's authorities do. `cert` and `key` identify the
    client. `verify=False` accepts any server, and therefore also a man in the middle.
    """

    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    verify: bool = True

    def context(self) -> ssl.SSLContext:
        """Loads the files into an SSLContext.

        Raises OSError or ssl.SSLError for an unreadable file, and ValueError for a key without a
        certificate.
        """
        if self.key is not None and self.cert is None:
            raise ValueError("a private key requires its certificate")
        for path in (self.cert, self.key, self.ca):
            if path is not None:
                open(path, "rb").close()  # OpenSSL does not say which file it could not read
        context = ssl.create_default_context(cafile=self.ca)
        if self.cert is not None:
            context.load_cert_chain(self.cert, self.key)
        if not self.verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context

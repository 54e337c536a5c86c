"""How members are reached: TLS, and who asks."""

from __future__ import annotations

import base64
import ssl
from dataclasses import dataclass
from os import PathLike
from typing import TypeAlias

Path: TypeAlias = str | PathLike[str]


@dataclass(frozen=True, slots=True)
class Tls:
    """PEM files: `ca` to check servers by (None: the system's), `cert` and `key` to be known by.

    `verify=False` accepts any server, and so anybody who stands between.
    """

    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    verify: bool = True

    def context(self) -> ssl.SSLContext:
        """Raises OSError or ssl.SSLError for files that cannot be read, ValueError for a key
        without a certificate."""
        if self.key is not None and self.cert is None:
            raise ValueError("a key is of no use without its certificate")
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


def basic(username: str | None, password: str | None) -> str | None:
    """The Authorization field, None without a user. Raises ValueError for a name with a colon."""
    if username is None:
        if password is not None:
            raise ValueError("a password needs a username")
        return None
    if not username or ":" in username:
        raise ValueError(f"a user's name is not empty and has no colon: {username!r}")
    return "Basic " + base64.b64encode(f"{username}:{password or ''}".encode()).decode()

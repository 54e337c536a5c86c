"""Finds the authorities that a Go program trusts when it is given no CA file.

Go reads every file in the system's certificate directories. OpenSSL finds only those that have a
link named after their hash, which a file that is mounted into a container lacks.
"""

import contextlib
import os
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from vard_http._dial import pem

BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
"""The first of these that exists is read, unless SSL_CERT_FILE names another."""

DIRECTORIES: Final = ("/etc/ssl/certs", "/etc/pki/tls/certs")
"""All of these are read, unless SSL_CERT_DIR lists others."""


def load_system_roots(context: ssl.SSLContext, purpose: ssl.Purpose) -> None:
    """Trusts what OpenSSL or Go would. As in Go, what cannot be read or parsed is skipped."""
    context.load_default_certs(purpose)
    loaded = set(context.get_ca_certs(binary_form=True))
    for content in _distinct_contents():
        for block in pem.parse_blocks(content):
            if block.label == "CERTIFICATE" and block.der and block.der not in loaded:
                loaded.add(block.der)
                with contextlib.suppress(ssl.SSLError):
                    context.load_verify_locations(cadata=block.der)


def _distinct_contents() -> set[bytes]:
    contents = set()
    for path in _paths():
        with contextlib.suppress(OSError):
            if path.is_file():  # Reading a pipe would block.
                contents.add(path.read_bytes())
    return contents


def _paths() -> Iterator[Path]:
    if bundle := os.environ.get("SSL_CERT_FILE") or next(filter(os.path.exists, BUNDLES), None):
        yield Path(bundle)
    listed = os.environ.get("SSL_CERT_DIR")
    for directory in filter(None, listed.split(":")) if listed else DIRECTORIES:
        with contextlib.suppress(OSError):
            yield from Path(directory).iterdir()

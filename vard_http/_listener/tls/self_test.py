"""Tries certificates in TLS handshakes in memory.

Open connections outlast a change of the files, so a bad one would show only at a restart.
"""

import contextlib
import ssl
from collections.abc import Iterable
from typing import Final

from vard_http._config.urls import address_of, scheme_of
from vard_http._gocompat.host_port import split_host_port
from vard_http._listener.tls.security import TlsContexts
from vard_http._util.file_version import FileVersion, file_version

_ROUND_TRIPS: Final = 3
"""TLS 1.2 needs this many until both ends have finished."""


def tls_hosts(urls: Iterable[str]) -> list[str]:
    return [split_host_port(address_of(url))[0] for url in urls if scheme_of(url) == "https"]


def shake_hands(server: TlsContexts, client: TlsContexts, host: str) -> None:
    """Runs a TLS handshake in memory. Raises ssl.SSLError if either end rejects the other."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    ends = (
        client.client_context().wrap_bio(to_client, to_server, server_hostname=host),
        server.server_context().wrap_bio(to_server, to_client, server_side=True),
    )
    for end in ends * _ROUND_TRIPS:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()


class SelfTest:
    """Finds out whether a peer with the same settings would accept this member."""

    def __init__(self, tls: TlsContexts) -> None:
        self._tls = tls
        self._passed: tuple[ssl.SSLContext, FileVersion, list[str]] | None = None
        """Handshakes block the event loop, so a success counts until the files or hosts change."""

    def find_problem(self, urls: Iterable[str]) -> str:
        """Returns why reloading the files or a handshake for `urls` fails, or "" on success."""
        context = self._tls.server_context()
        if self._tls.reload_error:
            return self._tls.reload_error
        hosts = tls_hosts(urls)
        tested = (context, file_version(self._tls.settings.crl_file), hosts)
        if self._tls.settings.cert_file and self._passed != tested:
            try:
                for host in hosts:
                    shake_hands(self._tls, self._tls, host)
            except ssl.SSLError as error:
                return str(error)
            self._passed = tested
        return ""

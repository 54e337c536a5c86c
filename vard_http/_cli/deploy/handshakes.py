"""Rejects certificates that peers or clients would, before they are installed."""

import contextlib
import ssl
from collections.abc import Iterator
from dataclasses import replace

from vard_http._cli.deploy.plan import DeployError
from vard_http._config import Config
from vard_http._config.model import TlsSettings, client_tls_settings, peer_tls_settings
from vard_http._listener.tls import TlsError
from vard_http._listener.tls.security import TlsContexts
from vard_http._listener.tls.self_test import shake_hands, tls_hosts


def check_handshakes(config: Config) -> None:
    """Raises DeployError unless clients, and peers with the same CAs, would accept the member."""
    peer = peer_tls_settings(config)
    if peer.cert_file:
        for host in tls_hosts(config.initial_advertise_peer_urls):
            with _explained(
                f"peers would reject {peer.cert_file}, which must be for {host}, from a CA in"
                " peer-trusted-ca-file, and allow serverAuth and clientAuth"
            ):
                _shake_hands(peer, peer, host)
    client = client_tls_settings(config)
    if client.cert_file:
        # Clients may trust another CA than the one that has issued their own certificates.
        server = TlsSettings(cert_file=client.cert_file, key_file=client.key_file)
        for host in tls_hosts(config.advertise_client_urls):
            with _explained(
                f"clients would reject {client.cert_file}, which must be for {host} and allow"
                " serverAuth"
            ):
                _shake_hands(server, TlsSettings(trusted_ca_file=client.cert_file), host)


def check_against_installed(config: Config, installed_ca_file: str) -> None:
    """Raises DeployError if peers with the installed CAs would reject the new certificate."""
    new = peer_tls_settings(config)
    for host in tls_hosts(config.initial_advertise_peer_urls):
        with _explained(
            f"{new.cert_file} is not from a CA in {installed_ca_file}, so the running peers would"
            " reject it. To change the CA, first append the new one to that file on every member"
        ):
            _shake_hands(new, replace(new, trusted_ca_file=installed_ca_file), host)


@contextlib.contextmanager
def _explained(explanation: str) -> Iterator[None]:
    try:
        yield
    except (ssl.SSLError, TlsError) as error:
        raise DeployError(f"{explanation} ({error})") from None


def _shake_hands(server: TlsSettings, client: TlsSettings, host: str) -> None:
    shake_hands(TlsContexts(server), TlsContexts(client), host)

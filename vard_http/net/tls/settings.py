"""Derives TLS settings from the configuration."""

from collections.abc import Iterable
from pathlib import Path

from vard_http.config import Config
from vard_http.config.model import TlsSettings, client_tls_settings, peer_tls_settings
from vard_http.config.urls import address_of


def client_settings(config: Config) -> TlsSettings:
    """For the listeners that clients use; makes a certificate if `auto-tls` asks for one.

    Raises OSError if it cannot be written.
    """
    return _with_certificate(
        client_tls_settings(config), config, "client", config.listen_client_urls
    )


def peer_settings(config: Config) -> TlsSettings:
    """For both ends of the connections between peers, like `client_settings`."""
    return _with_certificate(peer_tls_settings(config), config, "peer", config.listen_peer_urls)


def _with_certificate(
    given: TlsSettings, config: Config, side: str, urls: Iterable[str]
) -> TlsSettings:
    """As in etcd, a certificate of our own making leaves nothing of the side's other settings."""
    if not given.auto or given.cert_file or given.key_file:
        return given
    from vard_http.net.tls.self_signed import self_signed  # and with it `cryptography`

    hosts = [address_of(url).rpartition(":")[0].strip("[]") for url in urls]
    cert_file, key_file = self_signed(Path(config.data_dir, "fixtures", side), hosts)
    return TlsSettings(
        cert_file=str(cert_file),
        key_file=str(key_file),
        unverified=True,
        cipher_suites=config.cipher_suites,
    )

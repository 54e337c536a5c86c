"""Derives the TLS settings from the configuration, creating a certificate for auto-TLS."""

from collections.abc import Iterable
from pathlib import Path

from vard_http.config import Config
from vard_http.config.model import TlsSettings, client_tls_settings, peer_tls_settings
from vard_http.config.urls import address_of


def client_settings(config: Config) -> TlsSettings:
    """Returns the settings for the client listeners, and creates a certificate for `auto-tls`.

    Raises OSError if the certificate cannot be written.
    """
    return _with_certificate(
        client_tls_settings(config), config, "client", config.listen_client_urls
    )


def peer_settings(config: Config) -> TlsSettings:
    """Returns the settings for both ends of peer connections. See `client_settings`."""
    return _with_certificate(peer_tls_settings(config), config, "peer", config.listen_peer_urls)


def _with_certificate(
    given: TlsSettings, config: Config, side: str, urls: Iterable[str]
) -> TlsSettings:
    """Returns `given`, or settings with a self-signed certificate if auto-TLS applies.

    As in etcd, auto-TLS discards the other settings for that side.
    """
    if not given.auto or given.cert_file or given.key_file:
        return given
    # Imported late, because it loads `cryptography`.
    from vard_http.net.tls.self_signed import self_signed

    hosts = [address_of(url).rpartition(":")[0].strip("[]") for url in urls]
    cert_file, key_file = self_signed(Path(config.data_dir, "fixtures", side), hosts)
    return TlsSettings(
        cert_file=str(cert_file),
        key_file=str(key_file),
        unverified=True,
        cipher_suites=config.cipher_suites,
    )

"""Derives the TLS settings from the configuration, and sets up auto-TLS."""

from collections.abc import Iterable
from pathlib import Path

from vard_http._config import Config
from vard_http._config.model import TlsSettings, client_tls_settings, peer_tls_settings
from vard_http._config.urls import address_of


def client_settings(config: Config) -> TlsSettings:
    """Returns the settings for the client listeners, and creates a certificate for `auto-tls`.

    Raises OSError if the certificate cannot be written.
    """
    urls = (
        *config.listen_client_urls,
        *config.listen_client_http_urls,
        *config.listen_grpc_urls,
        *config.takeover_client_urls,
    )
    return _with_certificate(client_tls_settings(config), config, "client", urls)


def peer_settings(config: Config) -> TlsSettings:
    """Returns the settings for both ends of peer connections. See `client_settings`."""
    return _with_certificate(peer_tls_settings(config), config, "peer", config.listen_peer_urls)


def _with_certificate(
    given: TlsSettings, config: Config, side: str, urls: Iterable[str]
) -> TlsSettings:
    """Returns `given`, or settings with a self-signed certificate if auto-TLS applies.

    As in etcd, auto-TLS discards that side's settings for verifying certificates.
    """
    if not given.auto or given.cert_file or given.key_file:
        return given
    # Imported late, because it loads `cryptography`.
    from vard_http._listener.tls.self_signed import self_signed

    directory = Path(config.data_dir, "fixtures", side)
    hosts = [_host_of(url) for url in urls]
    cert_file, key_file = self_signed(directory, hosts, config.self_signed_cert_validity)
    return TlsSettings(
        cert_file=str(cert_file),
        key_file=str(key_file),
        unverified=True,
        cipher_suites=given.cipher_suites,
        min_version=given.min_version,
        max_version=given.max_version,
    )


def _host_of(url: str) -> str:
    """Returns the host of a listener. That of a Unix socket with a path is this machine."""
    address = address_of(url)
    is_path = "/" in address or ":" not in address
    return "localhost" if is_path else address.rpartition(":")[0].strip("[]")

"""Groups the listen flags by the TLS settings that apply to them."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from vard_http._config.model import Config, TlsSettings, client_tls_settings, peer_tls_settings

PEER_LISTEN_FLAGS: Final = ("listen-peer-urls",)
CLIENT_LISTEN_FLAGS: Final = (
    "listen-client-urls",
    "listen-client-http-urls",
    "listen-grpc-urls",
    "listen-metrics-urls",
    "listen-vard-urls",
    "takeover-client-urls",
)

TLS_SCHEMES: Final = ("https", "unixs", "tls")


class TlsSide(NamedTuple):
    """Holds the TLS settings and listen flags of either the peer side or the client side."""

    name: str
    flag_prefix: str
    tls: TlsSettings
    listen_flags: Sequence[str]


def tls_sides(config: Config) -> Iterator[TlsSide]:
    yield TlsSide("peer", "peer-", peer_tls_settings(config), PEER_LISTEN_FLAGS)
    yield TlsSide("client", "", client_tls_settings(config), CLIENT_LISTEN_FLAGS)


def urls_of(config: Config, name: str) -> Sequence[str]:
    """Returns all URLs in a setting. For `initial-cluster`, those are the URLs of all members."""
    value = getattr(config, name.replace("-", "_"))
    return sum(value.values(), ()) if isinstance(value, Mapping) else tuple(value)

"""Chooses the addresses of an embedded member, and reserves its ports."""

import socket
from collections.abc import Mapping
from contextlib import ExitStack
from typing import Final

from vard_http._config.urls import address_of, scheme_of
from vard_http._gocompat.host_port import split_host_port

LOOPBACK: Final = "127.0.0.1"

DISCOVERY_SETTINGS: Final = ("discovery", "discovery_endpoints", "discovery_srv")

_LOCAL_HOSTS: Final = {"0.0.0.0": LOOPBACK, "[::]": "[::1]"}
"""Maps each wildcard address to an address at which a local client reaches it."""


def with_addresses(settings: Mapping[str, str], reservations: ExitStack) -> dict[str, str]:
    """Returns `settings` with defaults for all URLs, and a free port in place of each port 0.

    The ports stay reserved until `reservations` is closed. Raises OSError.
    """
    result = {
        "listen_client_urls": _default_url(settings, ""),
        "listen_peer_urls": _default_url(settings, "peer_"),
        **settings,
    }
    for keyword, urls in result.items():
        if keyword.startswith("listen_"):
            result[keyword] = ",".join(_with_port(url, reservations) for url in urls.split(","))
    for listened, advertised in (
        ("listen_client_urls", "advertise_client_urls"),
        ("listen_peer_urls", "initial_advertise_peer_urls"),
    ):
        result.setdefault(advertised, ",".join(map(local_url, result[listened].split(","))))
    if not any(settings.get(keyword) for keyword in DISCOVERY_SETTINGS):
        name = result.setdefault("name", "default")
        peer_urls = result["initial_advertise_peer_urls"].split(",")
        result.setdefault("initial_cluster", ",".join(f"{name}={url}" for url in peer_urls))
    return result


def local_url(url: str) -> str:
    """Returns the URL at which a client on this machine reaches a listener on `url`."""
    host, _, port = address_of(url).rpartition(":")
    return f"{scheme_of(url)}://{_LOCAL_HOSTS[host]}:{port}" if host in _LOCAL_HOSTS else url


def _default_url(settings: Mapping[str, str], prefix: str) -> str:
    """Returns a URL with TLS if the settings that start with `prefix` provide a certificate."""
    secure = settings.get(f"{prefix}cert_file") or settings.get(f"{prefix}auto_tls") == "true"
    return f"{'https' if secure else 'http'}://{LOOPBACK}:0"


def _with_port(url: str, reservations: ExitStack) -> str:
    """Replaces a port 0 with a port that no other program is given while the member is down.

    A socket that is bound but does not listen keeps the kernel from assigning its port. The member
    can still listen there, because both sockets have SO_REUSEADDR.
    """
    if not url.endswith(":0") or scheme_of(url) in ("unix", "unixs"):
        return url
    try:
        host, _ = split_host_port(address_of(url))
    except ValueError:
        return url  # The configuration's parser reports this.
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    placeholder = reservations.enter_context(socket.socket(family))
    placeholder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    placeholder.bind(("", 0))
    return f"{url.removesuffix(':0')}:{placeholder.getsockname()[1]}"

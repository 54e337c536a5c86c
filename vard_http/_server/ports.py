"""What the settings imply for a member's ports, and the log lines of its start."""

import os
import re
from collections.abc import Mapping, Sequence
from typing import Final

from vard_http import __version__
from vard_http._config import Config
from vard_http._config.urls import address_of, scheme_of
from vard_http._listener import BoundSocket
from vard_http._listener.listeners import bound_urls
from vard_http._listener.tls import TlsContexts
from vard_http._listener.tls.server import max_handshakes
from vard_http._util import manual
from vard_http._util.logger import Logger

log = Logger("server")

_ALL_ADDRESSES: Final = re.compile(r"//(0\.0\.0\.0|\[::\]):")

VARD_CONNECTION_DIVISOR: Final = 4
"""If vard's protocol is served, it gets this fraction (1/n) of all possible connections."""


def has_tls(config: Config) -> bool:
    """Returns whether any client-facing listener uses TLS."""
    urls = (
        *config.listen_client_urls,
        *config.listen_client_http_urls,
        *config.listen_grpc_urls,
        *config.listen_metrics_urls,
        *config.listen_vard_urls,
        *config.takeover_client_urls,
    )
    return any(scheme_of(url) in ("https", "unixs", "tls") for url in urls)


def divide_connections(available: int, config: Config) -> tuple[int, int]:
    """Returns the connection limits for HTTP clients and for vard's clients."""
    vard_connections = (
        max(1, available // VARD_CONNECTION_DIVISOR) if config.listen_vard_urls else 0
    )
    connections = available - vard_connections
    if has_tls(config):
        # A pending handshake uses two descriptors and is not yet counted as a connection.
        connections -= min(2 * max_handshakes(), connections // 4)
    return min(config.max_connections or connections, connections), vard_connections


def log_start(config: Config) -> None:
    """Logs the first line of a member's process, with what a person needs to find its files."""
    log.info(
        f"vard-http {__version__} is starting",
        name=config.name,
        data_dir=os.path.abspath(config.data_dir),
        manual=str(manual.directory()),
    )


def log_readiness(*sides: TlsContexts) -> None:
    """Logs that the member is ready, as an error if a certificate is not valid now.

    The line always begins as etcd's does, because some wrapper scripts wait for it forever.
    """
    for side in sides:
        for path, validity in side.validities().items():
            if problem := validity.problem():
                log.error(
                    "ready to serve client requests only where this certificate is not needed:"
                    f" it {problem}, so TLS connections that use it fail",
                    path=path,
                )
                return
    log.info("ready to serve client requests")


def log_listeners(sockets: Mapping[str, Sequence[BoundSocket]]) -> None:
    """Logs the client listeners in etcd's wording, which wrapper scripts wait for."""
    for url in bound_urls([*sockets["client"], *sockets["client-http"]]):
        plain = scheme_of(url) in ("http", "unix")
        insecure = "insecure " if plain else ""
        warning = ", this is strongly discouraged!" if plain else ""
        log.info(f"serving {insecure}client requests on {address_of(url)}{warning}", notice=plain)
    for url in bound_urls(sockets["grpc"]):
        log.info(f"serving gRPC requests on {url}")
    for url in bound_urls(sockets["vard"]):
        log.info(f"serving vard's clients on {address_of(url)}")


def log_ui(config: Config, sockets: Mapping[str, Sequence[BoundSocket]]) -> None:
    """Logs an address at which a browser finds the web UI, if there is one."""
    urls = bound_urls(sockets["client-http"] or sockets["client"])
    if not config.listen_client_http_urls:
        # Nobody can open an address that stands for all of the machine's.
        urls = [
            *(url for url in urls if not _ALL_ADDRESSES.search(url)),
            *config.advertise_client_urls,
        ]
    url = next((url for url in urls if scheme_of(url) in ("http", "https")), None)
    if config.enable_ui and url is not None:
        log.info(f"the web UI is at {url}/ui")

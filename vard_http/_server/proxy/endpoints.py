"""Tracks the members to which the proxy can forward requests (v2 contract 17)."""

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import msgspec

from vard_http._config import Config
from vard_http._dial.errors import describe_error
from vard_http._listener.tls import TlsContexts
from vard_http._replica.cluster.join import RemoteMember, request_cluster
from vard_http._util import clocks
from vard_http._util.files import atomic_write
from vard_http._util.logger import Logger
from vard_http._util.randomness import rng

log = Logger("proxy")

MEMBERS_TIMEOUT_SECONDS: Final = 10.0
DEFAULT_REFRESH_INTERVAL_SECONDS: Final = 30.0
FAST_REFRESH_INTERVAL_SECONDS: Final = 1.0
"""Replaces an interval of at least the default length while no endpoint is available."""


class ClusterFile(msgspec.Struct):
    """Stores the members' peer URLs in the format of etcd's proxy."""

    peer_urls: tuple[str, ...] = msgspec.field(name="PeerURLs", default=())


def read_peer_urls(path: Path) -> tuple[str, ...] | None:
    """Returns the stored peer URLs, or None without a file.

    Raises OSError, also if it is malformed.
    """
    try:
        return msgspec.json.decode(path.read_bytes(), type=ClusterFile).peer_urls
    except FileNotFoundError:
        return None
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise OSError(f"{path} is not a proxy's list of peers: {error}") from error


def write_peer_urls(path: Path, peer_urls: Sequence[str]) -> None:
    """Replaces the file atomically. Raises OSError."""
    with atomic_write(path) as file:
        file.write(msgspec.json.encode(ClusterFile(tuple(peer_urls))))


@dataclass(eq=False)
class Upstreams:
    """Holds the members' client URLs, which it learns from their peer URLs.

    Each refresh shuffles them, which spreads the load of many proxies. An endpoint that failed is
    skipped for --proxy-failure-wait. Each refresh also saves `peer_urls` to the file `path`.
    """

    config: Config
    peer_urls: Sequence[str]
    path: Path
    security: TlsContexts
    _unavailable_until: dict[str, float] = field(default_factory=dict)

    def available(self) -> list[str]:
        """Returns the available endpoints in the order in which to try them."""
        now = clocks.monotonic()
        return [url for url, until in self._unavailable_until.items() if until <= now]

    def mark_failed(self, url: str) -> None:
        """Marks an endpoint as unavailable. A repeated failure does not extend the wait."""
        if url in self.available():
            self._unavailable_until[url] = (
                clocks.monotonic() + self.config.proxy_failure_wait / 1000
            )
            log.warning(f"marked endpoint {url} unavailable")

    def replace(self, urls: Iterable[str]) -> None:
        """Replaces the endpoints. As in etcd, all of them start as available."""
        unique = sorted(set(urls))
        self._unavailable_until = dict.fromkeys(rng.sample(unique, len(unique)), 0.0)

    async def refresh_periodically(self) -> None:
        """Refreshes the endpoints until cancelled."""
        logged = False
        while True:
            interval = self.config.proxy_refresh_interval / 1000
            available = self.available()
            if available and not logged:
                logged = True
                log.info("endpoints found", urls=available)
            if not available and interval >= DEFAULT_REFRESH_INTERVAL_SECONDS:
                interval = FAST_REFRESH_INTERVAL_SECONDS
            await asyncio.sleep(interval)
            await self.refresh()

    async def refresh(self) -> None:
        """Adopts the member list of the first peer that responds.

        If none does, no endpoint remains.
        """
        members = await self._fetch_members()
        self.replace(url for member in members for url in member.client_urls)
        peer_urls = tuple(sorted({url for member in members for url in member.peer_urls}))
        if not peer_urls:
            return
        try:
            write_peer_urls(self.path, peer_urls)
        except OSError as error:
            log.warning(f"error on writing urls: {error}")
            return
        if peer_urls != self.peer_urls:
            log.info("updated peer urls in cluster file", old=self.peer_urls, new=peer_urls)
        self.peer_urls = peer_urls

    async def _fetch_members(self) -> Sequence[RemoteMember]:
        for url in self.peer_urls:
            try:
                cluster = await request_cluster(
                    url, MEMBERS_TIMEOUT_SECONDS, self.security.client_context
                )
            except (OSError, ValueError) as error:
                log.warning(f"could not get cluster response from {url}: {describe_error(error)}")
            else:
                return cluster.members
        log.warning("could not retrieve cluster information from the given URLs")
        return []

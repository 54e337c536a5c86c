"""Where the members are that requests can go to, as they say themselves (contract 17)."""

import asyncio
import random
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import aiohttp
import msgspec
import structlog

from vard_http.config import Config
from vard_http.files import atomic_write
from vard_http.net.tls import TlsContexts
from vard_http.replica.join import RemoteMember

log = structlog.get_logger("proxy")

MEMBERS_TIMEOUT_SECONDS: Final = 10.0
DEFAULT_REFRESH_INTERVAL_SECONDS: Final = 30.0
FAST_REFRESH_INTERVAL_SECONDS: Final = 1.0
"""Instead of an interval of DEFAULT_INTERVAL or more, while no endpoint is known."""


class ClusterFile(msgspec.Struct):
    """The file that keeps the members' peer URLs, as etcd's proxy has it."""

    peer_urls: tuple[str, ...] = msgspec.field(name="PeerURLs", default=())


def read_peer_urls(path: Path) -> tuple[str, ...] | None:
    """None if there is no file. Raises OSError, also for a file that holds something else."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=ClusterFile).peer_urls
    except FileNotFoundError:
        return None
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise OSError(f"{path} is not a proxy's list of peers: {error}") from error


def write_peer_urls(path: Path, peer_urls: Sequence[str]) -> None:
    """Replace the file as a whole. Raises OSError."""
    with atomic_write(path) as file:
        file.write(msgspec.json.encode(ClusterFile(tuple(peer_urls))))


@dataclass(eq=False)
class Upstreams:
    """The client URLs of the members, in a random order that changes whenever they are asked anew.

    That spreads the load of many proxies. One that failed rests for --proxy-failure-wait. `path` is
    the file that keeps `peer_urls` up to date.
    """

    config: Config
    peer_urls: Sequence[str]
    path: Path
    session: aiohttp.ClientSession
    security: TlsContexts
    _rest_until: dict[str, float] = field(default_factory=dict)

    def available(self) -> list[str]:
        """Those that do not rest, in the order in which to try them."""
        now = time.monotonic()
        return [url for url, until in self._rest_until.items() if until <= now]

    def mark_failed(self, url: str) -> None:
        """Let an endpoint rest, unless it does already."""
        if url in self.available():
            self._rest_until[url] = time.monotonic() + self.config.proxy_failure_wait / 1000
            log.warning(f"marked endpoint {url} unavailable")

    def replace(self, urls: Iterable[str]) -> None:
        """Have these from now on; none of them rests, as in etcd."""
        found = sorted(set(urls))
        self._rest_until = dict.fromkeys(random.sample(found, len(found)), 0.0)

    async def refresh_periodically(self) -> None:
        """Refresh until cancelled."""
        told = False
        while True:
            interval, available = self.config.proxy_refresh_interval / 1000, self.available()
            if available and not told:
                told = True
                log.info("endpoints found", urls=available)
            if not available and interval >= DEFAULT_REFRESH_INTERVAL_SECONDS:
                interval = FAST_REFRESH_INTERVAL_SECONDS
            await asyncio.sleep(interval)
            await self.refresh()

    async def refresh(self) -> None:
        """Take over what the first peer that answers says; nobody answers: no endpoints."""
        members = await self._members()
        self.replace(url for one in members for url in one.client_urls)
        peer_urls = tuple(sorted({url for one in members for url in one.peer_urls}))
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

    async def _members(self) -> list[RemoteMember]:
        for url in self.peer_urls:
            try:
                async with self.session.get(
                    f"{url}/members",
                    ssl=self.security.client_context(),
                    timeout=aiohttp.ClientTimeout(total=MEMBERS_TIMEOUT_SECONDS),
                    raise_for_status=True,
                ) as response:
                    return msgspec.json.decode(await response.read(), type=list[RemoteMember])
            except (aiohttp.ClientError, OSError, TimeoutError, msgspec.MsgspecError) as error:
                log.warning(f"could not get cluster response from {url}: {error}")
        log.warning("could not retrieve cluster information from the given URLs")
        return []

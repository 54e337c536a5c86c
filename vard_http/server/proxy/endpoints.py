"""Where the members are that requests can go to, as they say themselves (contract 17)."""

import asyncio
import random
import time
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import aiohttp
import msgspec
import structlog

from vard_http.config import Config
from vard_http.files import replacing
from vard_http.node.joining import RemoteMember
from vard_http.wire.tls import Security

log = structlog.get_logger("proxy")

ASK_SECONDS: Final = 10.0
DEFAULT_INTERVAL: Final = 30.0
IMPATIENT_INTERVAL: Final = 1.0
"""Instead of an interval of DEFAULT_INTERVAL or more, while no endpoint is known."""


class ClusterFile(msgspec.Struct):
    """The file that keeps the members' peer URLs, as etcd's proxy has it."""

    peer_urls: tuple[str, ...] = msgspec.field(name="PeerURLs", default=())


_decode_file = msgspec.json.Decoder(ClusterFile).decode
_decode_members = msgspec.json.Decoder(list[RemoteMember]).decode


def read_peer_urls(path: Path) -> tuple[str, ...] | None:
    """None if there is no file. Raises OSError, also for a file that holds something else."""
    try:
        return _decode_file(path.read_bytes()).peer_urls
    except FileNotFoundError:
        return None
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise OSError(f"{path} is not a proxy's list of peers: {error}") from error


def write_peer_urls(path: Path, peer_urls: Sequence[str]) -> None:
    """Replace the file as a whole. Raises OSError."""
    with replacing(path) as file:
        file.write(msgspec.json.encode(ClusterFile(tuple(peer_urls))))


class Upstreams:
    """The client URLs of the members, in a random order that changes whenever they are asked anew.

    That spreads the load of many proxies. One that failed rests for --proxy-failure-wait. `path` is
    the file that keeps `peer_urls` up to date.
    """

    def __init__(
        self,
        config: Config,
        peer_urls: Iterable[str],
        path: Path,
        session: aiohttp.ClientSession,
        security: Security,
    ) -> None:
        self._failure_wait = config.proxy_failure_wait / 1000
        self._interval = config.proxy_refresh_interval / 1000
        self._peer_urls = tuple(peer_urls)
        self._path = path
        self._session = session
        self._security = security
        self._rest_until: dict[str, float] = {}
        self._told = False

    def available(self) -> list[str]:
        """Those that do not rest, in the order in which to try them."""
        now = time.monotonic()
        return [url for url, until in self._rest_until.items() if until <= now]

    def failed(self, url: str) -> None:
        """Let an endpoint rest, unless it does already."""
        if url in self.available():
            self._rest_until[url] = time.monotonic() + self._failure_wait
            log.warning(f"marked endpoint {url} unavailable")

    def replace(self, urls: Iterable[str]) -> None:
        """Have these from now on; none of them rests, as in etcd."""
        found = sorted(set(urls))
        self._rest_until = dict.fromkeys(random.sample(found, len(found)), 0.0)

    async def follow(self) -> None:
        """Refresh until cancelled."""
        while True:
            interval, available = self._interval, self.available()
            if available and not self._told:
                self._told = True
                log.info("endpoints found", urls=available)
            if not available and interval >= DEFAULT_INTERVAL:
                interval = IMPATIENT_INTERVAL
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
            write_peer_urls(self._path, peer_urls)
        except OSError as error:
            log.warning(f"error on writing urls: {error}")
            return
        if peer_urls != self._peer_urls:
            log.info("updated peer urls in cluster file", old=self._peer_urls, new=peer_urls)
        self._peer_urls = peer_urls

    async def _members(self) -> list[RemoteMember]:
        for url in self._peer_urls:
            try:
                async with self._session.get(
                    f"{url}/members",
                    ssl=self._security.client_context(),
                    timeout=aiohttp.ClientTimeout(total=ASK_SECONDS),
                    raise_for_status=True,
                ) as response:
                    return _decode_members(await response.read())
            except (aiohttp.ClientError, OSError, TimeoutError, msgspec.MsgspecError) as error:
                log.warning(f"could not get cluster response from {url}: {error}")
        log.warning("could not retrieve cluster information from the given URLs")
        return []

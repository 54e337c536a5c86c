"""A proxy as a process: sockets, endpoints, and an orderly end."""

import asyncio
import signal
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Final

import aiohttp
import structlog

from vard_http.config import Config
from vard_http.server.discovery import peer_urls_of
from vard_http.server.process import keep_watchdog, notify, stop_signal, unless_stopped
from vard_http.server.proxy.endpoints import Upstreams, read_peer_urls
from vard_http.server.proxy.forwarding import ProxySite
from vard_http.wire import Crowd, Http1Connection, bind, serve
from vard_http.wire.tls import Security, client_settings, peer_settings

log = structlog.get_logger("proxy")

DIRECTORY: Final = "proxy"
IDLE_SECONDS: Final = 90.0
"""For how long unused connections to endpoints stay open, as in Go."""


async def run_proxy(config: Config) -> signal.Signals:
    """Serve until a signal comes, which is returned.

    Raises OSError if an address or the directory cannot be used, TlsError, DiscoveryError and
    Stopped.
    """
    log.info("this proxy supports v2 API only!", notice=True)
    for_clients = Security(client_settings(config))
    among_peers = Security(peer_settings(config))
    own = for_clients.settings
    to_members = for_clients if own.cert_file or own.trusted_ca_file else among_peers
    listening = bind(config.listen_client_urls)
    path = Path(config.data_dir, DIRECTORY, "cluster")
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    peer_urls = await _peer_urls(config, path)
    async with AsyncExitStack() as stack:
        session = await stack.enter_async_context(_session())
        endpoints = Upstreams(config, tuple(peer_urls), path, session, among_peers)
        await unless_stopped(endpoints.refresh())
        following = asyncio.ensure_future(endpoints.follow())
        stack.callback(following.cancel)
        site, crowd = ProxySite(config, endpoints, session, to_members), Crowd()
        stack.callback(crowd.close)
        for server in await serve(listening, partial(Http1Connection, site, crowd), for_clients):
            stack.callback(server.close)
        for url in config.listen_client_urls:
            log.info(f"v2 proxy started listening on client requests on {url}")
        stop = stop_signal()
        stack.callback(asyncio.ensure_future(keep_watchdog()).cancel)
        notify("READY=1\nSTATUS=forwarding to members")
        await asyncio.wait((stop, following), return_when=asyncio.FIRST_COMPLETED)
        notify("STOPPING=1")
        if not stop.done():
            following.result()
        return stop.result()


def _session() -> aiohttp.ClientSession:
    """Responses come as they are: no cookies are kept, nothing is decoded, no number is too big."""
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(limit=0, keepalive_timeout=IDLE_SECONDS),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        max_line_size=1 << 20,
        max_field_size=1 << 20,
    )


async def _peer_urls(config: Config, path: Path) -> Sequence[str]:
    """Those that were kept, or else those of the configuration."""
    kept = read_peer_urls(path)
    if kept is None:
        found = await unless_stopped(peer_urls_of(config))
        log.info(f"using peer urls {found}")
        return found
    if config.discovery or config.discovery_srv:
        log.warning(f"discovery ignored: a valid cluster file was found at {path}")
    log.info(f"using peer urls {list(kept)} from cluster file {path}")
    return kept

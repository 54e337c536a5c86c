"""Runs the proxy process: it finds the members, listens, and stops on a signal."""

import asyncio
import signal
import sys
from collections.abc import Sequence
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path

from vard_http._api.http.sites import plain_reach
from vard_http._config import Config
from vard_http._dial.http import HttpClient, Timeouts
from vard_http._listener import (
    ConnectionLimiter,
    Http1Connection,
)
from vard_http._listener.limits import memory_budget, stream_limit
from vard_http._listener.listeners import bind, bound_urls, serve
from vard_http._listener.tls import TlsContexts, TlsSettings, client_settings, peer_settings
from vard_http._server.discovery import discover_peer_urls
from vard_http._server.process import (
    max_connections,
    notify,
    prepare_process,
    run_watchdog,
    stop_signal,
    unless_stopped,
)
from vard_http._server.proxy import PROXY_DIRECTORY
from vard_http._server.proxy.endpoints import Upstreams, read_peer_urls
from vard_http._server.proxy.forwarding import ProxyHandler, ProxyMetrics
from vard_http._util.files import create_directory
from vard_http._util.logger import Logger

log = Logger("proxy")


async def run_proxy(config: Config) -> signal.Signals:
    """Runs the proxy and returns the signal that stopped it.

    Raises OSError if an address or the data directory cannot be used, and TlsError, DiscoveryError
    or Stopped during startup.
    """
    log.info("this proxy supports v2 API only!", notice=True)
    prepare_process(config)
    client_tls = TlsContexts(client_settings(config))
    peer_tls = TlsContexts(peer_settings(config))
    upstream_tls = TlsContexts(_upstream_settings(client_tls.settings, peer_tls.settings))
    listening = bind(config.listen_client_urls, reuse_port=config.socket_reuse_port)
    path = Path(config.data_dir, PROXY_DIRECTORY, "cluster")
    create_directory(path.parent)
    peer_urls = await _initial_peer_urls(config, path)
    async with AsyncExitStack() as stack:
        for tls in (client_tls, peer_tls):
            stack.callback(asyncio.ensure_future(tls.watch_expiry()).cancel)
        client = HttpClient(upstream_tls.client_context, _timeouts(config))
        stack.push_async_callback(client.aclose)
        endpoints = Upstreams(config, tuple(peer_urls), path, peer_tls)
        await unless_stopped(endpoints.refresh())
        refreshing = asyncio.ensure_future(endpoints.refresh_periodically())
        stack.callback(refreshing.cancel)
        metrics = ProxyMetrics()
        # Each request also needs a connection to a member.
        connections = min(config.max_connections or sys.maxsize, max_connections() // 2)
        limiter = ConnectionLimiter(
            connections, memory=memory_budget(config), max_streams=stream_limit(config)
        )
        stack.callback(limiter.close)
        for bound in listening:
            reach = plain_reach(bound.socket.getsockname())
            handler = ProxyHandler(config, endpoints, client, metrics, reach)
            (server,) = await serve([bound], partial(Http1Connection, handler, limiter), client_tls)
            stack.callback(server.close)
        for url in bound_urls(listening):
            log.info(f"v2 proxy started listening on client requests on {url}")
        stop = stop_signal()
        stack.callback(asyncio.ensure_future(run_watchdog()).cancel)
        notify("READY=1\nSTATUS=forwarding to members")
        await asyncio.wait((stop, refreshing), return_when=asyncio.FIRST_COMPLETED)
        notify("STOPPING=1")
        if not stop.done():
            refreshing.result()
        return stop.result()


def _upstream_settings(client: TlsSettings, peer: TlsSettings) -> TlsSettings:
    """Returns the settings for the members' client ports.

    As in etcd, a proxy without a client certificate presents its peer certificate.
    """
    if client.cert_file or client.client_cert_file:
        return client
    if not client.trusted_ca_file:
        return peer
    return replace(
        client,
        client_cert_file=peer.client_cert_file or peer.cert_file,
        client_key_file=peer.client_key_file or peer.key_file,
    )


def _timeouts(config: Config) -> Timeouts:
    """Converts the flags, which are in milliseconds with 0 for no limit."""
    return Timeouts(
        connect=config.proxy_dial_timeout / 1000 or None,
        write=config.proxy_write_timeout / 1000 or None,
        read=config.proxy_read_timeout / 1000 or None,
    )


async def _initial_peer_urls(config: Config, path: Path) -> Sequence[str]:
    """Returns the peer URLs from the cluster file or, without one, from the configuration."""
    stored = read_peer_urls(path)
    if stored is None:
        configured = await unless_stopped(discover_peer_urls(config))
        log.info(f"using peer urls {configured}")
        return configured
    if config.uses_discovery:
        log.warning(f"discovery ignored: a valid cluster file was found at {path}")
    log.info(f"using peer urls {list(stored)} from cluster file {path}")
    return stored

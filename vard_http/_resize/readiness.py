"""Probes the chart's pods as the kubelet does, which needs neither a certificate nor a role."""

import asyncio
import socket
from collections.abc import Sequence
from contextlib import aclosing, suppress
from http import HTTPStatus
from typing import Final
from urllib.parse import urlsplit

from vard_http._dial.http import HttpClient, Request
from vard_http._dial.tls import Tls

MAX_RESPONSE_BYTES: Final = 64 << 10
METRICS_PORT: Final = 2381
TIMEOUT_SECONDS: Final = 5.0
ELECTION_SECONDS: Final = 3.0


async def pod_exists(peer_url: str) -> bool:
    """Returns whether the pod's name is in DNS. If DNS itself fails, the pod counts as existing."""
    try:
        await asyncio.get_running_loop().getaddrinfo(urlsplit(peer_url).hostname, None)
    except socket.gaierror as error:
        return error.errno not in (socket.EAI_NONAME, socket.EAI_NODATA)
    return True


async def ready_pods(peer_urls: Sequence[str]) -> set[str]:
    """Returns the peer URLs of the ready pods, and probes a second time if there are none.

    An election makes all unready for a moment, which must not pass for an outage.
    """
    if ready := await _probe_all(peer_urls):
        return ready
    await asyncio.sleep(ELECTION_SECONDS)
    return await _probe_all(peer_urls)


async def _probe_all(peer_urls: Sequence[str]) -> set[str]:
    results = await asyncio.gather(*map(_is_ready, peer_urls))
    return {url for url, is_ready in zip(peer_urls, results, strict=True) if is_ready}


async def _is_ready(peer_url: str) -> bool:
    origin = f"http://{urlsplit(peer_url).hostname}:{METRICS_PORT}"
    request = Request("GET", origin, "/readyz?exclude=non_learner")  # A standby fails that check.
    with suppress(OSError):
        async with aclosing(HttpClient(Tls().context)) as client, asyncio.timeout(TIMEOUT_SECONDS):
            response = await client.send(request)
            await response.read(MAX_RESPONSE_BYTES)
            return response.status == HTTPStatus.OK
    return False

"""Tells whether the source's processes run. Silence proves nothing: the link may be cut."""

import asyncio
import contextlib
import ssl
from collections.abc import Iterable
from typing import Final, NamedTuple

from vard_http.dial.dialing import create_connection, port_of, split_url
from vard_http.dial.grpc import CallFailed
from vard_http.standby.source import Source
from vard_http.standby.tasks import all_of

_PEER_TIMEOUT_SECONDS: Final = 1.0


class Probe(NamedTuple):
    """The IDs are 0 unless a server has told them."""

    url: str
    responds: bool = False
    refuses: bool = False
    error: str = ""
    cluster_id: int = 0
    member_id: int = 0


async def probe_all(source: Source, urls: Iterable[str]) -> list[Probe]:
    return await all_of(_probe(source, url) for url in dict.fromkeys(urls))


async def _probe(source: Source, url: str) -> Probe:
    try:
        async with source.connect(url) as connection:
            with contextlib.suppress(CallFailed):
                if header := (await connection.status()).header:
                    return Probe(
                        url, responds=True, cluster_id=header.cluster_id, member_id=header.member_id
                    )
            return Probe(url, responds=True)
    except CallFailed as error:
        cause = error.__cause__
        # A server that rejects this client, or that this client rejects, may serve others.
        is_rejection = isinstance(cause, ssl.SSLCertVerificationError) or "alert" in str(error)
        refuses = isinstance(cause, ConnectionRefusedError | FileNotFoundError)
        return Probe(url, responds=is_rejection, refuses=refuses, error=str(error))


async def refuses_peers(url: str) -> bool:
    try:
        parts = split_url(url)
        async with asyncio.timeout(_PEER_TIMEOUT_SECONDS):
            transport, _ = await create_connection(
                asyncio.Protocol, parts.hostname or "", port_of(parts), None
            )
    except OSError as error:
        return isinstance(error, ConnectionRefusedError)
    transport.close()
    return False

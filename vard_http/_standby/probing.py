"""Tells whether the source's processes run. Silence proves nothing: the link may be cut."""

import asyncio
import contextlib
import ssl
from collections.abc import Container, Iterable, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from vard_http._config.urls import UNIX_SCHEMES, address_of, scheme_of
from vard_http._dial.dialing import create_connection, host_of, port_of, split_url
from vard_http._dial.grpc import CallFailed, Code
from vard_http._standby.source import Source, header_of, is_denial
from vard_http._standby.tasks import all_of
from vard_http._statemachine.mvcc.standby.state import SourceMember

_PEER_TIMEOUT_SECONDS: Final = 1.0
_FORWARDER_SECONDS: Final = 0.2
"""A forwarder whose target has ended closes a new connection within this time."""

_REFUSALS: Final = (ConnectionRefusedError, FileNotFoundError)
"""A server that stops removes its Unix socket."""


class Port(Enum):
    OPEN = auto()
    REFUSES = auto()
    SILENT = auto()


class Probe(NamedTuple):
    """Holds what a probe has found at one client URL.

    The IDs are 0 unless a server has told them.
    """

    url: str
    responds: bool = False
    refuses: bool = False
    error: str = ""
    cluster_id: int = 0
    member_id: int = 0
    is_leader: bool = False
    is_learner: bool = False


async def probe_all(source: Source, urls: Iterable[str]) -> list[Probe]:
    return await all_of(probe(source, url) for url in dict.fromkeys(urls))


async def probe(source: Source, url: str) -> Probe:
    """Returns whether a server responds at `url`, and which member it is.

    Logs in only if the server demands it, because that needs a quorum.
    """
    found = await _probe(source if url in source.tokens else source.anonymous(), url)
    if is_denial(found.error) and source.user:
        return (await _probe(source, url))._replace(responds=True, refuses=False)
    return found


async def _probe(source: Source, url: str) -> Probe:
    is_connected = False
    try:
        async with source.connect(url) as connection:
            is_connected = True
            status = await connection.status()
    except CallFailed as error:
        return failed_probe(url, error, is_connected=is_connected)
    header = header_of(status)
    return Probe(
        url,
        responds=True,
        cluster_id=header.cluster_id,
        member_id=header.member_id,
        is_leader=status.leader == header.member_id,
        is_learner=status.isLearner,
    )


def failed_probe(url: str, error: CallFailed, *, is_connected: bool) -> Probe:
    # A load balancer without a target says "unavailable" in its own words.
    is_from_member = error.code != Code.UNAVAILABLE or "etcdserver" in str(error)
    responds = (is_connected and is_from_member) or _is_rejection(error)
    refuses = isinstance(error.__cause__, _REFUSALS)
    return Probe(url, responds=responds, refuses=refuses, error=str(error))


def _is_rejection(error: Exception) -> bool:
    """Returns whether an error comes from a TLS alert or a failed certificate check.

    A server that rejects this client, or that this client rejects, may serve others.
    """
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, ssl.SSLError):
        cause = cause.__cause__
    # `reason` is OpenSSL's constant, such as TLSV1_ALERT_UNKNOWN_CA.
    is_alert = "_ALERT_" in (getattr(cause, "reason", None) or "")
    return is_alert or isinstance(cause, ssl.SSLCertVerificationError)


async def serves(source: Source, url: str, cluster_id: int) -> bool:
    """Returns whether that cluster has a quorum behind `url`, and is not itself a standby."""
    with contextlib.suppress(CallFailed):
        async with source.connect(url) as connection:
            return (await connection.header()).cluster_id == cluster_id
    return False


def peer_urls_of(
    source: Source, members: Sequence[SourceMember], own_urls: Container[str]
) -> list[str]:
    """Returns the peer URLs of the source's members.

    Leaves out the URLs at which somebody other than the source would respond.
    """
    urls = (url for member in members for url in member.peer_urls)
    return [url for url in urls if source.may_be_at(url) and url not in own_urls]


async def responds_to_peers(source: Source, url: str) -> bool:
    try:
        async with asyncio.timeout(_PEER_TIMEOUT_SECONDS):
            _, body = await source.anonymous().get(url, "/version")
    except OSError as error:
        return _is_rejection(error)
    return b"etcdserver" in body


async def probe_port(url: str) -> Port:
    """Returns whether a port is open, refuses connections or is silent.

    Needs no certificate, and also finds a process that hangs.
    """
    try:
        async with asyncio.timeout(_PEER_TIMEOUT_SECONDS):
            transport = await _connect(url)
    except OSError as error:
        return Port.REFUSES if isinstance(error, _REFUSALS) else Port.SILENT
    with contextlib.closing(transport):
        await asyncio.sleep(_FORWARDER_SECONDS)
        return Port.SILENT if transport.is_closing() else Port.OPEN


async def _connect(url: str) -> asyncio.BaseTransport:
    if scheme_of(url) in UNIX_SCHEMES:
        loop = asyncio.get_running_loop()
        transport, _ = await loop.create_unix_connection(asyncio.Protocol, address_of(url))
    else:
        parts = split_url(url)
        transport, _ = await create_connection(
            asyncio.Protocol, host_of(parts), port_of(parts), None
        )
    return transport

"""Fetches the member list from a running cluster (v2 contract 16.3).

A member without a data directory uses it at startup, to learn its own id and the cluster's, or to
detect that it has lost its data. The requests block, because the member serves nothing yet.
"""

import asyncio
import ssl
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import aclosing
from http import HTTPStatus
from typing import Final

import msgspec

from vard_http._config.identity import format_id
from vard_http._config.urls import resolve_urls
from vard_http._dial.errors import describe_error
from vard_http._dial.http import HttpClient, Request
from vard_http._replica.errors import DataLost, StartError
from vard_http._util import threads
from vard_http._util.logger import Logger

log = Logger("start")

JOIN_TIMEOUT_SECONDS: Final = 10.0
MAX_RESPONSE_BYTES: Final = 1 << 20

_ID_LIMIT: Final = 1 << 64

type InitialCluster = Mapping[str, tuple[str, ...]]
"""An InitialCluster maps member names to peer URLs, as --initial-cluster does."""
type Resolve = Callable[[str], str]
type SslContextFactory = Callable[[], ssl.SSLContext]
"""An SslContextFactory creates the TLS context for a connection to an https URL."""


class RemoteMember(msgspec.Struct, frozen=True, rename="camel"):
    """One element of the response to GET /members on a peer port."""

    id: int
    peer_urls: tuple[str, ...] = msgspec.field(name="peerURLs", default=())
    name: str = ""
    client_urls: tuple[str, ...] = msgspec.field(name="clientURLs", default=())

    @property
    def has_started(self) -> bool:
        return bool(self.name)


class RemoteCluster(msgspec.Struct, frozen=True):
    """Describes a running cluster. Its `members` are sorted by id."""

    id: int
    members: Sequence[RemoteMember]


def join(
    cluster: InitialCluster, name: str, resolve: Resolve, make_context: SslContextFactory
) -> tuple[int, int]:
    """Returns the id of the running cluster, and the id that it has assigned to member `name`.

    The running cluster must have exactly the members of `cluster`, compared by their peer URLs.
    Raises StartError otherwise, and DataLost if this member has started before.
    """
    remote = fetch_cluster(
        _other_peer_urls(cluster, name), JOIN_TIMEOUT_SECONDS, make_context, log.warning
    )
    if remote is None:
        raise StartError(
            "cannot fetch cluster info from peer urls:"
            " could not retrieve cluster information from the given URLs"
        )
    me = assign_ids(cluster, remote.members, resolve)[name]
    if any(member.id == me and member.has_started for member in remote.members):
        raise already_bootstrapped(me, name, cluster)
    return remote.id, me


def already_bootstrapped(member: int, name: str, cluster: InitialCluster) -> DataLost:
    """Returns the error for a member that has run before, but whose directory is empty.

    Start scripts look for etcd's wording, with which the message begins.
    """
    cause = f"member {format_id(member)} has already been bootstrapped, but its directory is empty"
    return DataLost(cause, format_id(member), name, cluster[name])


def fetch_cluster(
    urls: Iterable[str],
    timeout: float,
    make_context: SslContextFactory,
    log_failure: Callable[..., object],
) -> RemoteCluster | None:
    """Returns the cluster as described by the first peer URL that responds, or None.

    It blocks for up to `timeout` seconds per URL, and reports each failure to `log_failure`.
    """
    for url in urls:
        try:
            return threads.run_blocking(request_cluster(url, timeout, make_context))
        except (OSError, ValueError) as error:
            log_failure("could not get cluster response", url=url, error=describe_error(error))
    return None


def assign_ids(
    cluster: InitialCluster, members: Sequence[RemoteMember], resolve: Resolve
) -> Mapping[str, int]:
    """Maps the names in `cluster` to the ids of the `members` with the same peer URLs.

    `resolve` converts `host:port` to `IP:port`. Raises StartError if the two do not match.
    """
    if len(cluster) != len(members):
        raise StartError("error validating peerURLs: member count is unequal")
    names = {tuple(resolve_urls(urls, resolve)): name for name, urls in cluster.items()}
    ids = {
        names.get(tuple(resolve_urls(member.peer_urls, resolve)), ""): member.id
        for member in members
    }
    if ids.keys() != cluster.keys():
        listed = ", ".join(
            f"{format_id(member.id)} {' '.join(member.peer_urls)}" for member in members
        )
        raise StartError(
            f"error validating peerURLs: --initial-cluster does not match the members ({listed})"
        )
    return ids


async def request_cluster(
    url: str, timeout: float, make_context: SslContextFactory
) -> RemoteCluster:
    """Asks the member at one peer URL. Raises OSError, or ValueError for an invalid response."""
    async with aclosing(HttpClient(make_context)) as client, asyncio.timeout(timeout):
        response = await client.send(Request("GET", url, "/members"))
        body = await response.read(MAX_RESPONSE_BYTES)
    if response.status != HTTPStatus.OK:
        raise ValueError(f"the response has status {response.status}")
    try:
        members = msgspec.json.decode(body, type=list[RemoteMember])
    except msgspec.MsgspecError as error:
        raise ValueError(f"invalid member list: {error}") from error
    cluster = int(response.headers.get("x-etcd-cluster-id", ""), 16)
    if not members:
        raise ValueError("the member list is empty")
    if not all(0 < id < _ID_LIMIT for id in (cluster, *(member.id for member in members))):
        raise ValueError("an id is out of range")
    return RemoteCluster(cluster, sorted(members, key=lambda member: member.id))


def _other_peer_urls(cluster: InitialCluster, name: str) -> list[str]:
    return sorted(url for other, urls in cluster.items() if other != name for url in urls)

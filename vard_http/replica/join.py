"""Asking a running cluster who its members are, before this one has any data (contract 16.3)."""

import http.client
import ssl
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from typing import Final
from urllib.parse import urlsplit

import msgspec
import structlog

from vard_http.config.identity import format_id
from vard_http.config.urls import resolve_urls
from vard_http.replica.errors import StartError

log = structlog.get_logger("start")

JOIN_TIMEOUT_SECONDS: Final = 10.0
BOOTSTRAP_CHECK_TIMEOUT_SECONDS: Final = 1.0
MAX_RESPONSE_BYTES: Final = 1 << 20
"""Bytes of a list of members; what is longer is none."""

InitialCluster = Mapping[str, tuple[str, ...]]
Resolve = Callable[[str], str]
SslContextFactory = Callable[[], ssl.SSLContext]
"""For connections to https URLs."""


class RemoteMember(msgspec.Struct, frozen=True, rename="camel"):
    """A member as GET /members on a peer port lists it."""

    id: int
    peer_urls: tuple[str, ...] = msgspec.field(name="peerURLs", default=())
    name: str = ""
    client_urls: tuple[str, ...] = msgspec.field(name="clientURLs", default=())


class RemoteCluster(msgspec.Struct, frozen=True):
    """A running cluster; `members` are sorted by id."""

    id: int
    members: Sequence[RemoteMember]


def join(
    cluster: InitialCluster, name: str, resolve: Resolve, make_context: SslContextFactory
) -> tuple[int, int]:
    """The id of the cluster that the other members of `cluster` are in, and that of member `name`.

    The running cluster must have just the members of `cluster`, by their peer URLs. Raises
    StartError.
    """
    remote = fetch_cluster(
        _other_peer_urls(cluster, name), JOIN_TIMEOUT_SECONDS, make_context, log.warning
    )
    if remote is None:
        raise StartError(
            "cannot fetch cluster info from peer urls:"
            " could not retrieve cluster information from the given URLs"
        )
    return remote.id, assign_ids(cluster, remote.members, resolve)[name]


def is_bootstrapped(
    cluster: InitialCluster, name: str, member: int, make_context: SslContextFactory
) -> bool:
    """Whether the other members run already, and know that `member` has started before.

    It has lost its data then; were it to begin anew, votes and entries that it had acknowledged
    would be forgotten.
    """
    remote = fetch_cluster(
        _other_peer_urls(cluster, name), BOOTSTRAP_CHECK_TIMEOUT_SECONDS, make_context, log.debug
    )
    known = remote.members if remote is not None else ()
    return any(other.id == member and other.client_urls for other in known)


def fetch_cluster(
    urls: Iterable[str],
    timeout: float,
    make_context: SslContextFactory,
    log_failure: Callable[..., object],
) -> RemoteCluster | None:
    """What the first peer URL that answers says of its cluster; None if none does.

    Blocks for up to `timeout` seconds a URL. `log_failure` logs what is wrong with one.
    """
    for url in urls:
        try:
            return _request_members(url, timeout, make_context)
        except (OSError, http.client.HTTPException, msgspec.MsgspecError, ValueError) as error:
            log_failure("could not get cluster response", url=url, error=str(error))
    return None


def assign_ids(
    cluster: InitialCluster, members: Sequence[RemoteMember], resolve: Resolve
) -> Mapping[str, int]:
    """Ids by the names in `cluster`, matched by peer URLs. Raises StartError.

    `resolve` turns `host:port` into `IP:port`.
    """
    if len(cluster) != len(members):
        raise StartError("error validating peerURLs: member count is unequal")
    names = {tuple(resolve_urls(urls, resolve)): name for name, urls in cluster.items()}
    ids = {names.get(tuple(resolve_urls(one.peer_urls, resolve)), ""): one.id for one in members}
    if ids.keys() != cluster.keys():
        known = ", ".join(f"{format_id(one.id)} {' '.join(one.peer_urls)}" for one in members)
        raise StartError(
            f"error validating peerURLs: --initial-cluster has others than the members ({known})"
        )
    return ids


def _request_members(url: str, timeout: float, make_context: SslContextFactory) -> RemoteCluster:
    parts = urlsplit(url)
    host = parts.hostname or ""
    connection = (
        http.client.HTTPSConnection(host, parts.port, timeout=timeout, context=make_context())
        if parts.scheme == "https"
        else http.client.HTTPConnection(host, parts.port, timeout=timeout)
    )
    with closing(connection):
        connection.request("GET", "/members")
        response = connection.getresponse()
        members = msgspec.json.decode(response.read(MAX_RESPONSE_BYTES), type=list[RemoteMember])
        cluster = int(response.getheader("X-Etcd-Cluster-Id", ""), 16)
    if not members:
        raise ValueError("it lists no members")
    if not all(0 < id < 1 << 64 for id in (cluster, *(member.id for member in members))):
        raise ValueError("its ids are none")
    return RemoteCluster(cluster, sorted(members, key=lambda member: member.id))


def _other_peer_urls(cluster: InitialCluster, name: str) -> list[str]:
    return sorted(url for other, urls in cluster.items() if other != name for url in urls)

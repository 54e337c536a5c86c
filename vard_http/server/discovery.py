"""Finding the other members of a new cluster: by a discovery service, or in DNS (contract 17)."""

import asyncio
import posixpath
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import count
from types import MappingProxyType
from typing import Final
from urllib.parse import quote as percent_encode
from urllib.parse import unquote, urlencode, urlsplit, urlunsplit

import aiohttp
import structlog
from yarl import URL

from vard_http.client import ClientError, EtcdError, Node, NodeExists, Response, Result
from vard_http.client.model import read_result
from vard_http.config import Config, check_bootstrap, member_id
from vard_http.config.identity import format_id
from vard_http.config.setting import CLUSTER
from vard_http.config.urls import address_of, scheme_of, split_host_port
from vard_http.gocompat.govalues import quote

log = structlog.get_logger("discovery")

SRV_SERVICES: Final = (("etcd-server-ssl", "https"), ("etcd-server", "http"))

STALE_WATCH_ERROR_CODES: Final = frozenset({400, 401})
"""Codes of a watch that came too late for the history: the list has to be read again."""

DIAL_TIMEOUT_SECONDS: Final = 30.0
REQUEST_TIMEOUT_SECONDS: Final = 5.0
MAX_BACKOFF_DOUBLINGS: Final = 8
"""Waits between tries grow from 2 to 256 seconds, and there is no last try, as in etcd."""

_WRONG_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2})")
_DUPLICATE_ID: Final = "discovery: found duplicate id"
_READING: Final = "quorum=false&recursive=false&sorted=false"

Members = Mapping[str, tuple[str, ...]]
"""Peer URLs by name, as --initial-cluster gives them."""

Sleep = Callable[[float], Awaitable[object]]


class DiscoveryError(Exception):
    """The cluster cannot be found, and asking again would not help; the message is etcd's."""


class ClusterFull(DiscoveryError):
    """As many members as the cluster is to have have registered before this one."""


class ServiceDown(Exception):
    """The service does not answer, or has no leader: it is worth asking again."""


class DiscoveryClient:
    """The token that `url` is; `member` is the id to register under, 0 for who only looks.

    The service is asked through the HTTP proxy at `proxy` if that is not empty. Raises
    DiscoveryError for URLs that cannot be.
    """

    def __init__(
        self,
        session: aiohttp.ClientSession,
        url: str,
        member: int,
        proxy: str = "",
        sleep: Sleep = asyncio.sleep,
    ) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise DiscoveryError(f"unsupported protocol scheme {parts.scheme!r} in a discovery URL")
        self._token = posixpath.normpath("/" + unquote(parts.path).lstrip("/"))
        self._place = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
        self._base = urlunsplit((parts.scheme, parts.netloc, "", "", ""))
        self._session = session
        self._proxy = _proxy_url(proxy)
        self._own = format_id(member)
        self._sleep = sleep
        self._failures = 0

    async def join(self, name: str, peer_urls: Iterable[str]) -> Members:
        """Register as `name`, and wait until the cluster is complete.

        Raises ClusterFull, and DiscoveryError with etcd's reasons.
        """
        await self._listed()
        form = urlencode({"value": ",".join(f"{name}={url}" for url in peer_urls)})
        try:
            created = await self._ask("PUT", self._own, "prevExist=false", form)
            await self._watch(self._own, created.node.created_index, recursive=False)
        except ServiceDown as error:
            raise DiscoveryError(str(error)) from error
        return await self.members(allow_full=False)

    async def members(self, *, allow_full: bool = True) -> Members:
        """Wait until the cluster is complete; raises DiscoveryError."""
        while True:
            nodes, size, index = await self._listed(full_is_fine=allow_full)
            try:
                while len(nodes) < size:
                    log.info(f"found {len(nodes)} peer(s), waiting for {size - len(nodes)} more")
                    event = await self._watch("", index + 1, recursive=True)
                    index = event.node.modified_index
                    nodes.append(event.node)
            except ServiceDown as error:
                await self._pause("waiting for other nodes", error)
            else:
                log.info(f"found {size} needed peer(s)")
                return parse_members(nodes[:size], size)

    async def _listed(self, *, full_is_fine: bool = False) -> tuple[list[Node], int, int]:
        """Who has registered, in that order; how many there shall be; and X-Etcd-Index."""
        while True:
            try:
                size = _size((await self._ask("GET", "_config/size", _READING)).node.value or "")
                found = await self._ask("GET", "", _READING)
            except ServiceDown as error:
                await self._pause("cluster status check", error)
                continue
            nodes = [node for node in found.node.nodes if posixpath.basename(node.key) != "_config"]
            nodes.sort(key=lambda node: node.created_index)
            taken = [posixpath.basename(node.key) for node in nodes[:size]]
            if len(taken) == size and self._own not in taken and not full_is_fine:
                raise ClusterFull("discovery: cluster is full")
            return nodes, size, found.etcd_index

    async def _pause(self, step: str, reason: Exception) -> None:
        self._failures += 1
        seconds = 1 << min(self._failures, MAX_BACKOFF_DOUBLINGS)
        log.warning(
            f"{step}: error connecting to {self._place}, retrying in {seconds}s", error=str(reason)
        )
        await self._sleep(seconds)

    async def _watch(self, key: str, index: int, *, recursive: bool) -> Result:
        """The first event at or below `key` that is not before `index`, whenever it comes."""
        query = f"recursive={str(recursive).lower()}&wait=true&waitIndex={index}"
        return await self._ask("GET", key, query, waits=True)

    async def _ask(
        self, method: str, key: str, query: str, form: str | None = None, *, waits: bool = False
    ) -> Result:
        """The answer about `key`. Raises ServiceDown, DiscoveryError."""
        seconds = None if waits else REQUEST_TIMEOUT_SECONDS
        path = percent_encode(posixpath.join(self._token, key) if key else self._token)
        try:
            async with self._session.request(
                method,
                URL(f"{self._base}{path}?{query}", encoded=True),
                data=form,
                headers={"Content-Type": "application/x-www-form-urlencoded"} if form else {},
                proxy=self._proxy,
                timeout=aiohttp.ClientTimeout(total=seconds, sock_connect=DIAL_TIMEOUT_SECONDS),
            ) as answer:
                index = {"x-etcd-index": answer.headers.get("X-Etcd-Index", "")}
                response = Response(answer.status, index, await answer.read())
        except TimeoutError as error:
            raise ServiceDown("the request timed out") from error
        except (aiohttp.ClientError, OSError) as error:
            raise ServiceDown(str(error)) from error
        if response.status // 100 == 5:
            raise ServiceDown(f"the discovery service answers {response.status}: it has no leader")
        if not response.body and response.status < 300:
            # A watch that the other end gave up without an event.
            raise ServiceDown("the response has no body")
        try:
            return read_result(response)
        except EtcdError as error:
            if waits and error.code in STALE_WATCH_ERROR_CODES:
                raise ServiceDown(str(error)) from error
            taken = method == "PUT" and isinstance(error, NodeExists)
            raise DiscoveryError(_DUPLICATE_ID if taken else str(error)) from error
        except ClientError as error:
            raise DiscoveryError("discovery: bad discovery endpoint") from error


def parse_members(nodes: Sequence[Node], size: int) -> Members:
    """The members that registered. Raises DiscoveryError with etcd's reasons."""
    try:
        members: Members = CLUSTER.parse(",".join(node.value or "" for node in nodes))
    except ValueError as error:
        raise DiscoveryError("discovery: invalid URL") from error
    if len(members) != size:
        raise DiscoveryError("discovery: found duplicate name")
    return members


def _size(text: str) -> int:
    """A whole number above 0: with 0 there would be nobody in the cluster."""
    if not (text.isascii() and text.isdecimal()) or not 0 < int(text) < 1 << 64:
        raise DiscoveryError("discovery: size key is bad")
    return int(text)


def _proxy_url(text: str) -> str | None:
    """As etcd reads --discovery-proxy: a text without a scheme of HTTP gets one."""
    if _WRONG_ESCAPE.search(text):
        raise DiscoveryError(f"invalid proxy address {quote(text)}: invalid URL escape")
    if not text:
        return None
    return text if urlsplit(text).scheme.startswith("http") else f"http://{text}"


async def discover_cluster(config: Config) -> Config:
    """`config` with the cluster that its settings lead to, after registering with a service.

    A configuration without discovery stays as it is. With --discovery the URL is the cluster's
    token, as in etcd. Raises ConfigError, DiscoveryError, and ClusterFull if nobody else may join.
    """
    if config.discovery:
        check_bootstrap(config)
        own = member_id(config.initial_advertise_peer_urls, config.discovery)
        try:
            members = await _registered(config, own)
        except ClusterFull:
            raise
        except DiscoveryError as error:
            advice = "generate a new discovery token and try to bootstrap again"
            if str(error) == _DUPLICATE_ID:
                lost = f"there is no data of this member in {config.data_dir}; if it is lost"
                advice = f"{lost}, {advice}"
            raise DiscoveryError(f"failed to join discovery cluster ({error}); {advice}") from error
        return replace(_stated(config, members), initial_cluster_token=config.discovery)
    if config.discovery_srv:
        members = await members_in_dns(config)
        if config.name not in members:
            raise DiscoveryError(
                "error setting up initial cluster: cannot find local etcd member"
                f" {quote(config.name)} in SRV records"
            )
        return _stated(config, members)
    return config


async def discover_peer_urls(config: Config) -> list[str]:
    """All peer URLs of the cluster, for one who will be no member. Raises DiscoveryError."""
    members = config.initial_cluster
    if config.discovery:
        members = await _registered(config, 0)
    elif config.discovery_srv:
        members = await members_in_dns(config)
    return sorted(url for urls in members.values() for url in urls)


async def _registered(config: Config, own: int) -> Members:
    """Who is registered with the service, this member too unless its id `own` is 0."""
    async with aiohttp.ClientSession(cookie_jar=aiohttp.DummyCookieJar()) as session:
        registry = DiscoveryClient(session, config.discovery, own, config.discovery_proxy)
        if not own:
            return await registry.members()
        return await registry.join(config.name, config.initial_advertise_peer_urls)


def _stated(config: Config, members: Members) -> Config:
    cluster = MappingProxyType(dict(members))
    return replace(config, discovery="", discovery_srv="", initial_cluster=cluster)


async def members_in_dns(config: Config) -> Members:
    """The members that SRV records name; those of which we do not know the name have numbers.

    Secure and plain services are asked for, and either will do. Raises DiscoveryError if neither
    is there.
    """
    own, name = config.initial_advertise_peer_urls, config.name
    suffix = f"-{config.discovery_srv_name}" if config.discovery_srv_name else ""
    found: dict[str, list[str]] = {}
    failures: list[str] = []
    try:
        schemes = {await resolve_address(address_of(url)): scheme_of(url) for url in own}
    except OSError as error:
        raise DiscoveryError(f"error setting up initial cluster: {error}") from error
    for service, scheme in SRV_SERVICES:
        full = f"_{service}{suffix}"
        try:
            urls = await _urls(f"{full}._tcp.{config.discovery_srv}", scheme, schemes)
        except LookupError as error:
            failures.append(f"error querying DNS SRV records for {full} {error}")
            continue
        for url, is_own in urls.items():
            log.info(f"got bootstrap from DNS for {service} at {url}")
            unused = next(str(n) for n in count() if str(n) not in (*found, name))
            found.setdefault(name if is_own else unused, []).append(url)
    if not found:
        raise DiscoveryError(f"error setting up initial cluster: {'; '.join(failures)}")
    return {member: tuple(sorted(urls)) for member, urls in found.items()}


async def _urls(name: str, scheme: str, own: Mapping[str, str]) -> dict[str, bool]:
    """Where the SRV records of `name` lead, best first, and whether that is us.

    `own` are the schemes of our peer URLs by their resolved addresses. Targets that no address is
    known of are left out. Raises LookupError if there are none left.
    """
    import dns.asyncresolver  # it takes 3 MB, and most members never need it

    try:
        records = await dns.asyncresolver.resolve(name, "SRV")
    except dns.exception.DNSException as error:
        raise LookupError(f"lookup {name}: {error}") from error
    urls: dict[str, bool] = {}
    reason = "no such host"
    for record in sorted(records, key=lambda record: (record.priority, -record.weight)):
        address = f"{str(record.target).removesuffix('.')}:{record.port}"
        try:
            expected = own.get(await resolve_address(address))
        except OSError as error:
            reason = str(error)
            continue
        if expected in (None, scheme):
            urls[f"{scheme}://{address}"] = expected is not None
        else:
            reason = (
                f"bootstrap at {scheme}://{address} from DNS has scheme mismatch"
                f" with expected peer {expected}"
            )
    if not urls:
        raise LookupError(reason)
    return urls


async def resolve_address(address: str) -> str:
    """`host:port` with the host's IP address, as the system has it. Raises OSError."""
    host, port = split_host_port(address)
    found = await asyncio.get_running_loop().getaddrinfo(host, port)
    return f"{found[0][4][0]}:{port}"

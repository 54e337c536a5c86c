"""Finding the members of a new cluster below a token of a discovery service (contract 17)."""

import asyncio
import posixpath
import re
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Final
from urllib.parse import quote as percent_encode
from urllib.parse import unquote, urlencode, urlsplit, urlunsplit

import aiohttp
import structlog
from yarl import URL

from vard_http.client import ClientError, EtcdError, Node, Response, Result
from vard_http.client.model import read_result
from vard_http.config.identity import format_id
from vard_http.config.setting import CLUSTER
from vard_http.govalues import quote

log = structlog.get_logger("discovery")

NODE_EXISTS: Final = 105
WATCH_ERRORS: Final = frozenset({400, 401})
"""Codes of a watch that came too late for the history: the list has to be read again."""

DIAL_SECONDS: Final = 30.0
REQUEST_SECONDS: Final = 5.0
MAX_DOUBLINGS: Final = 8
"""Waits between tries grow from 2 to 256 seconds, and there is no last try, as in etcd."""

_WRONG_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2})")
_READING: Final = "quorum=false&recursive=false&sorted=false"

Members = Mapping[str, tuple[str, ...]]
"""Peer URLs by name, as --initial-cluster gives them."""

Sleep = Callable[[float], Awaitable[object]]


class DiscoveryError(Exception):
    """The cluster cannot be found, and asking again would not help; the message is etcd's."""


class ClusterFull(DiscoveryError):
    """As many members as the cluster is to have have registered before this one."""

    def __init__(self) -> None:
        super().__init__("discovery: cluster is full")


class ServiceRefused(DiscoveryError):
    """The service answered with an error of the v2 API."""

    def __init__(self, error: EtcdError) -> None:
        super().__init__(str(error))
        self.code = error.code


class ServiceDown(Exception):
    """The service does not answer, or has no leader: it is worth asking again."""


class Registry:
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
        except ServiceRefused as refused:
            if refused.code == NODE_EXISTS:
                raise DiscoveryError("discovery: found duplicate id") from refused
            raise
        except ServiceDown as error:
            raise DiscoveryError(str(error)) from error
        return await self._complete()

    async def members(self) -> Members:
        """Wait until the cluster is complete; raises DiscoveryError."""
        return await self._complete(full_is_fine=True)

    async def _complete(self, *, full_is_fine: bool = False) -> Members:
        while True:
            nodes, size, index = await self._listed(full_is_fine=full_is_fine)
            try:
                nodes = await self._wait(nodes[:size], size, index)
            except ServiceDown as error:
                await self._pause("waiting for other nodes", error)
            else:
                return members_of(nodes, size)

    async def _wait(self, nodes: Sequence[Node], size: int, index: int) -> list[Node]:
        """The nodes and those that come after `index`, up to `size` of them."""
        found = list(nodes)
        while len(found) < size:
            log.info(f"found {len(found)} peer(s), waiting for {size - len(found)} more")
            event = await self._watch("", index + 1, recursive=True)
            index = event.node.modified_index
            found.append(event.node)
        log.info(f"found {size} needed peer(s)")
        return found

    async def _listed(self, *, full_is_fine: bool = False) -> tuple[list[Node], int, int]:
        """Who has registered, in that order; how many there shall be; and X-Etcd-Index."""
        while True:
            try:
                size = _size((await self._ask("GET", "_config/size", _READING)).node.value or "")
                found = await self._ask("GET", "", _READING)
            except ServiceDown as error:
                await self._pause("cluster status check", error)
                continue
            nodes = sorted(
                (node for node in found.node.nodes if _name(node) != "_config"),
                key=lambda node: node.created_index,
            )
            taken = [_name(node) for node in nodes[:size]]
            if len(taken) == size and self._own not in taken and not full_is_fine:
                raise ClusterFull
            return nodes, size, found.etcd_index

    async def _pause(self, step: str, reason: Exception) -> None:
        self._failures += 1
        seconds = 1 << min(self._failures, MAX_DOUBLINGS)
        log.warning(
            f"{step}: error connecting to {self._place}, retrying in {seconds}s", error=str(reason)
        )
        await self._sleep(seconds)

    async def _watch(self, key: str, index: int, *, recursive: bool) -> Result:
        """The first event at or below `key` that is not before `index`, whenever it comes."""
        query = f"recursive={str(recursive).lower()}&wait=true&waitIndex={index}"
        try:
            return await self._ask("GET", key, query, seconds=None)
        except ServiceRefused as refused:
            if refused.code in WATCH_ERRORS:
                raise ServiceDown(str(refused)) from refused
            raise

    async def _ask(
        self,
        method: str,
        key: str,
        query: str,
        form: str | None = None,
        seconds: float | None = REQUEST_SECONDS,
    ) -> Result:
        """The answer about `key`. Raises ServiceDown, ServiceRefused, DiscoveryError."""
        path = percent_encode(posixpath.join(self._token, key) if key else self._token)
        try:
            async with self._session.request(
                method,
                URL(f"{self._base}{path}?{query}", encoded=True),
                data=form,
                headers={"Content-Type": "application/x-www-form-urlencoded"} if form else {},
                proxy=self._proxy,
                timeout=aiohttp.ClientTimeout(total=seconds, sock_connect=DIAL_SECONDS),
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
            raise ServiceRefused(error) from error
        except ClientError as error:
            raise DiscoveryError("discovery: bad discovery endpoint") from error


def members_of(nodes: Sequence[Node], size: int) -> Members:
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


def _name(node: Node) -> str:
    return node.key.rpartition("/")[2]


def _proxy_url(text: str) -> str | None:
    """As etcd reads --discovery-proxy: a text without a scheme of HTTP gets one."""
    if _WRONG_ESCAPE.search(text):
        raise DiscoveryError(f"invalid proxy address {quote(text)}: invalid URL escape")
    if not text:
        return None
    return text if urlsplit(text).scheme.startswith("http") else f"http://{text}"

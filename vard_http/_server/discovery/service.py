"""Finds the members of a new cluster through a discovery service (--discovery).

The service is an etcd v2 cluster. Each member creates a key below the discovery token, and then
watches the token until as many keys exist as `_config/size` says.
"""

import asyncio
import posixpath
import re
import ssl
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final
from urllib.parse import quote as percent_encode
from urllib.parse import unquote, urlencode, urljoin, urlsplit, urlunsplit

from vard_http._config.identity import format_id
from vard_http._dial.http import HttpClient, Request, Timeouts
from vard_http._gocompat.govalues import quote
from vard_http._server.discovery.common import (
    DUPLICATE_ID,
    ClusterFull,
    DiscoveryError,
    Members,
    ServiceDown,
    Sleep,
    parse_registrations,
    parse_size,
    retry_delay_seconds,
)
from vard_http._util.logger import Logger
from vard_http.client import ClientError, EtcdError, Node, NodeExists, Response, Result
from vard_http.client.model import read_result

log = Logger("discovery")

STALE_WATCH_ERROR_CODES: Final = frozenset({400, 401})
"""A watch fails with these codes if its index has left the history. The list is then read again."""

DIAL_TIMEOUT_SECONDS: Final = 30.0
REQUEST_TIMEOUT_SECONDS: Final = 5.0
IDLE_WATCH_PAUSE_SECONDS: Final = 0.1
"""Limits the rate of requests to a service that ends every watch at once."""
MAX_REDIRECTS: Final = 10
MAX_RESPONSE_BYTES: Final = 16 << 20

_INVALID_ESCAPE = re.compile(r"%(?![0-9A-Fa-f]{2})")
_READ_QUERY: Final = "quorum=false&recursive=false&sorted=false"


class _NoEvent(ServiceDown):
    """Raised for an empty response, with which a service ends an idle watch."""


class DiscoveryClient:
    """Registers a member under the discovery token at `url`.

    `member` is the ID to register, or 0 for a process that only reads the list. `proxy` is an
    optional HTTP proxy. The constructor raises DiscoveryError for an invalid URL.
    """

    def __init__(
        self,
        tls: ssl.SSLContext,
        url: str,
        member: int,
        proxy: str = "",
        sleep: Sleep = asyncio.sleep,
    ) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise DiscoveryError(f"unsupported protocol scheme {parts.scheme!r} in a discovery URL")
        self._token = posixpath.normpath("/" + unquote(parts.path).lstrip("/"))
        self._display_url = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
        self._base = urlunsplit((parts.scheme, parts.netloc, "", "", ""))
        timeouts = Timeouts(connect=DIAL_TIMEOUT_SECONDS)
        try:
            self._http = HttpClient(lambda: tls, timeouts, proxy=_proxy_url(proxy))
        except (OSError, ValueError) as error:
            raise DiscoveryError(f"invalid proxy address {quote(proxy)}: {error}") from error
        self._member_key = format_id(member)
        self._sleep = sleep
        self._failures = 0

    async def aclose(self) -> None:
        await self._http.aclose()

    async def join(self, name: str, peer_urls: Iterable[str]) -> Members:
        """Registers as `name`, waits until the cluster is complete and returns its members.

        Raises ClusterFull, or DiscoveryError with etcd's message.
        """
        await self._list_registered()  # fails early if the cluster is full
        form = urlencode({"value": ",".join(f"{name}={url}" for url in peer_urls)})
        try:
            created = await self._request("PUT", self._member_key, "prevExist=false", form)
            await self._watch(self._member_key, created.node.created_index, recursive=False)
        except ServiceDown as error:
            raise DiscoveryError(str(error)) from error
        return await self.members(allow_full=False)

    async def members(self, *, allow_full: bool = True) -> Members:
        """Waits until the cluster is complete and returns its members. Raises DiscoveryError.

        It reads the list again after each event, because an event may also be the deletion or the
        change of a registration. Otherwise early and late members would found different clusters.
        """
        seen = 0
        while True:
            nodes, size, index = await self._list_registered(full_is_fine=allow_full)
            if len(nodes) >= size:
                log.info(f"found {size} needed peer(s)")
                return parse_members(nodes[:size], size)
            log.info(f"found {len(nodes)} peer(s), waiting for {size - len(nodes)} more")
            try:
                event = await self._watch("", max(index, seen) + 1, recursive=True)
            except ServiceDown as error:
                await self._back_off("waiting for other nodes", error)
            else:
                seen = event.node.modified_index

    async def _list_registered(self, *, full_is_fine: bool = False) -> tuple[list[Node], int, int]:
        """Returns the registrations in order of creation, the cluster size and the etcd index."""
        while True:
            try:
                size = parse_size(
                    (await self._request("GET", "_config/size", _READ_QUERY)).node.value or ""
                )
                listing = await self._request("GET", "", _READ_QUERY)
            except ServiceDown as error:
                await self._back_off("cluster status check", error)
                continue
            self._failures = 0
            nodes = [
                node for node in listing.node.nodes if posixpath.basename(node.key) != "_config"
            ]
            nodes.sort(key=lambda node: node.created_index)
            admitted = [posixpath.basename(node.key) for node in nodes[:size]]
            if len(admitted) == size and self._member_key not in admitted and not full_is_fine:
                raise ClusterFull("discovery: cluster is full")
            return nodes, size, listing.etcd_index

    async def _back_off(self, step: str, reason: Exception) -> None:
        self._failures += 1
        seconds = retry_delay_seconds(self._failures)
        log.warning(
            f"{step}: error connecting to {self._display_url}, retrying in {seconds}s",
            error=str(reason),
        )
        await self._sleep(seconds)

    async def _watch(self, key: str, index: int, *, recursive: bool) -> Result:
        """Waits for the first event at or below `key` from `index` on."""
        query = f"recursive={str(recursive).lower()}&wait=true&waitIndex={index}"
        while True:
            try:
                return await self._request("GET", key, query, is_watch=True)
            except _NoEvent:
                await self._sleep(IDLE_WATCH_PAUSE_SECONDS)

    async def _request(
        self, method: str, key: str, query: str, form: str | None = None, *, is_watch: bool = False
    ) -> Result:
        """Sends a request for a key below the token. Raises ServiceDown, DiscoveryError."""
        seconds = None if is_watch else REQUEST_TIMEOUT_SECONDS
        path = percent_encode(posixpath.join(self._token, key) if key else self._token)
        request = Request(
            method,
            self._base,
            f"{path}?{query}",
            [("Content-Type", "application/x-www-form-urlencoded")] if form else [],
            form.encode() if form else None,
            repeatable=method == "GET",
        )
        try:
            async with asyncio.timeout(seconds):
                response = await self._follow_redirects(request)
        except TimeoutError as error:
            raise ServiceDown("the request timed out") from error
        except (OSError, ValueError) as error:  # The latter is for an invalid redirect.
            raise ServiceDown(str(error)) from error
        if response.status // 100 == 5:
            raise ServiceDown(f"the discovery service returned {response.status}: it has no leader")
        if not response.body and response.status < 300:
            raise _NoEvent("the response has no body")
        try:
            return read_result(response)
        except EtcdError as error:
            if is_watch and error.code in STALE_WATCH_ERROR_CODES:
                raise ServiceDown(str(error)) from error
            is_duplicate = method == "PUT" and isinstance(error, NodeExists)
            raise DiscoveryError(DUPLICATE_ID if is_duplicate else str(error)) from error
        except ClientError as error:
            raise DiscoveryError("discovery: bad discovery endpoint") from error

    async def _follow_redirects(self, request: Request) -> Response:
        """Sends a request, follows its redirects, and returns the last response.

        Like etcd, it keeps the method and the body. Credentials stay with their server.
        """
        for _ in range(MAX_REDIRECTS):
            response = await self._http.send(request)
            body = await response.read(MAX_RESPONSE_BYTES)
            if response.status // 100 != 3 or "location" not in response.headers:
                return Response(response.status, response.headers, body)
            url = urlsplit(urljoin(request.origin + request.target, response.headers["location"]))
            origin = f"{url.scheme}://{url.netloc}"
            request = replace(
                request,
                origin=self._base if origin == self._display_url else origin,
                target=urlunsplit(("", "", url.path or "/", url.query, "")),
            )
        raise ServiceDown("too many redirects")


def parse_members(nodes: Sequence[Node], size: int) -> Members:
    """Parses the registered members. Raises DiscoveryError with etcd's message."""
    return parse_registrations((node.value or "" for node in nodes), size, "discovery: invalid URL")


def _proxy_url(text: str) -> str | None:
    """Parses --discovery-proxy as etcd does: `http://` is added if there is no HTTP scheme."""
    if _INVALID_ESCAPE.search(text):
        raise DiscoveryError(f"invalid proxy address {quote(text)}: invalid URL escape")
    if not text:
        return None
    return text if urlsplit(text).scheme.startswith("http") else f"http://{text}"

"""What the v2 and v3 clients share: endpoints, credentials and connections."""

import base64
import os
import ssl
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Self, TypedDict, Unpack

from vard_http._dial.tls import CurrentContext, Tls
from vard_http._util.invisible import clean_variables
from vard_http.client import cluster, requests
from vard_http.client.key_api import KeyApi
from vard_http.client.model import Member, Response
from vard_http.client.recipes.keepalive import AsyncKeepAlive, KeepAlive
from vard_http.client.recipes.locks import AsyncElection, AsyncLock, Election, Lock
from vard_http.client.recipes.mirror import AsyncMirror, Mirror
from vard_http.client.requests import Call, Request
from vard_http.client.runtime._direct_reads import DirectReads
from vard_http.client.runtime.methods import (
    call_method,
    coroutine_method,
    factory_method,
    operation_method,
)
from vard_http.client.runtime.streams import EventSource, Watch, stream_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource
from vard_http.client.transport._cluster_guard import ClusterGuard, OtherCluster, cluster_id_of
from vard_http.client.transport.connections import Connections
from vard_http.client.transport.discovery import discover_endpoints
from vard_http.client.transport.endpoints import DEFAULT_ENDPOINTS, DEFAULT_TLS_ENDPOINT, Endpoints
from vard_http.client.transport.exchange import BodyReader, Operation, ResponseReader, exchange

_BLOCKING_STREAM_TIMEOUT_SECONDS = 60.0
_UNLIMITED_SECONDS = 1e6

_SYNC_PROBE_TIMEOUT_SECONDS = 1.0
"""A member that takes longer stays an endpoint, and is asked again before its first use."""


class ClientOptions(TypedDict, total=False):
    """Lists the arguments of a client's constructor, for type checkers."""

    endpoints: str | Sequence[str]
    username: str | None
    password: str | None
    tls: Tls | ssl.SSLContext | None
    timeout: float
    connect_timeout: float
    on_connection: Callable[[str, bool], object] | None
    unix_socket: str | None


class BaseClient(ClientResource):
    """Connects to one cluster and offers the methods that exist in both APIs."""

    def __init__(
        self,
        endpoints: str | Sequence[str] = DEFAULT_ENDPOINTS,
        *,
        username: str | None = None,
        password: str | None = None,
        tls: Tls | ssl.SSLContext | None = None,
        timeout: float = 5.0,
        connect_timeout: float = 2.0,
        on_connection: Callable[[str, bool], object] | None = None,
        unix_socket: str | None = None,
    ) -> None:
        """Creates a client without connecting yet.

        `endpoints` are client URLs, as a sequence or a comma-separated string. They are tried in
        order, starting with the one that responded last. `timeout` limits each request and
        `connect_timeout` each connection attempt, in seconds. `tls` applies to https endpoints.
        An endpoint may also be `host:port`, which means https if `tls` is given and otherwise http.
        With `unix_socket`, all requests go to that path, without TLS.

        `on_connection` is called with an endpoint and True when it starts or resumes responding,
        and with False when it stops. It must not block.
        """
        self._endpoints = Endpoints(endpoints, tls=tls is not None and unix_socket is None)
        self._guard = ClusterGuard(self._endpoints)
        self._connections = Connections(
            None if tls is None else _context_source(tls),
            username,
            _basic_auth_header(username, password),
            timeout,
            connect_timeout,
            on_connection,
            unix_socket,
            self._guard,
        )
        self._direct_reads = DirectReads(self._connections)
        self._set_up_api(None if username is None else (username, password or ""))

    @classmethod
    def from_env(cls, **options: Unpack[ClientOptions]) -> Self:
        """Returns a client configured by etcdctl's environment variables; `options` override them.

        It reads ETCDCTL_ENDPOINTS, _USER (`name:password`), _PASSWORD, _CACERT, _CERT, _KEY,
        _INSECURE_SKIP_TLS_VERIFY, _DISCOVERY_SRV, _DISCOVERY_SRV_NAME and _INSECURE_DISCOVERY, as
        well as the names that etcdctl uses for v2. A lookup in DNS blocks, and can raise
        ClientError.
        """
        name, _, password = (_etcdctl_variable("USER", "USERNAME") or "").partition(":")
        ca = _etcdctl_variable("CACERT", "CA_FILE")
        cert = _etcdctl_variable("CERT", "CERT_FILE")
        key = _etcdctl_variable("KEY", "KEY_FILE")
        verify = not _is_etcdctl_flag_set("INSECURE_SKIP_TLS_VERIFY")
        endpoints: str | Sequence[str] | None = _etcdctl_variable("ENDPOINTS", "ENDPOINT", "PEERS")
        server_name = None
        if (domain := _etcdctl_variable("DISCOVERY_SRV")) and "endpoints" not in options:
            insecure = _is_etcdctl_flag_set("INSECURE_DISCOVERY")
            service = _etcdctl_variable("DISCOVERY_SRV_NAME") or ""
            endpoints = discover_endpoints(domain, service, insecure=insecure)
            server_name = None if insecure else domain
        uses_tls = ca or cert or key or server_name or not verify
        tls = Tls(ca, cert, key, verify, server_name) if uses_tls else None
        local = (DEFAULT_TLS_ENDPOINT, *DEFAULT_ENDPOINTS) if tls else DEFAULT_ENDPOINTS
        settings: dict[str, Any] = {
            "endpoints": endpoints or local,
            "username": name,
            "password": password or _etcdctl_variable("PASSWORD"),
            "tls": tls,
        }
        defaults = {option: value for option, value in settings.items() if value}
        return cls(**{**defaults, **options})

    @property
    def endpoints(self) -> tuple[str, ...]:
        """Returns the client URLs that are in use."""
        return self._endpoints.urls

    request = call_method(requests.request)
    lock = factory_method(Lock, AsyncLock)
    election = factory_method(Election, AsyncElection)
    keep = factory_method(KeepAlive, AsyncKeepAlive)
    mirror = factory_method(Mirror, AsyncMirror)

    @operation_method
    def sync(self, *, probe: bool = True) -> Operation[tuple[str, ...]]:
        """Replaces the endpoints with the client URLs of all members, and returns them.

        The only member of a cluster keeps the endpoint at which it has responded.

        A new URL gets no credentials and no call until it has shown this cluster's ID. It is left
        out if it shows another. One that does not respond stays, and is asked before its first use,
        as all are without `probe`. The current endpoint stays while no advertised URL is confirmed.

        Open watches use the new endpoints too. Raises ClusterUnavailable, and ValueError if no
        member has a client URL.
        """
        call = self._members_call()
        members, cluster_id = yield from self._exchange(
            Call(call.request, lambda response: (call.read(response), cluster_id_of(response)))
        )
        current = self._endpoints.order()[0]
        advertised = list(map(self._endpoints.normalize, cluster.client_urls(members)))
        if not advertised:
            raise ValueError("no member has a client URL")
        if cluster_id is None:
            return self._endpoints.urls
        self._guard.expect(cluster_id, advertised)
        if _has_one_started(members) and current not in advertised:
            advertised = [current]  # `_locate` has the reason.
        urls = []
        for url in advertised:
            if probe and self._guard.must_check(url):
                failure = yield from self._guard.check(url, _SYNC_PROBE_TIMEOUT_SECONDS)
                if isinstance(failure, OtherCluster):
                    continue
            urls.append(url)
        if not any(map(self._guard.is_trusted, urls)):
            urls.insert(0, current)
        self._endpoints.replace(urls)
        return self._endpoints.urls

    def _locate(self, members: Sequence[Member]) -> list[Member]:
        """Returns the members that were just listed, each with the URLs at which to contact it.

        A single member is certainly at the current endpoint. What it advertises may lead to another
        cluster with the same ID, since that only takes the default peer URL and token. With several
        members, the endpoint may be a load balancer, and so stands for none of them.
        """
        if not _has_one_started(members):
            return list(members)
        current = self._endpoints.order()[:1]
        return [
            replace(member, client_urls=current) if member.client_urls else member
            for member in members
        ]

    @stream_method
    def stream(self, request: Request, endpoint: str | None = None) -> EventSource[bytes]:
        """Yields the response body from one endpoint in pieces, for bodies too large for memory.

        Raises ApiError if the request is rejected, and ClusterUnavailable if the response is
        missing or incomplete. The blocking client waits a minute for each piece, the async one
        indefinitely.
        """
        first = self._endpoints.normalize(endpoint) if endpoint else self._endpoints.order()[0]
        timeout = (
            _BLOCKING_STREAM_TIMEOUT_SECONDS if isinstance(self, Blocking) else _UNLIMITED_SECONDS
        )
        return self._body_reader(first, request, timeout)

    @coroutine_method
    async def close(self) -> None:
        """Closes all connections."""
        await self._end()

    async def _end(self) -> None:
        self._direct_reads.close()
        await self._connections.close()

    def _set_up_api(self, login: tuple[str, str] | None) -> None:
        """Creates the objects that depend on the API. `login` is a name and a password."""
        self._key_api = KeyApi(self._endpoints)

    def _members_call(self) -> Call[Sequence[Member]]:
        raise NotImplementedError

    def _exchange[T](self, call: Call[T]) -> Operation[T]:
        return exchange(call, self._endpoints)

    async def _call[T](self, call: Call[T]) -> T:
        return await self._execute(self._exchange(call))

    def _body_reader(self, endpoint: str, request: Request, timeout: float) -> EventSource[bytes]:
        return BodyReader(self._endpoints, endpoint, request, timeout)


class BlockingBaseClient(Blocking, BaseClient):
    """Sends calls and waits for their results."""

    def call[T](self, call: Call[T], timeout: float | None = None) -> T:
        """Sends a call and returns its result. `timeout` is in seconds for each endpoint."""
        call = _with_timeout(call, timeout)
        if call.optional_quorum and call.request.method == "GET":
            return self._direct_reads.run(self._exchange(call))
        return self._run(self._call(call))

    def _stream_response(self, request: Request) -> Watch[Response]:
        """Yields the response of the first endpoint that has one, as `ResponseReader` describes."""
        timeout = _BLOCKING_STREAM_TIMEOUT_SECONDS
        request = replace(request, hold=timeout, streamed=True)
        begin = self._exchange(Call(request, lambda piece: piece, final=True))
        return Watch(ResponseReader(begin, self._endpoints, timeout), self._connections)


class AsyncBaseClient(Asynchronous, BaseClient):
    """Sends calls from coroutines."""

    async def call[T](self, call: Call[T], timeout: float | None = None) -> T:
        """Sends a call and returns its result. `timeout` is in seconds for each endpoint."""
        return await self._call(_with_timeout(call, timeout))


def _context_source(tls: Tls | ssl.SSLContext) -> Callable[[], ssl.SSLContext]:
    return CurrentContext(tls) if isinstance(tls, Tls) else lambda: tls


def _etcdctl_variable(*names: str) -> str | None:
    """Returns the first of the variables ETCDCTL_<name> that is set and not empty."""
    variables = clean_variables(os.environ, ("ETCDCTL_",))
    values = (variables.get(f"ETCDCTL_{name}") for name in names)
    return next(filter(None, values), None)


def _is_etcdctl_flag_set(name: str) -> bool:
    return (_etcdctl_variable(name) or "").lower() in ("1", "t", "true")


def _with_timeout[T](call: Call[T], timeout: float | None) -> Call[T]:
    return call if timeout is None else replace(call, timeout=timeout)


def _has_one_started(members: Sequence[Member]) -> bool:
    """Returns whether a single member serves clients. One that has never started has no URL."""
    return sum(bool(member.client_urls) for member in members) == 1


def _basic_auth_header(username: str | None, password: str | None) -> str | None:
    """Returns the Authorization header for HTTP Basic authentication, or None without a user.

    Raises ValueError for a password without a name, an empty name, or a name with a colon.
    """
    if username is None:
        if password is not None:
            raise ValueError("a password needs a username")
        return None
    if not username or ":" in username:
        raise ValueError(f"a username must not be empty or contain a colon: {username!r}")
    return "Basic " + base64.b64encode(f"{username}:{password or ''}".encode()).decode()

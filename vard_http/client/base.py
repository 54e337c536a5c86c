"""What the clients of both APIs have in common: where they ask, and who asks."""

from __future__ import annotations

import base64
import os
import ssl
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Self, TypeAlias, TypeVar

from vard_http.client import requests
from vard_http.client.connections import Connections
from vard_http.client.endpoints import DEFAULT_ENDPOINTS, Endpoints
from vard_http.client.exchange import BodyReader, Operation, exchange
from vard_http.client.key_api import KeyApi
from vard_http.client.living import AsyncKept, AsyncMirror, Kept, Mirror
from vard_http.client.locks import AsyncElection, AsyncLock, Election, Lock
from vard_http.client.requests import Call, Request
from vard_http.client.sync import (
    Asynchronous,
    Blocking,
    ClientResource,
    call_method,
    coroutine_method,
    factory_method,
    operation_method,
    stream_method,
)

T = TypeVar("T")

_UNLIMITED_SECONDS = 1e6

Path: TypeAlias = str | os.PathLike[str]


@dataclass(frozen=True, slots=True)
class Tls:
    """PEM files: `ca` to check servers by (None: the system's), `cert` and `key` to be known by.

    `verify=False` accepts any server, and so anybody who stands between.
    """

    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    verify: bool = True

    def context(self) -> ssl.SSLContext:
        """Raises OSError or ssl.SSLError for files that cannot be read, ValueError for a key
        without a certificate."""
        if self.key is not None and self.cert is None:
            raise ValueError("a key is of no use without its certificate")
        for path in (self.cert, self.key, self.ca):
            if path is not None:
                open(path, "rb").close()  # OpenSSL does not say which file it could not read
        context = ssl.create_default_context(cafile=self.ca)
        if self.cert is not None:
            context.load_cert_chain(self.cert, self.key)
        if not self.verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context


def basic_auth_header(username: str | None, password: str | None) -> str | None:
    """The Authorization field, None without a user. Raises ValueError for a name with a colon."""
    if username is None:
        if password is not None:
            raise ValueError("a password needs a username")
        return None
    if not username or ":" in username:
        raise ValueError(f"a user's name is not empty and has no colon: {username!r}")
    return "Basic " + base64.b64encode(f"{username}:{password or ''}".encode()).decode()


class BaseClient(ClientResource):
    """A client of one cluster."""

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
        """`endpoints` are client URLs, also as one text with commas; they are asked in turn,
        beginning with the one that answered last. `timeout` is in seconds for each request,
        `connect_timeout` for each connection. `tls` is for endpoints with https: its files, or a
        context made of them. `on_connection` is called with an endpoint and True when it answers
        for the first time or again, with False when it no longer does; it must not block. With
        `unix_socket`, a path, all requests go there, without TLS.
        """
        self._endpoints = Endpoints(endpoints)
        context = tls.context() if isinstance(tls, Tls) else tls
        self._connections = Connections(
            context,
            basic_auth_header(username, password),
            timeout,
            connect_timeout,
            on_connection,
            unix_socket,
        )
        self._key_api = KeyApi(self._endpoints)

    @classmethod
    def from_env(cls, **options: Any) -> Self:
        """A client as etcdctl's variables have it; `options` come first.

        ETCDCTL_ENDPOINTS, _USER (`name:password`), _PASSWORD, _CACERT, _CERT, _KEY and
        _INSECURE_SKIP_TLS_VERIFY, and the names that etcdctl has for v2.
        """

        def told(*names: str) -> str | None:
            return next(filter(None, (os.environ.get(f"ETCDCTL_{name}") for name in names)), None)

        name, _, password = (told("USER", "USERNAME") or "").partition(":")
        files = (told("CACERT", "CA_FILE"), told("CERT", "CERT_FILE"), told("KEY", "KEY_FILE"))
        careless = (told("INSECURE_SKIP_TLS_VERIFY") or "").lower() in ("1", "t", "true")
        found = {
            "endpoints": told("ENDPOINTS", "ENDPOINT"),
            "username": name,
            "password": password or told("PASSWORD"),
            "tls": Tls(*files, verify=not careless) if any(files) or careless else None,
        }
        return cls(**{**{name: value for name, value in found.items() if value}, **options})

    @property
    def endpoints(self) -> tuple[str, ...]:
        return self._endpoints.urls

    request = call_method(requests.request)
    lock = factory_method(Lock, AsyncLock)
    election = factory_method(Election, AsyncElection)
    keep = factory_method(Kept, AsyncKept)
    mirror = factory_method(Mirror, AsyncMirror)

    @operation_method
    def sync(self) -> Operation[tuple[str, ...]]:
        """Take the client URLs of all members as endpoints, also for watches that are open, and
        return them. Raises ClusterUnavailable, and ValueError if no member tells one."""
        self._endpoints.replace((yield from self._client_urls()))
        return self._endpoints.urls

    @stream_method
    def stream(self, request: Request, endpoint: str | None = None) -> BodyReader:
        """What one endpoint answers, piece by piece, for what is too large to be kept.

        Raises ApiError if it refuses; ClusterUnavailable if it does not answer, or not to the end.
        A client that blocks waits a minute for each piece, the other for as long as it takes.
        """
        first = endpoint or self._endpoints.order()[0]
        patience = 60.0 if isinstance(self, Blocking) else _UNLIMITED_SECONDS
        return BodyReader(self._endpoints, first, self._with_credentials(request), patience)

    @coroutine_method
    async def close(self) -> None:
        """Close all connections."""
        await self._end()

    async def _end(self) -> None:
        await self._connections.close()

    def _client_urls(self) -> Operation[list[str]]:
        raise NotImplementedError

    def _exchange(self, call: Call[T]) -> Operation[T]:
        return exchange(call, self._endpoints)

    def _with_credentials(self, request: Request) -> Request:
        return request


class BlockingBaseClient(Blocking, BaseClient):
    def call(self, call: Call[T], timeout: float | None = None) -> T:
        """Make a call, with `timeout` seconds for each endpoint; raises what it raises."""
        return self._run(self._execute(self._exchange(_with_timeout(call, timeout))))


class AsyncBaseClient(Asynchronous, BaseClient):
    async def call(self, call: Call[T], timeout: float | None = None) -> T:
        """Make a call, with `timeout` seconds for each endpoint; raises what it raises."""
        return await self._execute(self._exchange(_with_timeout(call, timeout)))


def _with_timeout(call: Call[T], timeout: float | None) -> Call[T]:
    return call if timeout is None else replace(call, timeout=timeout)

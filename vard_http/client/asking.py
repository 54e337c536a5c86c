"""What the clients of both APIs have in common: where they ask, and who asks."""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Sequence
from typing import Any, Self, TypeVar

from vard_http.client import requests
from vard_http.client.access import Access, Tls, basic
from vard_http.client.connections import Connections, carry_out
from vard_http.client.endpoints import DEFAULT_ENDPOINTS, Endpoints
from vard_http.client.exchange import Operation, Reading, exchange
from vard_http.client.faces import Asynchronous, AsyncItems, Blocking, Items, Shared, both, calls
from vard_http.client.locks import AsyncElection, AsyncLock, Election, Lock
from vard_http.client.queueing import Places, owner
from vard_http.client.requests import Call, Request

T = TypeVar("T")

_FOR_EVER = 1e6


class Asking(Shared):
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
        access = Access(context, basic(username, password), timeout, connect_timeout, unix_socket)
        self._connections = Connections(access, on_connection)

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

    request = calls(requests.request)

    @both
    async def close(self) -> None:
        """Close all connections."""
        await self._end()

    async def _end(self) -> None:
        await self._connections.close()

    def _queue(self, kind: str, name: str) -> Places:
        """Those who want a lock ("locks"), or to lead ("elections")."""
        raise NotImplementedError

    def _exchange(self, call: Call[T]) -> Operation[T]:
        return exchange(call, self._endpoints, call.timeout)

    async def _call(self, call: Call[T]) -> T:
        return await carry_out(self._exchange(call), self._connections)

    def _reading(self, request: Request, endpoint: str | None, patience: float) -> Reading:
        first = endpoint or self._endpoints.order()[0]
        return Reading(self._endpoints, first, request, patience)


class BlockingAsking(Blocking, Asking):
    def lock(self, name: str, *, ttl: int, text: str | None = None) -> Lock:
        """A lock for `with`, or for `acquire` and `release`; ttl in seconds.

        `text` is what others see of the holder; the default is host name and process number. With
        v3 it is the lock of `etcdctl lock`, too.
        """
        return Lock(self._connections, self._queue("locks", name), ttl, text or owner())

    def election(self, name: str, *, ttl: int) -> Election:
        """An election, to `campaign` in or to `observe`; ttl in seconds."""
        return Election(self._connections, self._queue("elections", name), ttl)

    def call(self, call: Call[T]) -> T:
        """Make a call; raises what it raises."""
        return self._run(self._call(call))

    def stream(self, request: Request, endpoint: str | None = None) -> Items[bytes]:
        """What one endpoint answers, piece by piece, for what is too large to be kept.

        Raises ApiError if it refuses; ClusterUnavailable if it does not answer, or not to the end.
        """
        return Items(self._reading(request, endpoint, 60.0), self._connections)


class AsynchronousAsking(Asynchronous, Asking):
    def lock(self, name: str, *, ttl: int, text: str | None = None) -> AsyncLock:
        """As with Client, for `async with`."""
        return AsyncLock(self._connections, self._queue("locks", name), ttl, text or owner())

    def election(self, name: str, *, ttl: int) -> AsyncElection:
        """As with Client, for `async with`."""
        return AsyncElection(self._connections, self._queue("elections", name), ttl)

    async def call(self, call: Call[T]) -> T:
        """Make a call; raises what it raises."""
        return await self._call(call)

    def stream(self, request: Request, endpoint: str | None = None) -> AsyncItems[bytes]:
        """As with Client; there may be as long a time between the pieces as you like."""
        return AsyncItems(self._reading(request, endpoint, _FOR_EVER), self._connections)

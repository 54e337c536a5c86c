"""Opens a TCP connection to whichever address of a host works (RFC 8305).

Clients and members both use it. Like Go's net.Dialer, it does not wait for the timeout of an
address that drops packets, such as an IPv6 address without a route back.
"""

import asyncio
import contextlib
import errno
import ipaddress
import itertools
import os
import socket
import ssl
from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, Final, Protocol, runtime_checkable
from urllib.parse import SplitResult, unquote, urlsplit

from vard_http._util import system

FALLBACK_DELAY_SECONDS: Final = 0.3
"""The next address is tried after this long, or as soon as an attempt has failed."""

KEEPALIVE: Final = system.keepalive_options(idle_seconds=10, interval_seconds=5, probes=3)
"""With these options the kernel detects within about 25 s that the host of a long poll is gone."""

type _AddressInfo = tuple[socket.AddressFamily, socket.SocketKind, int, str, Any]


@runtime_checkable
class WatchingContext(Protocol):
    """Is a TLS context that may end a connection later, as when its certificate is revoked."""

    def watch(self, connection: asyncio.Transport) -> None:
        """Takes a connection that has completed its handshake with this context."""


async def create_connection[P: asyncio.Protocol](
    make_protocol: Callable[[], P],
    host: str,
    port: int,
    tls: ssl.SSLContext | None,
    tcp_timeout: float | None = None,
    options: Iterable[tuple[int, int, int]] = (),
) -> tuple[asyncio.Transport, P]:
    """Does what the event loop's method of this name does, on a socket from `connect`."""
    connection = await connect(host, port, tcp_timeout, options)
    transport, protocol = await asyncio.get_running_loop().create_connection(
        make_protocol,
        sock=connection,
        ssl=tls,
        server_hostname=None if tls is None else without_zone(host),
    )
    # `tls` itself may only stand for the context that the session has.
    session = tls and transport.get_extra_info("ssl_object")
    if session and isinstance(session.context, WatchingContext):
        session.context.watch(transport)
    return transport, protocol


def split_url(url: str) -> SplitResult:
    """Parses a member's URL. Raises OSError, like a failed connection, if it cannot be dialed.

    The member list holds what Go's parser accepts, which is more than Python's does.
    """
    try:
        parts = urlsplit(url)
        _ = parts.port  # This checks its range.
    except ValueError as error:
        raise OSError(errno.EINVAL, f"invalid URL: {error}") from None
    return parts


def host_of(url: SplitResult) -> str:
    """Returns the host of a URL as a resolver takes it: `[fe80::1%25eth0]` is `fe80::1%eth0`."""
    return unquote(url.hostname or "")


def without_zone(host: str) -> str:
    """Removes the zone of an IPv6 address. It names an interface, and means nothing elsewhere."""
    return host.partition("%")[0] if ":" in host else host


def port_of(url: SplitResult) -> int:
    """Returns the port of a URL, or the default for its scheme."""
    if url.port is not None:
        return url.port
    return 443 if url.scheme == "https" else 80


async def connect(
    host: str, port: int, timeout: float | None = None, options: Iterable[tuple[int, int, int]] = ()
) -> socket.socket:
    """Returns a connected, non-blocking socket. Raises the OSError of the first address.

    `timeout` limits the time after name resolution. Each of `options` holds the arguments for a
    call of `setsockopt`.
    """
    addresses = await _resolve(host, port)
    async with asyncio.timeout(timeout):
        connection = await _connect_to_any(addresses)
    for option in options:
        with contextlib.suppress(OSError):  # The connection works without it.
            connection.setsockopt(*option)
    return connection


def resolve_blocking(host: str | None, port: int | str, flags: int = 0) -> Iterable[_AddressInfo]:
    """Returns the TCP addresses of a host. The event loop's `getaddrinfo` does not block."""
    return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=flags)  # noqa: TID251


async def _resolve(host: str, port: int) -> Iterable[_AddressInfo]:
    try:
        host.encode("idna")  # The resolver does the same, but its error is not an OSError.
    except UnicodeError:
        raise socket.gaierror(socket.EAI_NONAME, "invalid host name") from None
    with contextlib.suppress(ValueError):
        # Only a link-local address needs its zone. Go ignores any other, and glibc rejects it.
        if not ipaddress.IPv6Address(host).is_link_local:
            host = without_zone(host)
    with contextlib.suppress(socket.gaierror):  # An IP address needs no resolver thread.
        return resolve_blocking(host, port, socket.AI_NUMERICHOST)
    try:
        return await asyncio.get_running_loop().getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except RuntimeError:  # Python starts no resolver thread once the main thread has ended.
        return resolve_blocking(host, port)


async def _connect_to_any(addresses: Iterable[_AddressInfo]) -> socket.socket:
    """Starts staggered attempts, and returns the socket of the first that succeeds."""
    untried = deque(_alternate_families(addresses))
    attempts: list[asyncio.Task[socket.socket]] = []
    running: set[asyncio.Task[socket.socket]] = set()
    winner = None
    try:
        while winner is None and (untried or running):
            if untried:
                attempts.append(asyncio.create_task(open_tcp(untried.popleft())))
                running.add(attempts[-1])
            delay = FALLBACK_DELAY_SECONDS if untried else None
            done, running = await asyncio.wait(
                running, timeout=delay, return_when=asyncio.FIRST_COMPLETED
            )
            winner = next((attempt for attempt in done if attempt.exception() is None), None)
        return (winner or attempts[0]).result()
    finally:
        for attempt in attempts:
            # `cancel` returns False for an attempt that has finished.
            if attempt is not winner and not attempt.cancel() and attempt.exception() is None:
                attempt.result().close()


def _alternate_families(addresses: Iterable[_AddressInfo]) -> list[_AddressInfo]:
    """Orders the addresses so that IPv6 and IPv4 alternate, starting with the resolver's choice."""
    families: dict[socket.AddressFamily, list[_AddressInfo]] = {}
    for address in dict.fromkeys(addresses):
        families.setdefault(address[0], []).append(address)
    rounds = itertools.zip_longest(*families.values())
    return [address for address in itertools.chain(*rounds) if address is not None]


async def open_tcp(address: _AddressInfo) -> socket.socket:
    """Opens every outgoing TCP connection, so the simulator replaces this."""
    family, kind, protocol, _, destination = address
    match destination:
        case (host, port, flow, scope_id) if scope_id:
            # uvloop resolves the host and the port again, and would lose an IPv6 address's zone.
            destination = (f"{host}%{scope_id}", port, flow, scope_id)
    connection = socket.socket(family, kind, protocol)
    try:
        connection.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connection, destination)
    except BaseException as error:
        connection.close()
        if isinstance(error, OSError) and error.errno:
            # The event loop's message is "Connect call failed", whatever the reason.
            raise OSError(error.errno, os.strerror(error.errno)) from None
        raise
    return connection

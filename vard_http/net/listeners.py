"""Binds the listening sockets, and starts plain or TLS servers on them."""

import asyncio
import socket
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

from vard_http.config.urls import address_of, scheme_of, split_host_port
from vard_http.net.tls import TlsContexts, TlsServer

BACKLOG: Final = 4096

_UNIX_SCHEMES: Final = ("unix", "unixs")


class BoundSocket(NamedTuple):
    """Pairs a listening socket with what it accepts: plain connections, TLS, or both."""

    socket: socket.socket
    plain: bool
    secure: bool


class Listener(Protocol):
    """Accepts connections on one socket."""

    def close(self) -> None:
        """Stops accepting connections."""


def bind(urls: Iterable[str]) -> list[BoundSocket]:
    """Binds listening sockets for `urls`. Clients that connect wait until `serve` is called.

    URLs with the same address share a socket, as in etcd. The address of a unix:// URL is the path
    of its socket. Raises OSError with the address in its message.
    """
    schemes: dict[tuple[bool, str], set[str]] = {}
    for url in urls:
        scheme = scheme_of(url)
        schemes.setdefault((scheme in _UNIX_SCHEMES, address_of(url)), set()).add(scheme)
    listening: list[BoundSocket] = []
    try:
        for (unix, address), address_schemes in schemes.items():
            plain = bool(address_schemes & {"http", "unix", "tcp"})
            secure = bool(address_schemes & {"https", "unixs", "tls"})
            sockets = _bind_path(address) if unix else _bind_tcp(address)
            listening.extend(BoundSocket(bound, plain, secure) for bound in sockets)
    except OSError:
        for opened in listening:
            opened.socket.close()
        raise
    return listening


def _bind_tcp(address: str) -> Iterable[socket.socket]:
    host, port = split_host_port(address)
    try:
        addresses = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except OSError as error:  # Even localhost fails in a container without /etc/hosts.
        raise OSError(f"listen tcp {address}: {error.strerror}") from error
    for family, kind, protocol, _, resolved in dict.fromkeys(addresses):
        bound = socket.socket(family, kind, protocol)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        yield _listen(bound, resolved, f"tcp {address}")


def _bind_path(path: str) -> Iterable[socket.socket]:
    _remove_stale(path)
    yield _listen(socket.socket(socket.AF_UNIX), path, f"unix {path}")


def _remove_stale(path: str) -> None:
    """Removes a socket file that has no listener, such as one left by a killed process."""
    if not Path(path).is_socket():
        return
    with socket.socket(socket.AF_UNIX) as probe:
        try:
            probe.connect(path)
        except ConnectionRefusedError:
            Path(path).unlink(missing_ok=True)


def _listen(bound: socket.socket, address: Any, description: str) -> socket.socket:
    try:
        bound.bind(address)
        bound.listen(BACKLOG)
        bound.setblocking(False)
    except OSError as error:
        bound.close()
        reason = (error.strerror or str(error)).lower()
        raise OSError(f"listen {description}: bind: {reason}") from error
    return bound


async def serve(
    listening: Iterable[BoundSocket],
    make_protocol: Callable[[], asyncio.Protocol],
    security: TlsContexts,
) -> list[Listener]:
    """Starts accepting connections on all sockets, using `security` for the TLS ones."""
    return [await _start_listener(bound, make_protocol, security) for bound in listening]


async def _start_listener(
    bound: BoundSocket, make_protocol: Callable[[], asyncio.Protocol], security: TlsContexts
) -> Listener:
    path = bound.socket.getsockname() if bound.socket.family == socket.AF_UNIX else None
    listener: Listener
    if bound.secure:
        listener = TlsServer(bound.socket, make_protocol, security, plain=bound.plain)
    else:
        loop = asyncio.get_running_loop()
        listener = await loop.create_server(make_protocol, sock=bound.socket, backlog=BACKLOG)
    return listener if path is None else _UnixListener(listener, Path(path))


class _UnixListener(NamedTuple):
    """Wraps the listener of a Unix socket, and deletes the socket file on close."""

    listener: Listener
    path: Path

    def close(self) -> None:
        self.listener.close()
        self.path.unlink(missing_ok=True)

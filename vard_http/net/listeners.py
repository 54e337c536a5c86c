"""Sockets, and what serves the connections that come in on them."""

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
    """A listening socket, and what its connections may be; it may be both."""

    socket: socket.socket
    plain: bool
    secure: bool


class Listener(Protocol):
    def close(self) -> None:
        """Accept no more of them."""


def bind(urls: Iterable[str]) -> list[BoundSocket]:
    """Listening sockets for `urls`; clients may connect, and wait until somebody serves them.

    URLs of one address share its socket, as etcd's client URLs do. The address of a unix:// URL is
    the path of its socket. Raises OSError naming the address.
    """
    schemes: dict[tuple[bool, str], set[str]] = {}
    for url in urls:
        scheme = scheme_of(url)
        schemes.setdefault((scheme in _UNIX_SCHEMES, address_of(url)), set()).add(scheme)
    listening: list[BoundSocket] = []
    try:
        for (unix, address), wanted in schemes.items():
            plain = bool(wanted & {"http", "unix", "tcp"})
            secure = bool(wanted & {"https", "unixs", "tls"})
            sockets = _bind_path(address) if unix else _bind_tcp(address)
            listening.extend(BoundSocket(bound, plain, secure) for bound in sockets)
    except OSError:
        for one in listening:
            one.socket.close()
        raise
    return listening


def _bind_tcp(address: str) -> Iterable[socket.socket]:
    host, port = split_host_port(address)
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    except OSError as error:  # localhost without an /etc/hosts, as in a bare container
        raise OSError(f"listen tcp {address}: {error.strerror}") from error
    for family, kind, protocol, _, resolved in dict.fromkeys(found):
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
    """Remove a socket that nobody listens on; a process that was killed leaves one behind."""
    if not Path(path).is_socket():
        return
    with socket.socket(socket.AF_UNIX) as probe:
        try:
            probe.connect(path)
        except ConnectionRefusedError:
            Path(path).unlink(missing_ok=True)


def _listen(bound: socket.socket, address: Any, shown: str) -> socket.socket:
    try:
        bound.bind(address)
        bound.listen(BACKLOG)
        bound.setblocking(False)
    except OSError as error:
        bound.close()
        reason = (error.strerror or str(error)).lower()
        raise OSError(f"listen {shown}: bind: {reason}") from error
    return bound


async def serve(
    listening: Iterable[BoundSocket],
    make_protocol: Callable[[], asyncio.Protocol],
    security: TlsContexts,
) -> list[Listener]:
    """Accept connections on all sockets; `security` is for those that are secure."""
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
    """A listener whose socket has a name among the files, which goes with it."""

    listener: Listener
    path: Path

    def close(self) -> None:
        self.listener.close()
        self.path.unlink(missing_ok=True)

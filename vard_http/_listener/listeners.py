"""Binds the listening sockets, and starts plain or TLS servers on them."""

import asyncio
import contextlib
import errno
import ipaddress
import socket
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

import uvloop

from vard_http._config.urls import UNIX_SCHEMES, address_of, scheme_of
from vard_http._dial import dialing
from vard_http._gocompat.host_port import split_host_port
from vard_http._listener.acceptor import PlainServer, SlicingFactory
from vard_http._listener.gate import Gate
from vard_http._listener.tls import TlsContexts, TlsServer
from vard_http._util import system

BACKLOG: Final = 4096

KEEPALIVE_SECONDS: Final = 30
"""As in etcd, TCP probes an idle connection at this interval, to notice a client that has gone."""

_MISSING_ADDRESS_ERRORS: Final = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)
"""Binding an IPv6 address fails with one of these where IPv6 is turned off."""


class BoundSocket(NamedTuple):
    """Pairs a listening socket with what it accepts: plain connections, TLS, or both."""

    socket: socket.socket
    plain: bool
    secure: bool
    urls: tuple[str, ...] = ()
    """The socket was bound for these URLs. They have the actual port in place of a port 0."""
    early: tuple[Gate, Listener] | None = None
    """If the socket accepts connections already, `serve` opens this gate and uses this listener."""


class _Endpoint(NamedTuple):
    """Holds one address that the host and port of a URL resolve to."""

    family: socket.AddressFamily
    address: tuple[Any, ...]

    @property
    def port(self) -> int:
        return int(self.address[1])

    @property
    def is_wildcard(self) -> bool:
        return ipaddress.ip_address(self.address[0]).is_unspecified


class Listener(Protocol):
    """Accepts connections on one socket."""

    def close(self) -> None:
        """Stops accepting connections."""


def bind(urls: Iterable[str], *, reuse_port: bool = False) -> list[BoundSocket]:
    """Binds listening sockets for `urls`. Clients that connect wait until `serve` is called.

    URLs with the same address share a socket, as in etcd. The address of a unix:// URL is the path
    of its socket. With `reuse_port`, other processes may listen on the same ports. Raises OSError
    with the address in its message.
    """
    schemes: dict[tuple[bool, str], set[str]] = {}
    for url in urls:
        scheme = scheme_of(url)
        schemes.setdefault((scheme in UNIX_SCHEMES, address_of(url)), set()).add(scheme)
    endpoints = {address: _resolve(address) for unix, address in schemes if not unix}
    all_endpoints = [endpoint for resolved in endpoints.values() for endpoint in resolved]
    listening: list[BoundSocket] = []
    with contextlib.ExitStack() as on_error:
        for (unix, address), address_schemes in schemes.items():
            plain = bool(address_schemes & {"http", "unix", "tcp"})
            secure = bool(address_schemes & {"https", "unixs", "tls"})
            if unix:
                sockets = _bind_path(address)
            else:
                sockets = _bind_tcp(address, endpoints[address], all_endpoints, reuse_port)
            for bound in sockets:
                on_error.callback(bound.close)
                actual = address if unix else _with_port(address, bound.getsockname()[1])
                actual_urls = tuple(f"{scheme}://{actual}" for scheme in sorted(address_schemes))
                listening.append(BoundSocket(bound, plain, secure, actual_urls))
        on_error.pop_all()
    return listening


def bound_urls(listening: Iterable[BoundSocket]) -> list[str]:
    """Returns the URLs that the sockets were bound for, with their actual ports."""
    return list(dict.fromkeys(url for bound in listening for url in bound.urls))


def _with_port(address: str, port: int) -> str:
    return f"{address.rpartition(':')[0]}:{port}"


def _resolve(address: str) -> list[_Endpoint]:
    """Returns the endpoints of `host:port`, with IPv4 first as in Go."""
    host, port = split_host_port(address)
    try:
        found = dialing.resolve_blocking(host, port, socket.AI_PASSIVE)
    except OSError as error:  # Even localhost fails in a container without /etc/hosts.
        raise OSError(f"listen tcp {address}: {error.strerror}") from error
    return sorted({_Endpoint(family, resolved) for family, _, _, _, resolved in found})


def _bind_tcp(
    address: str, endpoints: Sequence[_Endpoint], others: Sequence[_Endpoint], reuse_port: bool
) -> Iterator[socket.socket]:
    """Binds the `endpoints` of one address to one port. `others` has those of all addresses.

    Only the first one must exist: localhost may resolve to ::1 on a machine without IPv6.
    """
    port = endpoints[0].port
    for endpoint in endpoints:
        try:
            bound = open_tcp(endpoint, port, others, reuse_port)
        except OSError as error:
            if endpoint is not endpoints[0] and error.errno in _MISSING_ADDRESS_ERRORS:
                continue
            raise _bind_error(f"tcp {address}", error) from error
        port = bound.getsockname()[1]
        yield bound


def open_tcp(
    endpoint: _Endpoint, port: int, others: Sequence[_Endpoint], reuse_port: bool
) -> socket.socket:
    """Returns a listening socket. As in Go, 0.0.0.0 and [::] each cover both IP versions.

    A wildcard covers only its own version if the same port is also listed for the other.
    Every TCP listener is opened here, so the simulator replaces this.
    """
    family = endpoint.family
    address = (endpoint.address[0], port, *endpoint.address[2:])
    port_is_shared = any(port and other.port == port and other.family != family for other in others)
    covers_both = endpoint.is_wildcard and not port_is_shared
    dual_stack = covers_both and socket.has_dualstack_ipv6()
    if covers_both:
        family = socket.AF_INET6 if dual_stack else socket.AF_INET
        address = ("", port)
    bound = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    # Go always sets SO_REUSEADDR too, so --socket-reuse-address changes nothing.
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if reuse_port:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
    if family == socket.AF_INET6:
        bound.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, not dual_stack)
    # Accepted connections inherit these options.
    system.set_options(bound, system.keepalive_options(KEEPALIVE_SECONDS, KEEPALIVE_SECONDS))
    return _listen(bound, address)


def _bind_path(path: str) -> Iterator[socket.socket]:
    try:
        _remove_stale(path)
        bound = _listen(socket.socket(socket.AF_UNIX), path)
    except OSError as error:
        raise _bind_error(f"unix {path}", error) from error
    yield bound


def _remove_stale(path: str) -> None:
    """Removes a socket file that has no listener, such as one left by a killed process."""
    if not Path(path).is_socket():
        return
    with socket.socket(socket.AF_UNIX) as probe:
        try:
            probe.connect(path)
        except ConnectionRefusedError:
            Path(path).unlink(missing_ok=True)


def _listen(bound: socket.socket, address: Any) -> socket.socket:
    try:
        bound.bind(address)
        bound.listen(BACKLOG)
        bound.setblocking(False)
    except OSError:
        bound.close()
        raise
    return bound


def _bind_error(description: str, error: OSError) -> OSError:
    """Returns `error` in Go's wording."""
    return OSError(f"listen {description}: bind: {(error.strerror or str(error)).lower()}")


async def serve(
    listening: Iterable[BoundSocket],
    make_protocol: Callable[[], asyncio.Protocol],
    security: TlsContexts,
    *,
    one_at_a_time: bool = False,
) -> list[Listener]:
    """Starts accepting connections on all sockets, using `security` for the TLS ones.

    A port that closes its oldest connections to make room needs `one_at_a_time`. A flood would
    otherwise displace a new connection before its first bytes are read.
    """
    return [
        await _start_listener(bound, make_protocol, security, one_at_a_time) for bound in listening
    ]


async def _start_listener(
    bound: BoundSocket,
    make_protocol: Callable[[], asyncio.Protocol],
    security: TlsContexts,
    one_at_a_time: bool,
) -> Listener:
    if bound.early is not None:
        gate, early_listener = bound.early
        gate.open(make_protocol)
        return early_listener
    path = bound.socket.getsockname() if bound.socket.family == socket.AF_UNIX else None
    listener: Listener
    if bound.secure:
        listener = TlsServer(
            bound.socket, make_protocol, security, plain=bound.plain, one_at_a_time=one_at_a_time
        )
    elif isinstance(asyncio.get_running_loop(), uvloop.Loop) and not (one_at_a_time or path):
        listener = await _start_uvloop_server(bound.socket, make_protocol)
    else:
        listener = PlainServer(bound.socket, make_protocol, one_at_a_time=one_at_a_time)
    return listener if path is None else _UnixListener(listener, Path(path))


async def _start_uvloop_server(
    listening: socket.socket, make_protocol: Callable[[], asyncio.Protocol]
) -> Listener:
    """Does what `PlainServer` does, in less time for each connection."""
    factory = SlicingFactory(listening, make_protocol)
    loop = asyncio.get_running_loop()
    server = await loop.create_server(factory, sock=listening, backlog=BACKLOG)
    listener = contextlib.ExitStack()
    listener.callback(factory.close)
    listener.callback(server.close)
    return listener


class _UnixListener(NamedTuple):
    """Wraps the listener of a Unix socket, and deletes the socket file on close."""

    listener: Listener
    path: Path

    def close(self) -> None:
        self.listener.close()
        self.path.unlink(missing_ok=True)

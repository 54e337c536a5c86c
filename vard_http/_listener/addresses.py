"""Formats the addresses of clients as Go does."""

import asyncio
from typing import Final

_IPV4_MAPPED_PREFIX: Final = "::ffff:"
"""A dual-stack socket reports an IPv4 client with this prefix (RFC 4291 2.5.5.2)."""


def remote_address(transport: asyncio.BaseTransport) -> tuple[str, int] | None:
    """Returns the IP address and port of the other end, or None on a Unix socket."""
    return ip_and_port(transport.get_extra_info("peername"))


def remote_host(transport: asyncio.BaseTransport) -> str:
    """Returns the IP address of the other end, which is empty on a Unix socket."""
    remote = remote_address(transport)
    return remote[0] if remote else ""


def ip_and_port(address: object) -> tuple[str, int] | None:
    """Returns the IP address and port in a socket address, or None if it is a Unix socket's."""
    if not isinstance(address, tuple):
        return None
    host, port = address[:2]
    return unmapped(host), port


def unmapped(host: str) -> str:
    """Returns the IPv4 address that an IPv6 address stands for, or else `host`."""
    return host.removeprefix(_IPV4_MAPPED_PREFIX) if "." in host else host


def host_of(peer: str) -> str:
    """Returns an address without its port, which only gRPC's addresses have."""
    if peer.startswith("["):
        return peer[1:].partition("]")[0]
    return peer.partition(":")[0] if peer.count(":") == 1 else peer

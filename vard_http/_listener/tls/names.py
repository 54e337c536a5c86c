"""Identifies the other end of a connection by its certificate, as etcd does."""

import asyncio
import contextlib
import socket
from collections.abc import Sequence

from vard_http._dial.hostnames import Certificate, alternative_names, common_name, is_valid_for


def peer_common_names(transport: asyncio.BaseTransport) -> tuple[bytes, ...]:
    """Returns the CN of the peer's verified certificate, or nothing if it presented no name."""
    name = common_name(transport.get_extra_info("peercert") or {})
    return (name.encode(),) if name else ()


async def certificate_matches_address(certificate: Certificate, address: str) -> bool:
    """Returns whether a peer that connects from the IP `address` may use this certificate.

    It may if the certificate lists no host at all, lists the address, or lists a DNS name that
    forward or reverse DNS links to the address.
    """
    names = [name.lower() for name in alternative_names(certificate, "DNS")]
    if not names and not alternative_names(certificate, "IP Address"):
        return True
    return is_valid_for(certificate, address) or await _dns_links_address(address, names)


async def _dns_links_address(address: str, names: Sequence[str]) -> bool:
    """Returns whether `address` resolves to one of `names`, or one of them resolves to it."""
    loop = asyncio.get_running_loop()
    suffixes = [name[1:] for name in names if name.startswith("*.")]
    exact = [name for name in names if not name.startswith("*.")]
    with contextlib.suppress(OSError):
        reverse_name, _ = await loop.getnameinfo((address, 0), socket.NI_NAMEREQD)
        reverse_name = reverse_name.lower()
        if reverse_name in exact or any(reverse_name.endswith(suffix) for suffix in suffixes):
            return True
    for name in exact:
        with contextlib.suppress(OSError, UnicodeError):  # A label may be empty or too long.
            resolved = await loop.getaddrinfo(name, None)
            if any(sockaddr[0] == address for *_, sockaddr in resolved):
                return True
    return False

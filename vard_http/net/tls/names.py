"""Matches the names in a certificate against hosts and addresses.

The rules are those of Go's crypto/x509 and etcd's pkg/transport.
"""

import asyncio
import contextlib
import ipaddress
import socket
from collections.abc import Iterable, Mapping
from typing import Any

Certificate = Mapping[str, Any]
"""Has the form that `ssl.SSLObject.getpeercert()` returns. It is empty if there is none."""


def common_name(certificate: Certificate) -> str:
    """Returns the subject's last common name (CN), or an empty string if it has none."""
    subject = dict(pair for part in certificate.get("subject", ()) for pair in part)
    return str(subject.get("commonName", ""))


def peer_common_names(transport: asyncio.BaseTransport) -> tuple[bytes, ...]:
    """Returns the CN of the peer's verified certificate, or nothing if it presented no name."""
    name = common_name(transport.get_extra_info("peercert") or {})
    return (name.encode(),) if name else ()


def is_valid_for(certificate: Certificate, host: str) -> bool:
    """Returns whether the subject alternative names include `host`, a DNS name or IP address."""
    # A ValueError means that `host` is not an IP address.
    with contextlib.suppress(ValueError):
        ip = ipaddress.ip_address(host.strip("[]"))
        return any(
            ipaddress.ip_address(listed) == ip
            for listed in _alternative_names(certificate, "IP Address")
        )
    name = host.lower().removesuffix(".")
    return any(
        _matches(pattern.lower(), name) for pattern in _alternative_names(certificate, "DNS")
    )


async def certificate_matches_address(certificate: Certificate, address: str) -> bool:
    """Returns whether a peer that connects from the IP `address` may use this certificate.

    It may if the certificate lists no host at all, lists the address, or lists a DNS name that
    forward or reverse DNS links to the address.
    """
    names = list(_alternative_names(certificate, "DNS"))
    if not names and not any(_alternative_names(certificate, "IP Address")):
        return True
    return is_valid_for(certificate, address) or await _dns_links_address(address, names)


def _alternative_names(certificate: Certificate, kind: str) -> Iterable[str]:
    names = certificate.get("subjectAltName", ())
    return (value.strip() for name_kind, value in names if name_kind == kind)


def _matches(pattern: str, name: str) -> bool:
    """Matches a DNS name. A `*` is a wildcard only as the whole first label."""
    pattern = pattern.removesuffix(".")
    first, dot, rest = pattern.partition(".")
    if first == "*" and dot:
        label, _, others = name.partition(".")
        return bool(label) and others == rest
    return bool(name) and pattern == name


async def _dns_links_address(address: str, names: Iterable[str]) -> bool:
    """Returns whether `address` resolves to one of `names`, or one of them resolves to it."""
    loop = asyncio.get_running_loop()
    suffixes = [name[1:] for name in names if name.startswith("*.")]
    exact = [name for name in names if not name.startswith("*.")]
    with contextlib.suppress(OSError):
        reverse_name, _ = await loop.getnameinfo((address, 0), socket.NI_NAMEREQD)
        if reverse_name in exact or any(reverse_name.endswith(suffix) for suffix in suffixes):
            return True
    for name in exact:
        with contextlib.suppress(OSError):
            resolved = await loop.getaddrinfo(name, None)
            if any(sockaddr[0] == address for *_, sockaddr in resolved):
                return True
    return False

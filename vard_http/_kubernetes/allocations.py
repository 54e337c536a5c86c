"""The cluster IPs and node ports of Services, and the bitmaps that record them as taken.

The API server repairs a bitmap only every three minutes, and until then would give a restored
Service's port to another one. From Kubernetes 1.33 on, cluster IPs have IPAddress objects instead,
which it creates as soon as it sees the Service.
"""

from base64 import b64decode
from collections.abc import Iterable, Iterator
from ipaddress import ip_address, ip_network
from typing import Final

from vard_http._kubernetes.decoding import dig_list
from vard_http._kubernetes.editing import with_field
from vard_http._kubernetes.objects import Object

BITMAP_KEYS: Final = ("ranges/servicenodeports", "ranges/serviceips", "ranges/secondaryserviceips")

_MAX_BITS: Final = 1 << 20
"""The API server keeps no bitmap for a larger range."""

Address = int | str
"""A node port or a cluster IP."""


def addresses_of(service: Object) -> list[Address]:
    ports = [port.get("nodePort") for port in dig_list(service.document, "spec", "ports")]
    ips = service.get("spec", "clusterIPs") or [service.get("spec", "clusterIP")]
    found = (*ips, *ports, service.get("spec", "healthCheckNodePort"))
    return [address for address in found if address and address != "None"]


def reserve(allocation: Object, addresses: Iterable[Address]) -> bytes:
    """Returns the value of a RangeAllocation in which those in its range are marked as taken."""
    old_bits = bits = int.from_bytes(b64decode(allocation.get("data") or ""))
    for offset in _offsets(allocation.get("range") or "", addresses):
        if 0 <= offset < _MAX_BITS:
            bits |= 1 << offset
    if bits == old_bits:
        return allocation.value
    # The bitmap is one big-endian number.
    return with_field(allocation, ("data",), bits.to_bytes((bits.bit_length() + 7) // 8))


def _offsets(span: str, addresses: Iterable[Address]) -> Iterator[int]:
    """Yields the positions of `addresses` in the allocation bitmap of `span`.

    `span` is a range of ports such as 30000-32767, or a network such as 10.96.0.0/12.
    """
    for address in addresses:
        if isinstance(address, int) and "-" in span:
            first, last = map(int, span.split("-"))
            if address <= last:
                yield address - first
        elif isinstance(address, str) and "/" in span:
            network = ip_network(span, strict=False)
            if ip_address(address) in network:
                # The network's own address has no bit.
                yield int(ip_address(address)) - int(network.network_address) - 1

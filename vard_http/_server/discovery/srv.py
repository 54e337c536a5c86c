"""Finds the members of a new cluster in DNS SRV records (--discovery-srv)."""

import asyncio
import socket
from collections.abc import Mapping
from itertools import count
from typing import Final

from vard_http._config import Config
from vard_http._config.urls import address_of, scheme_of
from vard_http._dial.srv import srv_addresses
from vard_http._gocompat.host_port import split_host_port
from vard_http._server.discovery.common import DiscoveryError, Members
from vard_http._util.logger import Logger

log = Logger("discovery")

SRV_SERVICES: Final = (("etcd-server-ssl", "https"), ("etcd-server", "http"))


async def members_in_dns(config: Config) -> Members:
    """Returns the members in the SRV records. This one has its name; the others are numbered.

    Both the TLS and the plain service are looked up. Raises DiscoveryError if neither has a record,
    or if a lookup fails, because members that each leave out others would found two clusters.
    """
    own = config.initial_advertise_peer_urls
    name = config.name
    suffix = f"-{config.discovery_srv_name}" if config.discovery_srv_name else ""
    members: dict[str, list[str]] = {}
    failures: list[str] = []
    try:
        schemes = {await resolve_address(address_of(url)): scheme_of(url) for url in own}
    except OSError as error:
        raise DiscoveryError(f"error setting up initial cluster: {error}") from error
    for service, scheme in SRV_SERVICES:
        full = f"_{service}{suffix}"
        try:
            urls = await _lookup_srv(f"{full}._tcp.{config.discovery_srv}", scheme, schemes)
        except LookupError as error:
            failures.append(f"error querying DNS SRV records for {full} {error}")
            continue
        for url, is_own in urls.items():
            log.info(f"got bootstrap from DNS for {service} at {url}")
            unused = next(str(n) for n in count() if str(n) not in (*members, name))
            members.setdefault(name if is_own else unused, []).append(url)
    if not members:
        raise DiscoveryError(f"error setting up initial cluster: {'; '.join(failures)}")
    return {member: tuple(sorted(urls)) for member, urls in members.items()}


async def _lookup_srv(name: str, scheme: str, own: Mapping[str, str]) -> dict[str, bool]:
    """Maps the URLs in the SRV records of `name`, by priority, to whether they are this member's.

    `own` maps this member's resolved peer addresses to their schemes. A target that does not
    resolve yet is another member. Raises LookupError if there is no target, or DiscoveryError.
    """
    try:
        addresses = await asyncio.to_thread(srv_addresses, name)
    except OSError as error:
        raise DiscoveryError(f"error querying DNS SRV records for {name}: {error}") from error
    urls: dict[str, bool] = {}
    reason = "no such host"
    for address in addresses:
        try:
            expected = own.get(await resolve_address(address))
        except OSError as error:
            log.warning(f"{address} does not resolve yet", error=str(error))
            expected = None
        if expected in (None, scheme):
            urls[f"{scheme}://{address}"] = expected is not None
        else:
            reason = (
                f"bootstrap at {scheme}://{address} from DNS has scheme mismatch"
                f" with expected peer {expected}"
            )
    if not urls:
        raise LookupError(reason)
    return urls


async def resolve_address(address: str) -> str:
    """Resolves `host:port` to `ip:port` with the system resolver. Raises OSError.

    As in Go, an IPv4 address is preferred.
    """
    host, port = split_host_port(address)
    addresses = await asyncio.get_running_loop().getaddrinfo(host, port)
    *_, socket_address = min(addresses, key=lambda result: result[0] != socket.AF_INET)
    return f"{socket_address[0]}:{port}"

"""Finds out how a takeover will reach the fenced source, and how it will see the source stop.

The fence makes /health fail, so a load balancer may drop every member. A forwarded port may close
while its member runs, or stay open after it has ended. Only a member's own ports are reliable.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from vard_http._standby.errors import Refused
from vard_http._standby.probing import Port, Probe, peer_urls_of, probe_all, probe_port
from vard_http._standby.source import Source, is_local
from vard_http._standby.tasks import all_of
from vard_http._statemachine.mvcc.standby.state import SourceMember


@dataclass(frozen=True)
class Routes:
    members: Sequence[SourceMember]
    probes: Sequence[Probe]
    peer_ports: Mapping[str, Port]
    listen_urls: Mapping[str, str]
    """For a URL, this has the --listen-client-urls of the member behind it, if it shows them."""
    may_have_several_addresses: bool = False
    """A member of etcd does not show that it serves clients at only one address."""

    def urls_of(self, member: SourceMember) -> list[str]:
        return [probe.url for probe in self.probes if probe.member_id == member.id]

    def direct_urls_of(self, member: SourceMember) -> list[str]:
        return [url for url in self.urls_of(member) if self._is_direct(member, url)]

    def _is_direct(self, member: SourceMember, url: str) -> bool:
        is_own = [each for each in self.members if url in each.client_urls] == [member]
        if not (listened := self.listen_urls.get(url)):
            return is_own
        has_port = any(_port_of(each) == _port_of(url) for each in listened.split(","))
        return url in listened.split(",") or (has_port and (is_own or is_local(url)))

    def _open_peer_urls_of(self, member: SourceMember) -> list[str]:
        return [url for url in member.peer_urls if self.peer_ports.get(url) is Port.OPEN]

    @property
    def sees_peer_ports(self) -> bool:
        """Returns whether the peer ports can show that the source's members have stopped.

        A firewall may refuse for a running member too, so a port must have been open.
        """
        running = filter(self.urls_of, self.members)
        is_any_silent = Port.SILENT in self.peer_ports.values()
        return all(map(self._open_peer_urls_of, running)) and not is_any_silent

    def fence_urls(self, *, trusts_all: bool) -> list[str]:
        urls_of = self.urls_of if trusts_all else self.direct_urls_of
        return [url for member in self.members for url in urls_of(member)]

    def stop_urls(self) -> tuple[str, ...]:
        """Returns URLs that all refuse connections only if every member has stopped."""
        urls: list[str] = []
        for member in self.members:
            if not self.urls_of(member):
                self._require_down(member)
                urls += member.client_urls
            elif own := self.direct_urls_of(member) or self._open_peer_urls_of(member):
                urls += own
            else:
                raise Refused(
                    f"the source's member {member.name} is reached only through a forwarded port or"
                    " a load balancer, so its stop could not be seen: open its own client or peer"
                    " port to the standby, or give --source-isolated"
                )
        return tuple(urls)

    def _require_down(self, member: SourceMember) -> None:
        """Raises Refused unless a member that was not reached is evidently down.

        The source serves, so if a majority refuses, a firewall does that.
        """
        reached = list(filter(self.urls_of, self.members))
        has_majority = 2 * len(reached) > len(self.members)
        refuses = all(probe.refuses for probe in self.probes if probe.url in member.client_urls)
        if not (has_majority and refuses):
            raise Refused(
                f"the source's member {member.name} cannot be reached, so its stop could not be"
                " seen: add its URL to --standby-of, remove it, or give --source-isolated"
            )


async def find_routes(
    source: Source, members: Sequence[SourceMember], own_peer_urls: Sequence[str]
) -> Routes:
    advertised = (url for member in members for url in member.client_urls)
    probes = await probe_all(source, [*source.urls, *advertised])
    peer_urls = peer_urls_of(source, members, own_peer_urls)
    ports = await all_of(map(probe_port, peer_urls))
    reached = [probe.url for probe in probes if probe.member_id]
    flags = await all_of(map(source.flags, reached))
    listened = (each.get("listen-client-urls", "") for each in flags)
    return Routes(
        members,
        probes,
        dict(zip(peer_urls, ports, strict=True)),
        dict(zip(reached, listened, strict=True)),
        not all(await all_of(map(source.has_one_address, reached))),
    )


def _port_of(url: str) -> str:
    return url.rpartition(":")[2]

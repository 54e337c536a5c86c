"""Checks that takeovers have replaced by the stricter ones of `Routes`."""

from collections.abc import Sequence

from vard_http._features.standby.errors import Refused
from vard_http._features.standby.probing import Port, Probe, probe_port
from vard_http._features.standby.tasks import all_of
from vard_http._member.statemachine.mvcc.standby.state import SourceMember


async def refuses_peers(url: str) -> bool:
    return await probe_port(url) is Port.REFUSES


async def sees_peer_ports(members: Sequence[SourceMember], probes: Sequence[Probe]) -> bool:
    reached = {probe.member_id for probe in probes}
    refusals = await all_of(
        all_of(map(refuses_peers, member.peer_urls)) for member in members if member.id in reached
    )
    return not any(map(all, refusals))


def find_stop_urls(members: Sequence[SourceMember], probes: Sequence[Probe]) -> tuple[str, ...]:
    """Returns URLs that reach each member now, and so will show when it has stopped."""
    urls: list[str] = []
    reached = {probe.member_id for probe in probes}
    has_majority = 2 * sum(member.id in reached for member in members) > len(members)
    for member in members:
        advertised = [probe for probe in probes if probe.url in member.client_urls]
        # A URL of --standby-of is the second choice, since it may be a proxy's.
        own = [probe for probe in advertised if probe.member_id == member.id]
        own = own or [probe for probe in probes if probe.member_id == member.id]
        is_down = has_majority and all(probe.refuses for probe in advertised)
        if not (own or is_down):
            raise Refused(
                f"the source's member {member.name} cannot be reached, so its stop could not be"
                " seen: add its URL to --standby-of, remove it, or give --source-isolated"
            )
        urls += [probe.url for probe in own or advertised]
    return tuple(urls)

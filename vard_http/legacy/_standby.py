"""A check that takeovers have replaced by the stricter `Routes.sees_peer_ports`."""

from collections.abc import Sequence

from vard_http.standby.probing import Port, Probe, probe_port
from vard_http.standby.tasks import all_of
from vard_http.statemachine.mvcc.standby.state import SourceMember


async def refuses_peers(url: str) -> bool:
    return await probe_port(url) is Port.REFUSES


async def sees_peer_ports(members: Sequence[SourceMember], probes: Sequence[Probe]) -> bool:
    reached = {probe.member_id for probe in probes}
    refusals = await all_of(
        all_of(map(refuses_peers, member.peer_urls)) for member in members if member.id in reached
    )
    return not any(map(all, refusals))

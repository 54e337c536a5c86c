from itertools import product

from vard_http._standby.liveness import (
    NOT_RESPONDING,
    WITHOUT_QUORUM,
    Evidence,
    Liveness,
    judge,
)
from vard_http._standby.probing import Port, Probe


def test_no_verdict_claims_more_than_its_evidence():
    clusters = [ports for size in range(5) for ports in product(Port, repeat=size)]
    for ports, peer_port, sees_peer_ports in product(clusters, Port, (False, True)):
        liveness, reason = judge(
            Evidence(
                own_ports=[Probe("url", refuses=port is Port.REFUSES) for port in ports],
                responding_urls=["url"] * ports.count(Port.OPEN),
                peer_ports={"peer": peer_port},
                sees_peer_ports=sees_peer_ports,
            )
        )
        may_run = len(ports) - ports.count(Port.REFUSES)
        is_closed = set(ports) == {Port.REFUSES} and peer_port is not Port.OPEN
        has_ended = is_closed and sees_peer_ports and peer_port is Port.REFUSES
        assert liveness is not Liveness.SERVING
        assert (liveness in NOT_RESPONDING) == (Port.OPEN not in ports)
        assert (liveness in WITHOUT_QUORUM) == (bool(ports) and may_run < len(ports) // 2 + 1)
        assert (liveness in (Liveness.STOPPING, Liveness.STOPPED)) == is_closed
        assert (liveness is Liveness.STOPPED) == has_ended == (not reason)

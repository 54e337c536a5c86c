"""The successor of a member that has lost its data.

Its ID is derived from the old one. The membership itself therefore shows who replaces whom, on
every member and after any crash. The derivation is a format.
"""

from collections.abc import Iterator

from vard_http._config.identity import member_id
from vard_http._statemachine import Cluster, MemberRecord


def successor_id(old: int, *, will_vote: bool = True) -> int:
    """Derives the ID of the member that replaces the member `old`.

    The successor of a permanent learner has another ID, by which it is not promoted.
    """
    return member_id((), f"{'voter' if will_vote else 'learner'} after {old:x}")


def predecessors(cluster: Cluster, member: MemberRecord) -> Iterator[int]:
    """Yields the earlier IDs of `member`, the latest first."""
    by_successor = {
        successor_id(old, will_vote=will_vote): old
        for old in (*cluster.members, *cluster.removed)
        for will_vote in (True, False)
    }
    current = member.id
    while current in by_successor:
        current = by_successor[current]
        yield current


def rejoining(cluster: Cluster) -> list[MemberRecord]:
    """Returns the successors whose predecessor is still a member, or whose promotion is due."""
    return [
        member
        for member in cluster.members.values()
        if member.learner and (old := next(predecessors(cluster, member), None)) is not None
        if old in cluster.members or member.id == successor_id(old)
    ]

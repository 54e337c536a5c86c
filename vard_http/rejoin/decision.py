"""Decides from the others' reports whether a member has lost data, and how it may start."""

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from vard_http.rejoin.report import Report, Reports

IsMine = Callable[[Sequence[str]], bool]
"""Returns whether peer URLs are those of this member."""


class Bootstrap(NamedTuple):
    """Form a new cluster."""


class Join(NamedTuple):
    """Start with an empty log, under an ID that has never been used."""

    cluster_id: str
    member_id: str


class Replace(NamedTuple):
    """Ask the leader for a successor of `member_id`."""

    member_id: str


class Wait(NamedTuple):
    reason: str


Decision = Bootstrap | Join | Replace | Wait


def received(reports: Reports) -> Iterator[Report]:
    return (report for report in reports.values() if isinstance(report, Report))


def decide(reports: Reports, is_mine: IsMine, new_cluster_id: str | None) -> Decision:
    """Decides for a member without usable data.

    `new_cluster_id` is the cluster that it may found, or None if it knows that one exists.
    """
    for report in received(reports):
        if report.is_confirmed:
            return _follow_leader(report, is_mine)
    silent = [f"{url} ({cause})" for url, cause in reports.items() if isinstance(cause, str)]
    if new_cluster_id is not None and all(report.is_pristine for report in received(reports)):
        # A majority is not enough: the one that is silent may have the only copy of the data.
        if silent:
            return Wait(f"a first start needs all members; no response from {', '.join(silent)}")
        if any(report.cluster_id != new_cluster_id for report in received(reports)):
            return Wait("the members differ in --initial-cluster or --initial-cluster-token")
        return Bootstrap()
    if not reports:
        return Wait("--initial-cluster has no other member; list all present members there")
    if silent:
        # The cluster may be healthy, and forcing a new one would then split it.
        return Wait(
            "no leader with a quorum has responded; start the other members with --auto-rejoin, and"
            f" check the network and the peer certificates; no response from {', '.join(silent)}"
        )
    return _second_member(reports, is_mine) or Wait(
        "the other members have no quorum; if that lasts because most have lost their data, restore"
        " a backup or start an intact member with --force-new-cluster"
    )


def _follow_leader(leader: Report, is_mine: IsMine) -> Decision:
    match [member for member in leader.members if is_mine(member.peer_urls)]:
        case []:
            # An operator's removal must hold, and an unknown server must not admit itself.
            return Wait(
                "the cluster has no member with these --initial-advertise-peer-urls; if it was"
                " removed, add it with `vardctl member add NAME PEER_URL`"
            )
        case [me] if not me.has_taken_part:
            return Join(leader.cluster_id, me.id)
        case [me] if leader.replaces_members:
            return Replace(me.id)
        case [_]:
            return Wait("the leader runs without --auto-rejoin; set it on all members")
        case _:
            return Wait("the leader has not removed this member's old ID yet")


def _second_member(reports: Reports, is_mine: IsMine) -> Join | None:
    """Recognizes a single member that has added this one, and has no quorum until it starts.

    That is safe without a confirmation, because the other of two has every committed entry.
    """
    match list(received(reports)):
        case [Report(members=(_, _)) as other]:
            for member in other.members:
                if is_mine(member.peer_urls) and not member.has_taken_part:
                    return Join(other.cluster_id, member.id)
    return None


def find_loss(
    report: Report, me: str, last_index: int, is_mine: IsMine, *, is_new: bool = False
) -> str | None:
    """Returns the proof in a report of this cluster that the member's data is outdated, if any.

    `is_new` says that the member has never heard of an election. It and `last_index` must be read
    after the report has arrived. A log never loses a committed entry, so neither delays nor
    elections cause a false alarm.
    """
    for member in report.members:
        if member.id == me and member.has_published and is_new:
            return "it has already been bootstrapped, but its directory is new"
        if member.id == me and member.acknowledged > last_index:
            return (
                f"it has acknowledged entry {member.acknowledged}, but its log ends at {last_index}"
            )
        if me in report.removed and report.replaces_members and is_mine(member.peer_urls):
            return f"member {member.id} has replaced it"
    return None

"""Decides from the others' reports whether a member has lost data, and how it may start."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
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


def decide(
    reports: Reports,
    is_mine: IsMine,
    new_cluster_id: str | None,
    *,
    trusts_minority: bool = False,
    add_command: str = "vardctl member add NAME PEER_URL",
) -> Decision:
    """Decides for a member without usable data.

    `new_cluster_id` is the cluster that it may found, or None if it knows that one exists.
    `_complete_quorum` explains `trusts_minority`. A member that adds itself has no `add_command`.
    """
    for report in received(reports):
        if report.is_confirmed:
            return _follow_leader(report, is_mine, add_command)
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
    voters = _count_voters(reports, is_mine)
    if voters is not None and (join := _complete_quorum(voters, trusts_minority=trusts_minority)):
        return join
    if silent:
        # The cluster may be healthy, and forcing a new one would then split it.
        return Wait(
            "no leader with a quorum has responded; start the other members with --auto-rejoin, and"
            f" check the network and the peer certificates; no response from {', '.join(silent)}"
        )
    if voters is None:
        return Wait("no other member has usable data; restore a backup")
    if 2 * voters.lost < voters.total:
        return Wait("the other members have not elected a leader yet")
    return Wait(
        "the other members have no quorum, because too many have lost their data; restore a backup,"
        f" or start the member at {voters.source} once with --force-new-cluster"
    )


def _follow_leader(leader: Report, is_mine: IsMine, add_command: str) -> Decision:
    match [member for member in leader.members if is_mine(member.peer_urls)]:
        case [] if not add_command:
            return Wait("the leader has not added this member yet")
        case []:
            # An operator's removal must hold, and an unknown server must not admit itself.
            return Wait(
                "the cluster has no member with these --initial-advertise-peer-urls; if it was"
                f" removed, add it with `{add_command} --promote`, one member at a time"
            )
        case [me] if not me.has_taken_part:
            return Join(leader.cluster_id, me.id)
        case [me] if leader.replaces_members:
            return Replace(me.id)
        case [_]:
            return Wait("the leader runs without --auto-rejoin; set it on all members")
        case _:
            return Wait("the leader has not removed this member's old ID yet")


@dataclass
class _Voters:
    """Counts the voters of the most recent log, which is at `source`. The rest are silent."""

    source: str
    total: int
    intact: int
    lost: int = 0
    """These run without data, and have taken part."""
    new: int = 0
    """These run without data, and no report says that they have taken part."""
    own: Join | None = None
    """Is set if this member is one of the `new`."""


def _count_voters(reports: Reports, is_mine: IsMine) -> _Voters | None:
    """Returns None if no member with a log has responded."""
    responses = {url: each for url, each in reports.items() if isinstance(each, Report)}
    with_log = [url for url, report in responses.items() if report.members]
    if not with_log:
        return None
    source = max(with_log, key=lambda url: responses[url].last_entry)
    latest = responses[source]
    listed = {member.id: member for member in latest.members if member.is_voter}
    intact = set()
    used = set()
    for url, report in responses.items():
        used |= {member.id for member in report.members if member.has_taken_part} | report.removed
        if report.cluster_id != latest.cluster_id or report.claim.conflicts_with(latest.claim):
            continue
        # A member of 0.8 does not report its own ID.
        if report.member_id in listed or (report.member_id is None and report.members):
            intact.add(report.member_id or url)
    voters = _Voters(source, len(listed), len(intact))
    waiting = {url for url, each in responses.items() if not (each.members or each.member_id)}
    for member in listed.values():
        is_own = is_mine(member.peer_urls)
        if not is_own and waiting.isdisjoint(member.peer_urls):
            continue
        if member.id in used:
            voters.lost += 1
        else:
            voters.new += 1
            if is_own:
                voters.own = Join(latest.cluster_id, member.id)
    return voters


def _complete_quorum(voters: _Voters, *, trusts_minority: bool) -> Join | None:
    """Lets a new voter join without a leader, if there can be none without new voters.

    Every quorum overlaps half of the voters, so half would know if this member had ever published
    itself. Fewer may all have missed that, and it may have lost its data since. They cannot tell
    this from a first start, so the caller `trusts_minority` only after it has waited for the rest.
    """
    has_quorum = 2 * voters.intact > voters.total
    would_have_quorum = 2 * (voters.intact + voters.new) > voters.total
    is_proven = 2 * voters.intact == voters.total
    if not has_quorum and would_have_quorum and (is_proven or trusts_minority):
        return voters.own
    return None


def find_loss(
    report: Report,
    me: str,
    last_index: int,
    is_mine: IsMine,
    *,
    is_new: bool = False,
    first_run: int = 0,
) -> str | None:
    """Returns the proof in a report of this cluster that the member's data is outdated, if any.

    `is_new` says that the member has never heard of an election. It and `last_index` must be read
    after the report has arrived. A log never loses a committed entry, so neither delays nor
    elections cause a false alarm.
    """
    for member in report.members:
        if member.id == me and member.has_published and is_new:
            return "it has already been bootstrapped, but its directory is new"
        # Without a leader, this may be the first member of a cluster that is being restored.
        has_run_before = member.has_published and first_run not in (0, member.first_run)
        if member.id == me and has_run_before and report.is_leader:
            return "it has run before, but its directory is new or restored"
        if member.id == me and member.acknowledged > last_index:
            return (
                f"it has acknowledged entry {member.acknowledged}, but its log ends at {last_index}"
            )
        if me in report.removed and report.replaces_members and is_mine(member.peer_urls):
            return f"member {member.id} has replaced it"
    return None

"""Keeps a needless or forgotten --force-new-cluster from abandoning the other members' writes."""

from collections.abc import Sequence

from vard_http._rejoin.report import (
    ListedMember,
    NoReport,
    Report,
    Reports,
    Silence,
    are_quorum,
    responses,
    too_old_peers,
)
from vard_http._rejoin.start.facts import DataToForce, Flags
from vard_http._rejoin.start.outcomes import Cause, Force, Reason, Resume, Wait


def decide(local: DataToForce, flags: Flags, reports: Reports) -> Force | Resume | Wait:
    if _is_copy(local, flags):
        return Force()
    if local.was_flag_set:
        return Resume((Reason(Cause.FLAG_LEFT_SET),))
    if too_old := too_old_peers(reports):
        return Resume((Reason(Cause.OTHERS_TOO_OLD, too_old[:1]),))
    related = list(filter(local.is_related, responses(reports).values()))
    storing = [report for report in related if not report.cannot_store]
    members = _latest_members(related)
    others_are_quorum = are_quorum(members, {report.member_id for report in related})
    working = {local.member_id, *(report.member_id for report in storing)}
    if others_are_quorum and are_quorum(members, working):
        return Resume((Reason(Cause.CLUSTER_WORKS),))
    leaders = [report for report in related if report.is_leader]
    silences = {report.cause for report in reports.values() if isinstance(report, NoReport)}
    is_slow = Silence.TIMED_OUT in silences or len(storing) < len(related)
    if (leaders or is_slow) and not local.has_waited:
        # Meanwhile a slow member responds or writes, and a leader without a quorum notices that.
        return Wait(Cause.UNDECIDED)
    if not all(report.cannot_commit for report in leaders):
        return Resume((Reason(Cause.CLUSTER_WORKS),))
    # If only their disks keep the others from working, a repair would save their later writes.
    if (leaders or others_are_quorum) and _may_lack_commits(local, related):
        return Resume((Reason(Cause.OTHERS_AHEAD),))
    return Force()


def _may_lack_commits(local: DataToForce, related: Sequence[Report]) -> bool:
    """Returns whether an entry after the end of this member's log is committed, or may be.

    The reported commits lag after a restart. So it also counts if a quorum of the others has stored
    a later entry, which a silent member is assumed to have.
    """
    commits = [(entry.term, entry.index) for report in related for entry in report.committed]
    if any(commit > local.last_entry for commit in commits):
        return True
    members = _latest_members(related)
    not_ahead = {
        report.member_id
        for report in related
        if (report.stored_entry or report.last_entry) <= local.last_entry
    }
    return are_quorum(members, {member.id for member in members} - not_ahead - {local.member_id})


def _latest_members(reports: Sequence[Report]) -> Sequence[ListedMember]:
    """Returns the member list of the latest log."""
    latest = max(reports, key=lambda report: report.last_entry, default=None)
    return () if latest is None else latest.members


def _is_copy(local: DataToForce, flags: Flags) -> bool:
    """Returns whether the directory is a copy that runs on another address than its original.

    No member calls such a copy, and it must not keep the original's incarnation.
    """
    if isinstance(local.at_own_url, Report) and local.at_own_url.member_id in (
        local.member_id,
        None,
    ):
        return True
    if local.was_flag_set and len(local.members) > 1:
        return False  # It may be the member itself, on a new address or behind a proxy.
    if isinstance(local.at_own_url, NoReport) and local.at_own_url.cause is Silence.REFUSED:
        return True
    listed = [sorted(member.peer_urls) for member in local.members]
    return (
        len(listed) == 1 and not flags.has_default_peer_urls and listed != [sorted(flags.peer_urls)]
    )

"""Keeps a needless or forgotten --force-new-cluster from abandoning the other members' writes."""

from collections.abc import Sequence

from vard_http.rejoin._start.facts import DataToForce, Flags
from vard_http.rejoin._start.outcomes import Cause, Force, Reason, Resume, Wait
from vard_http.rejoin.report import NoReport, Report, Reports, Silence, are_quorum, responses


def decide(local: DataToForce, flags: Flags, reports: Reports) -> Force | Resume | Wait:
    if _is_copy(local, flags):
        return Force()
    if local.was_flag_set:
        return Resume((Reason(Cause.FLAG_LEFT_SET),))
    related = list(filter(local.is_related, responses(reports).values()))
    storing = [report for report in related if not report.cannot_store]
    if _are_quorum(storing, related):
        return Resume((Reason(Cause.CLUSTER_WORKS),))
    leaders = [report for report in related if report.is_leader]
    silences = {each.cause for each in reports.values() if isinstance(each, NoReport)}
    is_slow = Silence.TIMED_OUT in silences or len(storing) < len(related)
    if (leaders or is_slow) and not local.has_waited:
        # Meanwhile a slow member responds or writes, and a leader without a quorum notices that.
        return Wait(Cause.UNDECIDED)
    if not all(report.cannot_commit for report in leaders):
        return Resume((Reason(Cause.CLUSTER_WORKS),))
    # If only their disks keep the others from working, a repair would save their later writes.
    are_ahead = any(_last_committed(report) > local.last_entry for report in related)
    if are_ahead and (leaders or _are_quorum(related, related)):
        return Resume((Reason(Cause.OTHERS_AHEAD),))
    return Force()


def _last_committed(report: Report) -> tuple[int, int]:
    """Returns the term and the index of a member's last committed entry, or else of its last one.

    The term matters, because a deposed leader can have a longer log that lacks later commits.
    """
    return max(((each.term, each.index) for each in report.committed), default=report.last_entry)


def _are_quorum(counted: Sequence[Report], related: Sequence[Report]) -> bool:
    """Returns whether the senders of `counted` are a quorum, by the latest log among `related`."""
    latest = max(related, key=lambda report: report.last_entry, default=None)
    return latest is not None and are_quorum(latest.members, {each.member_id for each in counted})


def _is_copy(local: DataToForce, flags: Flags) -> bool:
    """No member calls a copy on another address, and it must not keep the original's history."""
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

"""Keeps a needless or forgotten --force-new-cluster from abandoning the other members' writes."""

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
    if related:
        latest = max(related, key=lambda report: report.last_entry)
        if are_quorum(latest.members, {report.member_id for report in storing}):
            return Resume((Reason(Cause.CLUSTER_WORKS),))
    has_leader = any(report.is_leader and not report.cannot_commit for report in related)
    silences = {each.cause for each in reports.values() if isinstance(each, NoReport)}
    is_slow = Silence.TIMED_OUT in silences or len(storing) < len(related)
    if (has_leader or is_slow) and not local.has_waited:
        # Meanwhile a slow member responds or writes, and a leader without a quorum notices that.
        return Wait(Cause.UNDECIDED)
    return Resume((Reason(Cause.CLUSTER_WORKS),)) if has_leader else Force()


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

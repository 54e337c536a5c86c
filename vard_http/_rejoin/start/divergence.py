"""Finds peers whose log cannot belong to the same run of Raft as this member's.

That happens if most disks go back to earlier images, and those members commit other entries. They
may even use the same terms again, which Raft alone cannot notice. Each test here is the negation of
one of Raft's theorems, so no delay or election satisfies it.
"""

from collections.abc import Mapping

from vard_http._rejoin.report import EntryDigest, Report, are_quorum
from vard_http._rejoin.start.facts import Data, LogFacts


def comparable_peers(local: Data, peers: Mapping[str, Report]) -> dict[str, Report]:
    """Returns the peers that are known to be of this member's incarnation.

    Until both sides have its ID, the logs may be of two incarnations, which differ for good reason.
    """
    return {
        url: report
        for url, report in peers.items()
        if local.claim.incarnation and report.claim.incarnation and local.is_related(report)
    }


def diverged_peers(local: Data, peers: Mapping[str, Report]) -> dict[str, Report]:
    peers = comparable_peers(local, peers)
    diverged = {
        url: report
        for url, report in peers.items()
        if any(_contradicts(local.log, entry, report.term) for entry in report.committed)
    }
    # Every quorum has a committed entry. Without a leader, they can still get it from this member.
    lacking = {url: report for url, report in peers.items() if lacks_committed_entry(local, report)}
    is_quorum = are_quorum(local.members, {report.member_id for report in lacking.values()})
    if is_quorum and any(report.is_leader for report in lacking.values()):
        diverged |= lacking
    return diverged


def lacks_committed_entry(local: Data, report: Report) -> bool:
    term, index = local.log.committed
    last_term, last_index = report.last_entry
    return last_term < term or last_index < index


def _contradicts(log: LogFacts, theirs: EntryDigest, committed_by_term: int) -> bool:
    last_term, last_index = log.last_entry
    commit_term, commit_index = log.committed
    if (theirs.index - commit_index) * (theirs.term - commit_term) < 0:
        return True  # Terms never decrease along a log. This also covers compacted entries.
    if theirs.index > last_index:
        return last_term > committed_by_term  # Leader Completeness
    ours = log.digests.get(theirs.index)
    if ours is None or ours == theirs:
        return False
    return (
        theirs.index <= commit_index  # State Machine Safety
        or ours.term == theirs.term  # Log Matching
        or last_term >= committed_by_term  # Leader Completeness
    )

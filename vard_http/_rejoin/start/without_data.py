"""Decides for a member whose directory is empty, damaged or outdated."""

from collections.abc import Mapping
from dataclasses import dataclass

from vard_http._rejoin.report import Report, Reports, responses, too_old_peers
from vard_http._rejoin.start.facts import Flags, NoData, NoNewerBackup
from vard_http._rejoin.start.outcomes import (
    Bootstrap,
    Cause,
    Exit,
    Join,
    JoinByFlags,
    Outcome,
    Replace,
    Wait,
)


def decide(local: NoData, flags: Flags, reports: Reports) -> Outcome:
    if local.has_unfinished_restore:
        return Exit(Cause.RESTORE_UNFINISHED)
    outcome = _decide_by_reports(local, flags, reports)
    if local.etcds_copy:
        match outcome:
            case JoinByFlags():
                return Exit(Cause.BESIDE_ETCDS_COPY)
            case Wait(Cause.NO_PEERS | Cause.ALL_DATA_LOST):
                return Wait(Cause.BESIDE_ETCDS_COPY)
    return outcome


def _decide_by_reports(local: NoData, flags: Flags, reports: Reports) -> Outcome:
    peers = responses(reports)
    silent = tuple(url for url in reports if url not in peers)
    with_etcd = tuple(url for url, report in peers.items() if report.etcd_log is not None)
    if with_etcd and not any(report.members for report in peers.values()):
        return Wait(Cause.PEERS_HAVE_ETCD_DATA, with_etcd)
    if not flags.auto_rejoin:
        return _without_repair(local, flags, peers, silent)
    if rejecting := tuple(url for url, report in peers.items() if report.is_duplicate):
        return Exit(Cause.DUPLICATE, rejecting)
    if foreign := _of_other_incarnation(local, peers):
        return Exit(Cause.OTHER_INCARNATION, foreign)
    for report in peers.values():
        if report.is_confirmed:
            return _follow_leader(local, report)
    if too_old := too_old_peers(reports):
        return Wait(Cause.PEER_TOO_OLD, too_old[:1])
    if local.new_cluster_id is not None and not _shows_earlier_cluster(local, peers):
        # A majority is not enough: the one that is silent may have the only copy of the data.
        return Wait(Cause.FOUNDERS_SILENT, silent) if silent else _found(local, flags, peers)
    if founders := _awaited_founders(local, peers):
        return Wait(Cause.NOT_FOUNDED_YET, founders)
    return _without_leader(local, peers, silent) if reports else Wait(Cause.NO_PEERS)


def _without_repair(
    local: NoData, flags: Flags, peers: Mapping[str, Report], silent: tuple[str, ...]
) -> Outcome:
    """Decides without --auto-rejoin: the flags apply, unless a new cluster could hide data.

    A restored or grown cluster has other IDs than its flags give, so only URLs identify a member.
    """
    if local.new_cluster_id is None:
        founders = _awaited_founders(local, peers)
        return Wait(Cause.NOT_FOUNDED_YET, founders) if founders else JoinByFlags()
    for url, report in peers.items():
        if find_used_id(local, report):
            return Exit(Cause.ALREADY_BOOTSTRAPPED, (url,))
        if report.cluster_id == local.new_cluster_id and local.founder_id in report.removed:
            return Exit(Cause.FOUNDER_REMOVED, (url,))
    others = (url for url, report in peers.items() if _has_other_data(local, report))
    if with_data := tuple(others):
        return Wait(Cause.PEER_HAS_DATA, with_data)
    if any(
        report.members and report.cluster_id == local.new_cluster_id for report in peers.values()
    ):
        return Bootstrap()  # It is late, so any backups are those of the running cluster.
    if not isinstance(local.backups, NoNewerBackup):
        return Wait(Cause.BACKUPS)
    if silent:
        return Wait(Cause.FOUNDERS_SILENT, silent)
    return _found_unless_called(local, flags, peers)


def _has_other_data(local: NoData, report: Report) -> bool:
    """Returns whether a peer has had data, other than in a cluster that expects this founder."""
    if not (report.has_directory and report.cluster_id == local.new_cluster_id):
        return report.has_had_data
    # A member that has just joined lists nobody.
    return bool(report.members) and all(each.id != local.founder_id for each in report.members)


def find_used_id(local: NoData, report: Report) -> str | None:
    """Returns the ID under which this member has taken part, if the report knows of one."""
    own = (
        member
        for member in report.members
        if member.peer_urls in local.own_urls or member.id == local.founder_id
    )
    return next((member.id for member in own if member.has_taken_part), None)


def _shows_earlier_cluster(local: NoData, peers: Mapping[str, Report]) -> bool:
    """Returns whether a peer has had data, or expects another cluster than this one to exist."""
    return any(
        report.has_had_data or (report.is_joiner and report.cluster_id != local.new_cluster_id)
        for report in peers.values()
    )


def _awaited_founders(local: NoData, peers: Mapping[str, Report]) -> tuple[str, ...]:
    """Returns the URLs of the peers that are about to found the cluster that this member joins.

    They go on only while this member responds too.
    """
    if not local.is_joiner or any(peer.has_had_data or peer.members for peer in peers.values()):
        return ()
    return tuple(url for url, report in peers.items() if report.is_pristine)


def _of_other_incarnation(local: NoData, peers: Mapping[str, Report]) -> tuple[str, ...]:
    """Returns the URLs of the peers that show the old files to be of another incarnation.

    Even a damaged database may be all that is left of its incarnation.
    """
    leaders = {
        url: report.claim.incarnation for url, report in peers.items() if report.is_confirmed
    }
    known = {
        url: report.claim.incarnation for url, report in peers.items() if report.claim.incarnation
    }
    deciding = leaders or known
    return () if local.incarnation in (None, *deciding.values()) else tuple(deciding)


def _follow_leader(local: NoData, leader: Report) -> Join | Replace | Wait:
    match [member for member in leader.members if member.peer_urls in local.own_urls]:
        case []:
            # An operator's removal must hold, and an unknown server must not admit itself.
            return Wait(Cause.NOT_ADDED)
        case [me] if not me.has_taken_part:
            return Join(leader.cluster_id, me.id)
        case [me] if leader.replaces_members:
            return Replace(me.id)
        case [_]:
            return Wait(Cause.LEADER_DOES_NOT_REPAIR)
        case _:
            return Wait(Cause.OLD_ID_LISTED)


def _found(local: NoData, flags: Flags, peers: Mapping[str, Report]) -> Bootstrap | Wait:
    """Decides whether this member founds a new cluster now.

    Applies once all of --initial-cluster have responded, and none has data.
    """
    if any(report.cluster_id != local.new_cluster_id for report in peers.values()):
        return Wait(Cause.FOUNDERS_DIFFER)
    return _found_unless_called(local, flags, peers)


def _found_unless_called(
    local: NoData, flags: Flags, peers: Mapping[str, Report]
) -> Bootstrap | Wait:
    """Founds the cluster, unless it has data outside of --initial-cluster, or in backups."""
    # A founder that has passed this check dials the others too.
    is_first = not any(report.members for report in peers.values())
    if is_first and local.is_dialed is None:
        return Wait(Cause.UNDECIDED)
    if is_first and local.is_dialed:
        return Wait(Cause.UNLISTED_MEMBER)
    if not isinstance(local.backups, NoNewerBackup):
        return Wait(Cause.BACKUPS)
    if waiting := tuple(url for url, report in peers.items() if report.waits_for_backups):
        return Wait(Cause.BACKUPS_OF_PEER, waiting)
    if flags.restorer not in ("", flags.name):
        return Wait(Cause.NOT_RESTORED_YET)
    return Bootstrap()


def _without_leader(
    local: NoData, peers: Mapping[str, Report], silent: tuple[str, ...]
) -> Join | Wait:
    voters = _count_voters(local, peers)
    if voters and (join := _complete_quorum(voters, trusts_minority=local.trusts_minority)):
        return join
    if silent:
        # The cluster may be healthy, and forcing a new one would then split it.
        return Wait(Cause.LEADER_SILENT, silent)
    if voters is None:
        return Wait(Cause.ALL_DATA_LOST)
    if 2 * voters.lost < voters.total:
        return Wait(Cause.ELECTION)
    return Wait(Cause.QUORUM_LOST, (voters.source,))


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


def _count_voters(local: NoData, peers: Mapping[str, Report]) -> _Voters | None:
    """Counts the voters of the latest log by whether they still have their data.

    Returns None if no member with a log has responded.
    """
    with_log = [url for url, report in peers.items() if report.members]
    if not with_log:
        return None
    source = max(with_log, key=lambda url: peers[url].last_entry)
    latest = peers[source]
    listed = {member.id: member for member in latest.members if member.is_voter}
    intact = set()
    used = set()
    for report in peers.values():
        used |= {member.id for member in report.members if member.has_taken_part} | report.removed
        if report.cluster_id != latest.cluster_id or report.claim.conflicts_with(latest.claim):
            continue
        if report.member_id in listed:
            intact.add(report.member_id)
    voters = _Voters(source, len(listed), len(intact))
    waiting = {url for url, peer in peers.items() if not peer.has_directory}
    for member in listed.values():
        is_own = member.peer_urls in local.own_urls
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

"""Decides for a member whose data is loaded: at its start, and whenever its log stands still."""

from collections.abc import Collection, Iterator, Mapping

from vard_http._rejoin.report import Report, Reports, are_quorum, responses, too_old_peers
from vard_http._rejoin.start.divergence import (
    comparable_peers,
    diverged_peers,
    lacks_committed_entry,
)
from vard_http._rejoin.start.facts import Data, Flags
from vard_http._rejoin.start.outcomes import (
    Cause,
    Exit,
    Outcome,
    Outdated,
    Proof,
    Reason,
    Resume,
    Wait,
)


def decide(local: Data, flags: Flags, reports: Reports) -> Outcome:
    """Returns the outcome of the first check that objects, or else Resume.

    Whatever keeps the data comes before `_check_loss`, after which a repair may give it up.
    """
    peers = responses(reports)
    related = {url: report for url, report in peers.items() if local.is_related(report)}
    foreign = {
        url: report
        for url, report in peers.items()
        if report.cluster_id == local.cluster_id and url not in related
    }
    return (
        _check_owner(local, flags)
        or _check_directory(local, flags)
        or _check_incarnations(local, foreign)
        or _check_callers(local)
        or _check_installation(local, flags, peers)
        or _check_divergence(local, related, reports.keys())
        or _check_loss(local, flags, related, peers)
        or Resume(tuple(_warnings(local, flags, reports, foreign)))
    )


def _check_owner(local: Data, flags: Flags) -> Exit | None:
    """Rejects a directory if the flags describe another listed member, and not its owner.

    A copy would vote under the ID of a healthy member, and pass for an outdated directory of it.
    Nothing repairs this, because the directory may have been moved, and be its owner's only one.
    """
    if local.has_started_raft or flags.has_default_peer_urls:
        return None
    described = {
        member.id
        for member in local.members
        if member.name == flags.name or not set(member.peer_urls).isdisjoint(flags.peer_urls)
    }
    owner = local.owner
    if owner and owner.name and described and owner.id not in described:
        return Exit(Cause.OTHER_MEMBER, owner.peer_urls)
    return None


def _check_directory(local: Data, flags: Flags) -> Exit | Outdated | None:
    if local.superseded_by is not None:
        return Exit(Cause.SUPERSEDED)
    if local.had_diverged:
        return Exit(Cause.DIVERGED)
    if local.was_outdated:
        return Outdated(Proof.STORED_VERDICT)
    is_restored_alone = local.is_restored and len(local.members) == 1 < len(flags.initial_cluster)
    if is_restored_alone and not (flags.restorer or local.is_from_etcd or local.has_started_raft):
        # It would be its own quorum, and serve old data beside the cluster of its flags.
        return Exit(Cause.RESTORED_ALONE)
    return None


def _check_incarnations(local: Data, foreign: Mapping[str, Report]) -> Exit | None:
    """Returns Exit if this member must give way to peers of another incarnation.

    Only the side that is removed or cannot serve exits, so that the other continues.
    """
    for url, report in foreign.items():
        incarnation = report.claim.incarnation
        if (
            incarnation is not None
            and incarnation.origin == "forced"
            and local.member_id in report.removed
        ):
            # The removed members may be a majority, and must not serve again beside it.
            return Exit(Cause.SUPERSEDED, (url,), is_final=True)
    if foreign and not _has_quorum_without(local, foreign):
        return Exit(Cause.OTHER_INCARNATION, tuple(foreign))
    return None


def _check_callers(local: Data) -> Exit | None:
    """Returns Exit if this member has founded, for a second time, a cluster that has since grown.

    It has lost its disk, its flags list only itself, and the others did not call at its start. One
    caller is not enough, because a forgotten disk must not stop a cluster that was created again.
    """
    ours = local.claim.incarnation
    if ours is None or ours.origin != "created" or len(local.members) > 1:
        return None
    theirs = [incarnation.id for incarnation in local.callers if incarnation.id != ours.id]
    return Exit(Cause.FOUNDED_AGAIN, is_final=True) if len(set(theirs)) < len(theirs) else None


def _has_quorum_without(local: Data, excluded: Mapping[str, Report]) -> bool:
    ids = {report.member_id for report in excluded.values()}
    remaining = {
        member.id
        for member in local.members
        if member.id not in ids
        # A machine with a removed member's directory may be about to become a new member.
        and (not member.has_published or excluded.keys().isdisjoint(member.peer_urls))
    }
    return are_quorum(local.members, remaining)


def _check_installation(local: Data, flags: Flags, peers: Mapping[str, Report]) -> Exit | None:
    """Returns Exit if, with --auto-resize, only another installation's cluster has a leader.

    The kept volumes of an earlier, larger StatefulSet can be a quorum of their own. They would
    serve their data beside the present cluster, behind the same Service.
    """
    leaders = {url: report for url, report in peers.items() if report.is_leader}
    if (
        not flags.auto_resize
        or local.has_started_raft
        or any(map(local.is_related, leaders.values()))
    ):
        return None
    # A stale DNS record can lead to an unrelated cluster, which does not list that URL.
    present = tuple(
        url
        for url, report in leaders.items()
        if any(url in member.peer_urls for member in report.members)
    )
    return Exit(Cause.OTHER_INCARNATION, present) if present else None


def _check_divergence(
    local: Data, related: Mapping[str, Report], asked: Collection[str]
) -> Exit | Wait | None:
    """Returns Exit or Wait if peers with other committed entries keep this member from going on.

    Each side has writes that the other lacks. The one that serves goes on.
    """
    peers = comparable_peers(local, related)
    others = (member for member in local.members if member.id != local.member_id)
    has_asked_all = all(any(url in asked for url in member.peer_urls) for member in others)
    leaders = {url: report for url, report in peers.items() if report.is_leader}
    if local.log.has_conflict:
        return Exit(Cause.DIVERGED, tuple(leaders), is_final=bool(leaders))
    if diverged := diverged_peers(local, peers):
        # A disk from before the cluster grew can lead by itself, beside a healthy majority.
        own_leaders = [
            url
            for url, report in leaders.items()
            if any(member.id == local.member_id for member in report.members)
        ]
        do_they_serve = any(url in diverged for url in own_leaders)
        # If both serve, one was cut off and may still believe that it leads. The majority decides.
        if (do_they_serve and not local.is_serving) or not _has_quorum_without(local, diverged):
            return Exit(Cause.DIVERGED, tuple(diverged), is_final=do_they_serve)
        agreeing = {report.member_id for url, report in related.items() if url not in diverged}
        if not are_quorum(local.members, {local.member_id, *agreeing}):
            return Wait(Cause.DIVERGED if has_asked_all else Cause.UNDECIDED, tuple(diverged))
    if not has_asked_all and any(
        lacks_committed_entry(local, leader) for leader in leaders.values()
    ):
        return Wait(Cause.UNDECIDED)  # That leader may only have been deposed.
    return None


def _check_loss(
    local: Data, flags: Flags, related: Mapping[str, Report], peers: Mapping[str, Report]
) -> Exit | Outdated | None:
    """Returns Outdated if a peer proves that this member has lost data, or Exit after a restore.

    A diverged peer proves nothing: this member has writes of its own, and a quorum for them.
    """
    diverged = diverged_peers(local, related)
    for url, report in related.items():
        if url in diverged or (proof := find_loss(local, flags, report)) is None:
            continue
        if not local.is_restored or local.is_serving:
            return Outdated(proof, _survivor(local, related, peers))
        # A repair would undo the restore. Without a leader, the others may be restored next.
        if report.is_leader:
            return Exit(Cause.RESTORED_BESIDE_CLUSTER, (url,))
    return None


def find_loss(local: Data, flags: Flags, report: Report) -> Proof | None:
    """Returns the report's proof that this member has lost data, or None.

    A log never loses a committed entry, so neither delays nor elections cause a false alarm.
    """
    _, last_index = local.log.last_entry
    first_run = local.claim.first_run
    for member in report.members:
        if member.id != local.member_id:
            has_own_urls = sorted(member.peer_urls) == sorted(flags.peer_urls)
            if has_own_urls and local.member_id in report.removed and report.replaces_members:
                return Proof.REPLACED
            continue
        if member.has_published and local.is_new:
            return Proof.NEW_DIRECTORY
        is_other_run = first_run and member.first_run != first_run
        # Without a leader, this may be the first member of a cluster that is being restored.
        if member.has_published and is_other_run and report.is_leader:
            return Proof.OTHER_FIRST_RUN
        if member.acknowledged > last_index:
            return Proof.LOG_TOO_SHORT
    return None


def _survivor(local: Data, related: Mapping[str, Report], peers: Mapping[str, Report]) -> str:
    """Returns the URL of the latest log, if the others are known to be too few to remove one."""
    url = max(related, key=lambda url: related[url].last_entry)
    members = related[url].members
    empty = {url for url, report in peers.items() if not report.has_directory}
    remaining = {
        member.id
        for member in members
        if member.id != local.member_id
        and (not member.has_taken_part or empty.isdisjoint(member.peer_urls))
    }
    return "" if are_quorum(members, remaining) else url


def _warnings(
    local: Data, flags: Flags, reports: Reports, foreign: Mapping[str, Report]
) -> Iterator[Reason]:
    for url in too_old_peers(reports):
        yield Reason(Cause.PEER_TOO_OLD, (url,))
    if foreign:
        yield Reason(Cause.OTHER_INCARNATION, tuple(foreign))
    peers = responses(reports)
    if not reports or any(report.is_leader for report in peers.values()):
        return
    in_flags = {**flags.initial_cluster, flags.name: flags.peer_urls}
    moved = tuple(
        member.peer_urls[0]
        for member in local.members
        if in_flags.get(member.name) and set(in_flags[member.name]).isdisjoint(member.peer_urls)
    )
    if moved and not (peers or too_old_peers(reports) or flags.has_default_peer_urls):
        yield Reason(Cause.ADDRESSES_DIFFER, moved)
    for member in local.members:
        # A leader would correct the list (`missing_promotion`), but may need this very vote.
        if member.is_learner and member.is_voter and not member.has_published:
            yield Reason(Cause.LEARNER_VOTES, member.peer_urls)

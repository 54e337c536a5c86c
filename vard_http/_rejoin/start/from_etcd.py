"""Decides for a member that has etcd's files, and no data of its own.

All members compare etcd's logs, by the rule of Raft's elections (thesis 3.6.1). The one with the
latest imports it, and then leads. The others start empty, and get its snapshot.
"""

from collections.abc import Iterable, Mapping

from vard_http._rejoin.report import EtcdLog, Report, Reports, responses
from vard_http._rejoin.start.facts import EtcdData, Flags
from vard_http._rejoin.start.outcomes import AwaitCopy, Cause, Exit, ImportEtcd, Wait


def decide(local: EtcdData, flags: Flags, reports: Reports) -> ImportEtcd | AwaitCopy | Wait | Exit:
    own = local.log
    latest = latest_log(local, reports)
    others = {member.peer_urls[0]: member.id for member in latest.others(own.member_id)}
    running = {
        url: report
        for url, report in responses(reports).items()
        if report.members and (url in others or report.cluster_id == own.cluster_id)
    }
    if running:
        return _follow(own, running)
    if flags.force_new_cluster:
        return _force(own, latest)
    if own.member_id in latest.removed and latest.is_usable:
        return Exit(Cause.REMOVED_FROM_ETCD)
    if others.keys() - reports.keys():
        return Wait(Cause.UNDECIDED)
    logs = etcd_logs(local, reports)
    missing = tuple(
        url for url, id in others.items() if url not in logs or logs[url].member_id != id
    )
    if missing:
        return Wait(Cause.ETCD_MEMBERS_MISSING, missing)
    compared = [own, *(logs[url] for url in others)]
    if not covers_all_quorums(latest, compared):
        # A member that exits could no longer tell the others why they wait.
        return Wait(Cause.ETCD_LOGS_IN_DOUBT) if others else Exit(Cause.ETCD_LOGS_IN_DOUBT)
    if latest != own:
        return Wait(Cause.ETCD_NOT_IMPORTED_YET)
    return ImportEtcd({log.member_id: log.fingerprint for log in compared})


def _force(own: EtcdLog, latest: EtcdLog) -> ImportEtcd | Exit:
    """Waits for nobody. The flag may be left from an old repair, so a later log still counts."""
    if not own.is_usable:
        return Exit(Cause.ETCD_LOGS_IN_DOUBT)
    if latest.last_entry > own.last_entry:
        return Exit(Cause.OTHERS_AHEAD)
    return ImportEtcd({own.member_id: own.fingerprint})


def _follow(own: EtcdLog, running: Mapping[str, Report]) -> AwaitCopy | Wait:
    """Lets a member join those that have data, if that includes all that its files have.

    It joins under its ID in etcd, which it may do only once.
    """
    for url, report in running.items():
        is_compared = report.origin.get(own.member_id) == own.fingerprint
        is_expected = any(
            member.id == own.member_id and not member.has_taken_part for member in report.members
        )
        if not (is_compared and is_expected):
            return Wait(Cause.ETCD_SUPERSEDED, (url,))
    return AwaitCopy(next(iter(running.values())).origin)


def etcd_logs(local: EtcdData, reports: Reports) -> dict[str, EtcdLog]:
    """Returns the logs of this member's etcd cluster that its peers have, by their URLs."""
    return {
        url: report.etcd_log
        for url, report in responses(reports).items()
        if report.etcd_log is not None and report.etcd_log.cluster_id == local.log.cluster_id
    }


def latest_log(local: EtcdData, reports: Reports) -> EtcdLog:
    """Returns the latest of this member's log and its peers'."""
    return latest_of((local.log, *etcd_logs(local, reports).values()))


def latest_of(logs: Iterable[EtcdLog]) -> EtcdLog:
    """Returns the latest usable log, or else the latest of all. Its membership counts.

    Restored directories have equal logs, even if their snapshots differ.
    """
    return max(logs, key=lambda log: (log.is_usable, log.last_entry, log.revision, log.member_id))


def covers_all_quorums(latest: EtcdLog, logs: Iterable[EtcdLog]) -> bool:
    """Returns whether each committed entry is in one of the usable `logs`, and so in `latest`."""
    voters = {member.id for member in latest.members if member.is_voter}
    usable = voters.intersection(log.member_id for log in logs if log.is_usable)
    return bool(usable) and 2 * len(usable) >= len(voters)

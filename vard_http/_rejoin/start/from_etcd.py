"""Decides for a member that has etcd's files, and no data of its own.

All members compare etcd's directories (etcd_choice.py). The owner of the chosen one imports it, and
then leads. The others start empty, and get its snapshot.
"""

from collections.abc import Mapping

from vard_http._rejoin.report import EtcdLog, Report, Reports, responses
from vard_http._rejoin.start.etcd_choice import Choice, choose, has_compared, latest_of
from vard_http._rejoin.start.facts import EtcdData, Flags
from vard_http._rejoin.start.outcomes import AwaitCopy, Cause, Exit, ImportEtcd, Wait


def decide(local: EtcdData, flags: Flags, reports: Reports) -> ImportEtcd | AwaitCopy | Wait | Exit:
    own = local.log
    if _is_separate_store(own, flags):
        return Exit(Cause.ETCD_SEPARATE_STORE)
    latest = latest_log(local, reports)
    others = {} if own.is_copy else expected_peers(local, reports)
    running = {
        url: report
        for url, report in responses(reports).items()
        if report.members and (url in others or report.cluster_id == own.cluster_id)
    }
    if running:
        return _follow(own, running)
    if flags.force_new_cluster:
        return _force(own, latest)
    if own.is_copy:
        return Exit(Cause.ETCD_COPY_NOT_FORCED)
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
    if not (latest.expects(own.member_id) or latest is own):
        return Wait(Cause.ETCD_NOT_IMPORTED_YET)
    compared = [own, *(logs[url] for url in others)]
    if not has_compared(own, compared):
        return Wait(Cause.UNDECIDED)
    if busy := tuple(url for url in others if not has_compared(logs[url], compared)):
        return Wait(Cause.ETCD_COMPARING, busy)
    return _take(own, choose(compared))


def _take(own: EtcdLog, choice: Choice) -> ImportEtcd | Wait | Exit:
    if choice.dispute is not None:
        return Wait(Cause.ETCD_DISPUTE)
    if not choice.is_certain:
        # A member that exits could no longer tell the others why they wait.
        has_peers = len(choice.logs) > 1
        return Wait(Cause.ETCD_LOGS_IN_DOUBT) if has_peers else Exit(Cause.ETCD_LOGS_IN_DOUBT)
    if choice.latest.member_id != own.member_id:
        return Wait(Cause.ETCD_NOT_IMPORTED_YET)
    origin = {log.member_id: log.fingerprint for log in choice.logs}
    return ImportEtcd(origin, {log.name: log.doubt for log in choice.logs if log.doubt})


def _is_separate_store(own: EtcdLog, flags: Flags) -> bool:
    """Returns whether the flags name a cluster, but the log has only ever had another member.

    Debian's package starts etcd before it is configured, and etcd ignores the later flags. Each
    machine then has a store of its own, and all of those have the same IDs.
    """
    if len(own.members) != 1 or own.removed or not own.lists_itself or flags.force_new_cluster:
        return False
    has_other_urls = set(own.members[0].peer_urls).isdisjoint(flags.peer_urls)
    return has_other_urls and len(flags.initial_cluster) > 1


def _force(own: EtcdLog, latest: EtcdLog) -> ImportEtcd | Exit:
    """Waits for nobody. The flag may be left from an old repair, so a later log still counts."""
    alone = choose([own]).latest
    if alone.doubt or not (alone.is_usable or alone.is_copy):
        return Exit(Cause.ETCD_LOGS_IN_DOUBT)
    if latest.last_entry > own.last_entry:
        return Exit(Cause.OTHERS_AHEAD)
    return ImportEtcd({own.member_id: own.fingerprint})


def _follow(own: EtcdLog, running: Mapping[str, Report]) -> AwaitCopy | Wait:
    """Lets a member join those that have data, if that includes all that its files have.

    It joins under its ID in etcd, which it may do only once.
    """
    for url, report in running.items():
        listed = next((member for member in report.members if member.id == own.member_id), None)
        if listed is None or listed.has_taken_part:
            return Wait(Cause.ETCD_SUPERSEDED, (url,))
        # Nobody has waited for a learner that had not finished its first start.
        is_late = bool(report.origin) and own.member_id not in report.origin and not listed.is_voter
        if report.origin.get(own.member_id) != own.fingerprint and not is_late:
            return Wait(Cause.ETCD_SUPERSEDED, (url,))
    return AwaitCopy({**next(iter(running.values())).origin, own.member_id: own.fingerprint})


def expected_peers(local: EtcdData, reports: Reports) -> dict[str, str]:
    """Returns the IDs of the other members whose directories count, by their URLs."""
    latest = latest_log(local, reports)
    return {
        member.peer_urls[0]: member.id
        for member in latest.others(local.log.member_id)
        if latest.expects(member.id)
    }


def etcd_logs(local: EtcdData, reports: Reports) -> dict[str, EtcdLog]:
    """Returns the logs of this member's etcd cluster that its peers have, by their URLs."""
    return {
        url: report.etcd_log
        for url, report in responses(reports).items()
        if report.etcd_log is not None
        and report.etcd_log.cluster_id == local.log.cluster_id
        and report.etcd_log.member_id != local.log.member_id
    }


def latest_log(local: EtcdData, reports: Reports) -> EtcdLog:
    """Returns the latest of this member's log and its peers'."""
    return latest_of((local.log, *etcd_logs(local, reports).values()))


def choice_of(local: EtcdData, reports: Reports) -> Choice:
    """Returns the choice among the members that have compared their directories with each other."""
    logs = etcd_logs(local, reports)
    compared = [local.log, *(logs[url] for url in expected_peers(local, reports) if url in logs)]
    return choose(compared if all(has_compared(log, compared) for log in compared) else [local.log])

"""Says why a member does not start on etcd's data, and what to do."""

from collections.abc import Iterable, Iterator
from typing import Final

from vard_http._rejoin.report import EtcdLog, NoReport, Report, Reports
from vard_http._rejoin.start.etcd_choice import Choice, Dispute, covers_all_quorums, is_incomparable
from vard_http._rejoin.start.facts import EtcdData
from vard_http._rejoin.start.from_etcd import choice_of, etcd_logs, latest_log
from vard_http._rejoin.start.outcomes import Cause, Reason
from vard_http._util.shell import shell_word

_RETURN: Final = "docs/guides/migration.md#etcds-old-files"
_OFFLINE_IMPORT: Final = "stop all members, and follow docs/guides/migration.md#the-offline-import"


def explain(reason: Reason, local: EtcdData, reports: Reports) -> str:
    latest = latest_log(local, reports)
    logs = [local.log, *etcd_logs(local, reports).values()]
    choice = choice_of(local, reports)
    offline = f"{_OFFLINE_IMPORT} with the directories of {_names(logs)}"
    match reason.cause:
        case Cause.ETCD_MEMBERS_MISSING:
            missing = "; ".join(f"{url} ({_describe(reports[url])})" for url in reason.peers)
            risk = "" if covers_all_quorums(latest, logs) else ", but they may lack writes"
            return (
                "all of etcd's members must compare their logs; stop etcd and start vard-http at"
                f" {missing}. The way to go on without them is `vard-http import`: {offline}{risk}"
            )
        case Cause.ETCD_COMPARING:
            return f"{', '.join(reason.peers)} still compares its directory with the others"
        case Cause.ETCD_DISPUTE if choice.dispute is not None:
            return (
                f"{describe_dispute(choice.dispute)}. To go on with the side that has the data"
                f" which etcd served last, {_OFFLINE_IMPORT} with only its directories"
            )
        case Cause.ETCD_LOGS_IN_DOUBT:
            doubts = "; ".join(_doubts(choice))
            return (
                f"etcd's files may lack acknowledged writes ({doubts}). Let etcd serve again, and"
                " stop it with SIGTERM. If that does not help, the files are damaged; take the risk"
                f" with `vard-http import --allow-loss`: {offline}"
            )
        case Cause.ETCD_COPY_NOT_FORCED:
            return (
                f"{local.directory} is a copy by `etcdctl backup`, which belongs to no cluster;"
                " start on it once with --force-new-cluster"
            )
        case Cause.ETCD_SEPARATE_STORE:
            return (
                f"etcd has run on {local.directory} as a store of its own, whose only member is"
                f" {', '.join(local.log.members[0].peer_urls)}, and has ignored that"
                " --initial-cluster lists several. Each of those machines may have different keys."
                " To serve this store as before, list only this member there. To form one cluster,"
                " do so on each machine, and merge the stores with `vard-http import --from`"
            )
        case Cause.ETCD_SUPERSEDED:
            return (
                f"the member at {reason.peers[0]} already has data of its own, and cannot take"
                f" over etcd's files in {local.directory}: they have changed since, or this member"
                " has used them before. To continue with that member's data,"
                f" {_drop_etcd(local.directory)}: this member then repairs itself, or logs how to"
                " replace it. To continue with etcd's, stop all members, and move vard.db* away on"
                f" each ({_RETURN})"
            )
        case Cause.OTHERS_AHEAD:
            return (
                f"--force-new-cluster would lose writes, because {latest.name} has a later log;"
                " remove that setting. To abandon those writes, stop the other members first"
            )
        case Cause.REMOVED_FROM_ETCD:
            return (
                f"{local.directory} is the directory of a member that was removed from etcd's"
                f" cluster, according to the log of {latest.name}; if that has the data which etcd"
                f" served last, {_drop_etcd(local.directory)} to use this machine again"
            )
        case _:
            importer = choice.latest if len(choice.logs) > 1 else latest
            return f"{importer.name} has the latest log, and imports it"


def describe_dispute(dispute: Dispute) -> str:
    """Names the directories that disagree, and says what each side has."""
    sides = "; ".join(
        f"{log.name} ends at entry {log.last_entry[1]} of term {log.last_entry[0]}, and at revision"
        f" {log.revision}"
        for log in (*dispute.minority, *dispute.others)
    )
    cause = (
        "their v3 keys differ at the same revision, so one side is damaged"
        if dispute.is_about_keys
        else "they have committed different entries, as after a restore or a forced start"
    )
    return f"{_names(dispute.minority)} disagrees with {_names(dispute.others)}: {cause} ({sides})"


def _names(logs: Iterable[EtcdLog]) -> str:
    return ", ".join(sorted(log.name for log in logs))


def explain_two_stores(data_dir: str) -> str:
    return (
        f"there are two stores: this server's in {data_dir}/vard.db, and etcd's in"
        f" {data_dir}/member, which it was not made from, or on which etcd has run since."
        " Each may have writes that the other lacks. To continue with this server's,"
        f" {_drop_etcd(data_dir)}. To continue with etcd's, stop all members, and move"
        f" {shell_word(data_dir)}/vard.db* away on each ({_RETURN})"
    )


def _drop_etcd(directory: str) -> str:
    return f"move {shell_word(directory)}/member away"


def describe_lack_of_logs(choice: Choice) -> str:
    """Says why the directories are too few to tell that the latest has all committed entries."""
    voters = len(choice.latest.voters)
    rule = (
        f"etcd has {voters} voting members, and it takes the intact logs of {(voters + 1) // 2} to"
        " tell which has them all"
    )
    return "; ".join((rule, *_doubts(choice)))


def _doubts(choice: Choice) -> Iterator[str]:
    """Yields why each log that does not count is left out."""
    for log in choice.logs:
        if not log.is_usable:
            yield f"{log.name}: {log.doubt or 'its own log does not list it'}"
        elif is_incomparable(log, choice.latest):
            yield (
                f"{log.name}: its log ends before that of {choice.latest.name} begins, so it may"
                " have been restored or forced since"
            )


def _describe(report: Report | NoReport) -> str:
    if isinstance(report, NoReport):
        return str(report)
    return "it runs, but not on that member's files of etcd"

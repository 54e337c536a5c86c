"""Says why a member does not start on etcd's data, and what to do."""

from vard_http._rejoin.report import EtcdLog, NoReport, Report, Reports
from vard_http._rejoin.start.facts import EtcdData
from vard_http._rejoin.start.from_etcd import covers_all_quorums, etcd_logs, latest_log
from vard_http._rejoin.start.outcomes import Cause, Reason
from vard_http._util.shell import shell_word


def explain(reason: Reason, local: EtcdData, reports: Reports) -> str:
    latest = latest_log(local, reports)
    logs = [local.log, *etcd_logs(local, reports).values()]
    offline = (
        "stop all members, and follow docs/guides/migration.md#the-offline-import with the"
        f" directories of {', '.join(sorted(log.name for log in logs))}"
    )
    match reason.cause:
        case Cause.ETCD_MEMBERS_MISSING:
            missing = "; ".join(f"{url} ({_describe(reports[url])})" for url in reason.peers)
            risk = "" if covers_all_quorums(latest, logs) else ", but they may lack writes"
            return (
                "all of etcd's members must compare their logs; stop etcd and start vard-http at"
                f" {missing}. The way to go on without them is `vard-http import`: {offline}{risk}"
            )
        case Cause.ETCD_LOGS_IN_DOUBT:
            doubts = "; ".join(f"{log.name}: {_doubt(log)}" for log in logs if not log.is_usable)
            return (
                f"etcd's files may lack acknowledged writes ({doubts}). If etcd has crashed, let it"
                " serve again and stop it with SIGTERM. If the files are damaged, take that risk"
                f" with `vard-http import --allow-loss`: {offline}"
            )
        case Cause.ETCD_SUPERSEDED:
            return (
                f"the member at {reason.peers[0]} already has data of its own, and cannot take"
                f" over etcd's files in {local.directory}: they have changed since, or this member"
                " has used them before. To continue with that member's data,"
                f" {_drop_etcd(local.directory)}: this member then repairs itself, or logs how to"
                " replace it. To continue with etcd's, stop all members, and move vard.db* away on"
                " each"
            )
        case Cause.OTHERS_AHEAD:
            return (
                f"--force-new-cluster would lose writes, because {latest.name} has a later log;"
                " remove that setting. To abandon those writes, stop the other members first"
            )
        case Cause.REMOVED_FROM_ETCD:
            return (
                f"{local.directory} is the directory of a member that was removed from etcd's"
                f" cluster; to use this machine again, {_drop_etcd(local.directory)}"
            )
        case _:
            return f"{latest.name} has the latest log, and imports it"


def explain_two_stores(data_dir: str) -> str:
    return (
        f"there are two stores: this server's in {data_dir}/vard.db, and etcd's in"
        f" {data_dir}/member, which it was not made from, or on which etcd has run since."
        " Each may have writes that the other lacks. To continue with this server's,"
        f" {_drop_etcd(data_dir)}. To continue with etcd's, stop all members, and move"
        f" {shell_word(data_dir)}/vard.db* away on each"
    )


def _drop_etcd(directory: str) -> str:
    return f"move {shell_word(directory)}/member away"


def _doubt(log: EtcdLog) -> str:
    return log.doubt or "its own log does not list it"


def _describe(report: Report | NoReport) -> str:
    if isinstance(report, NoReport):
        return str(report)
    return "it runs, but not on that member's files of etcd"

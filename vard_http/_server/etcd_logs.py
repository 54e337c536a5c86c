"""Compares the directories of etcd's members, for a start on them and for the offline import."""

from collections.abc import Sequence

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.directory import EtcdDirectory
from vard_http._config.identity import format_id
from vard_http._rejoin.reading import list_member
from vard_http._rejoin.report import EtcdLog
from vard_http._rejoin.start.from_etcd import covers_all_quorums, latest_of


def describe_log(etcd: EtcdDirectory, name: str) -> EtcdLog:
    """Returns the facts by which logs are compared. Raises TransferError and OSError."""
    cluster = etcd.read_cluster()
    voters = [id for id, member in cluster.members.items() if not member.learner]
    return EtcdLog(
        cluster_id=format_id(etcd.cluster_id),
        member_id=format_id(etcd.member_id),
        name=name,
        last_entry=(etcd.last.term, etcd.last.index),
        revision=etcd.revision,
        members=tuple(list_member(member, voters) for member in cluster.members.values()),
        removed=frozenset(map(format_id, cluster.removed)),
        fingerprint=etcd.files.fingerprint(),
        doubt=etcd.doubt,
    )


def choose_directory(
    directories: Sequence[EtcdDirectory], *, allow_loss: bool
) -> tuple[EtcdDirectory, list[str]]:
    """Returns the directory with the latest log, and notes for the operator.

    Raises TransferError if a member whose log is missing or in doubt may have had later writes,
    unless the caller has to `allow_loss`. Raises OSError.
    """
    logs = [describe_log(etcd, str(etcd.files.data_dir)) for etcd in directories]
    latest = latest_of(logs)
    for log in logs:
        if log.cluster_id != latest.cluster_id:
            raise TransferError(f"{log.name} and {latest.name} belong to different clusters")
    voters = sum(member.is_voter for member in latest.members)
    # A copy from `etcdctl backup` lists no members, and so has no peers to compare.
    is_certain = not voters or covers_all_quorums(latest, logs)
    if not is_certain:
        # A log that is in doubt may then be the one that lacks the least.
        latest = max(logs, key=lambda log: (log.last_entry, log.is_usable, log.member_id))
    chosen = directories[logs.index(latest)]
    notes = [f"{latest.name} has the latest log"] if len(logs) > 1 else []
    # The import itself reports a doubt about the chosen log.
    if is_certain or latest.doubt:
        return chosen, notes
    risk = (
        f"{latest.name} may lack acknowledged writes: etcd has {voters} voting members, and it"
        f" takes the intact logs of {(voters + 1) // 2} to tell which has them all"
    )
    if not allow_loss:
        raise TransferError(
            f"{risk}; give each member's directory with a --data-dir of its own, or take that risk"
            " with --allow-loss"
        )
    return chosen, [*notes, f"warning: {risk}"]

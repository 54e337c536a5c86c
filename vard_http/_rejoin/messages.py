"""Says why a member waits or exits, and what to do. Nothing decides by these texts."""

from pathlib import Path
from typing import Final

from vard_http._peer.handshake import TOO_OLD
from vard_http._rejoin.report import ListedMember, Reports, responses
from vard_http._rejoin.start.facts import (
    BackupsUnknown,
    Data,
    Flags,
    NewerBackup,
    NoData,
    Stored,
)
from vard_http._rejoin.start.outcomes import Cause, Exit, Proof, Reason
from vard_http._rejoin.start.without_data import find_used_id
from vard_http._replica.cluster.incarnation import describe_incarnation, describe_peers
from vard_http._replica.cluster.join import already_bootstrapped
from vard_http._replica.errors import OtherIncarnation, StartError, add_command
from vard_http._storage.notes import NOTES
from vard_http._storage.unfinished_restore import UNFINISHED_RESTORE
from vard_http._util.shell import shell_line, shell_word

_FORCE_AGAIN: Final = "restart it once without that setting, and then with it"

_TEXTS: Final = {
    Cause.UNDECIDED: "the other members have yet to respond",
    Cause.RESTORE_UNFINISHED: (
        "a restore or an import into {flags.data_dir} has not finished; run that command again. To"
        " start without its data, delete {restore_mark}"
    ),
    Cause.FOUNDER_REMOVED: (
        "the member has been permanently removed from the cluster, according to the one at {peers};"
        " add it with `{add} --promote`, and start it with the settings that this prints"
    ),
    Cause.PEER_HAS_DATA: (
        "cluster ID mismatch: the flags describe a new cluster, but the member at {peers} has or"
        " had data. If this member belongs to that cluster, give it"
        " --initial-cluster-state=existing; otherwise correct --initial-cluster"
    ),
    Cause.NOT_FOUNDED_YET: "the member at {peers} has not founded the cluster yet; see its log",
    Cause.FOUNDERS_SILENT: "a first start needs all members; no response from {silent}",
    Cause.FOUNDERS_DIFFER: "the members differ in --initial-cluster or --initial-cluster-token",
    Cause.UNLISTED_MEMBER: (
        "a member that is not in --initial-cluster has data and knows this one; list all present"
        " members there"
    ),
    Cause.BACKUPS_OF_PEER: (
        "the member at {peers} may have backups of this cluster; its log has the choices"
    ),
    Cause.NOT_RESTORED_YET: "{flags.restorer} has to restore the backup first",
    Cause.PEERS_HAVE_ETCD_DATA: (
        "the member at {peers} has etcd's data, but {flags.data_dir} has none; give this member the"
        " --data-dir that its etcd had, or see the log of that one"
    ),
    Cause.NO_PEERS: (
        "--initial-cluster has no other member; list all present members there. If this is the only"
        " one, stop it and put its vard.db back. If that is lost, move the data directory away, and"
        " restore a backup or start over with --initial-cluster-state=new"
    ),
    Cause.LEADER_SILENT: (
        "no leader with a quorum has responded; start the other members with --auto-rejoin, and"
        " check the network and the peer certificates; no response from {silent}"
    ),
    Cause.ELECTION: "the other members have not elected a leader yet",
    Cause.QUORUM_LOST: (
        "the other members have no quorum, because too many have lost their data; restore a backup,"
        " or start the member at {peers} once with --force-new-cluster{if_flag_is_set}"
    ),
    Cause.ALL_DATA_LOST: "no other member has usable data; restore a backup",
    Cause.NOT_ADDED: (
        "the cluster has no member with these --initial-advertise-peer-urls; if it was removed, add"
        " it with `{add} --promote`, one member at a time"
    ),
    Cause.LEADER_DOES_NOT_REPAIR: "the leader runs without --auto-rejoin; set it on all members",
    Cause.OLD_ID_LISTED: "the leader has not removed this member's old ID yet",
    Cause.DUPLICATE: (
        "{rejection}, so this is a second process with its settings; correct --name and"
        " --initial-advertise-peer-urls"
    ),
    Cause.FLAG_LEFT_SET: (
        "ignoring --force-new-cluster, because it acts once and may be left from an earlier start;"
        f" remove that setting. To force this member again, {_FORCE_AGAIN}"
    ),
    Cause.CLUSTER_WORKS: (
        "ignoring --force-new-cluster, because the cluster has a quorum; remove that setting. To"
        f" abandon the others' data and keep this member's, stop them, {_FORCE_AGAIN}"
    ),
    Cause.OTHERS_AHEAD: (
        "ignoring --force-new-cluster, because the other members may have committed writes that"
        " this one lacks; remove that setting, and repair their disks, which hang or are full. To"
        f" abandon those writes, stop the others, {_FORCE_AGAIN}"
    ),
    Cause.OTHERS_TOO_OLD: (
        "ignoring --force-new-cluster, because the cluster may work without this member; remove"
        f" that setting. The member at {{peers}} {TOO_OLD}. To abandon the others' data and keep"
        f" this member's, stop them, {_FORCE_AGAIN}"
    ),
    Cause.PEER_TOO_OLD: f"the member at {{peers}} {TOO_OLD}",
    Cause.OTHER_INCARNATION: (
        "this member has data of {ours}, but {theirs}; it accepts only its own incarnation"
    ),
    Cause.DIVERGED: (
        "this member and the one at {peers} have committed different entries, as after disks were"
        " set back to different moments; start the remaining members, or stop all and start the one"
        " with the data that you want once with --force-new-cluster"
    ),
    Cause.RESTORED_ALONE: (
        "{flags.data_dir} was restored as a cluster of one member, but --initial-cluster has"
        " {size}; restore all of them with that --initial-cluster, or replace only this one with"
        " `vardctl member remove` and `vardctl member add`"
    ),
    Cause.ADDRESSES_DIFFER: (
        "no member responds, and the peer URLs in the flags differ from the stored ones, {peers},"
        " which are the ones in use. If most members have new addresses, stop all, run `{back_up}`"
        " on each, and restore the backup with the highest term and index on all, with the new"
        " --initial-cluster (docs/guides/operations.md#new-addresses)"
    ),
    Cause.LEARNER_VOTES: (
        "the member at {peers} is listed as a learner, but an earlier version has made it a voter;"
        " start it, or if that is impossible, start one member once with --force-new-cluster"
    ),
}
_DIVERGED: Final = (
    "other members have committed different entries, as after their disks were set back to an"
    " earlier moment"
)
_FOUNDED_AGAIN: Final = (
    "members that --initial-cluster omits know this one from an earlier incarnation, so it has lost"
    " its first disk and started empty"
)


def explain(reason: Reason, local: NoData | Stored, flags: Flags, reports: Reports) -> str:
    if reason.cause is Cause.BACKUPS and isinstance(local, NoData):
        return _explain_backups(local, flags)
    if reason.cause is Cause.BESIDE_ETCDS_COPY and isinstance(local, NoData):
        return _explain_etcds_copy(Path(local.etcds_copy))
    if reason.cause is Cause.NOT_ADDED and flags.auto_resize:
        return "the leader has not added this member yet"
    peers = [report for url, report in responses(reports).items() if url in reason.peers]
    is_flag_set = any(report.has_force_flag for report in peers)
    return _TEXTS[reason.cause].format(
        flags=flags,
        size=len(flags.initial_cluster),
        peers=", ".join(reason.peers),
        silent=", ".join(f"{url} ({reports.get(url)})" for url in reason.peers),
        rejection="".join(report.rejection for report in peers),
        ours=_ours(local),
        theirs=_theirs(reason, reports),
        add=add_command(flags.name, flags.peer_urls),
        restore_mark=Path(flags.data_dir, UNFINISHED_RESTORE),
        back_up=_backup_command(flags),
        if_flag_is_set=f"; as it still runs with the flag, {_FORCE_AGAIN}" if is_flag_set else "",
    )


def _explain_etcds_copy(path: Path) -> str:
    copy, member = shell_word(str(path)), shell_word(str(path.with_name("member")))
    return (
        f"this member has no vard.db, and will not start empty beside etcd's old files in {path}."
        " Put its vard.db* back if you have them. If its cluster still runs, replace the member"
        " (docs/guides/operations.md#members). To import etcd's data again, without any later"
        f" write, stop all members, move vard.db* away, and run `rm -f {member} && mv {copy}"
        f" {member}` on each. To start without that data, move {copy} away"
    )


def _explain_backups(local: NoData, flags: Flags) -> str:
    if isinstance(local.backups, BackupsUnknown):
        return (
            f"a new cluster first looks for its own backups in {flags.backup_dir}, but"
            f" {local.backups.reason}; make that location readable, or start once without"
            " --backup-dir if this cluster has never had data"
        )
    assert isinstance(local.backups, NewerBackup)
    source = shell_line(local.backups.restore_arguments)
    if flags.auto_resize:
        restore = f"give --initial-restore (startFromSnapshot in the chart) the source `{source}`"
    else:
        members = (f"{name}={url}" for name, urls in flags.initial_cluster.items() for url in urls)
        target = shell_line(
            [
                "--data-dir",
                flags.data_dir,
                "--name",
                flags.name,
                "--initial-cluster",
                ",".join(members),
            ]
        )
        restore = (
            f"stop all members, and run `vard-http restore {source} {target}` on each, with its own"
            " name and directory but the same backup"
        )
    state = "from an older state than" if flags.restorer else "empty beside"
    return (
        f"this cluster would start {state} what may be its own backup of {local.backups.time} in"
        f" {flags.backup_dir}. If the volumes still exist, mount them and restart. To continue from"
        f" that backup, {restore}. To start all the same, give all members another --backup-dir"
    )


def exit_error(outcome: Exit, local: NoData | Stored, flags: Flags, reports: Reports) -> StartError:
    ours = _ours(local)
    theirs = _theirs(outcome, reports)
    match outcome.cause, local:
        case Cause.ALREADY_BOOTSTRAPPED, NoData() as empty:
            member = find_used_id(empty, responses(reports)[outcome.peers[0]])
            assert member is not None
            return already_bootstrapped(int(member, 16), flags.name, flags.initial_cluster)
        case Cause.OTHER_MEMBER, Data(owner=ListedMember() as owner):
            return StartError(
                f"{flags.data_dir} is the directory of another member, {owner.name} at"
                f" {', '.join(owner.peer_urls)}, and members cannot share one. Leave {owner.name}"
                " in the cluster. Move this directory away, and start this member on its own"
                " directory, or if that is lost on an empty one: it then repairs itself, or logs"
                f" how to replace it. Only if {owner.name} has moved here and no longer runs"
                f" elsewhere, give it --name={shell_word(owner.name)} and that peer URL. To use"
                " another URL, which needs a quorum, first remove the member that has it now, if"
                f" any, and run `vardctl member update {owner.id} URL`"
            )
        case Cause.OTHER_INCARNATION, _:
            return OtherIncarnation(flags.data_dir, ours, theirs)
        case Cause.RESTORED_BESIDE_CLUSTER, _:
            return OtherIncarnation(flags.data_dir, "a restored backup", theirs)
        case Cause.SUPERSEDED, Data(superseded_by=stored):
            theirs = theirs or f"there is {describe_incarnation(stored)}"
            theirs += ", which has removed this member"
            go_back = (
                f"stop the members of that incarnation, delete {NOTES} on those of this one, and"
                " start them"
            )
            return OtherIncarnation(flags.data_dir, ours, theirs, _choices(flags, go_back, ""))
        case Cause.DIVERGED | Cause.FOUNDED_AGAIN as cause, Data(member_id=me):
            theirs = _FOUNDED_AGAIN if cause is Cause.FOUNDED_AGAIN else _DIVERGED
            force = "stop the others, and start this member once with --force-new-cluster"
            remove = f"`vardctl member remove {me}` and "
            return OtherIncarnation(flags.data_dir, ours, theirs, _choices(flags, force, remove))
        case _:
            return StartError(explain(outcome, local, flags, reports))


def _choices(flags: Flags, keep_ours: str, remove: str) -> str:
    if flags.auto_resize or (flags.auto_rejoin and remove):
        join = "start this member"
    else:
        join = (
            f"run {remove}`{add_command(flags.name, flags.peer_urls)} --promote`, and start this"
            " member with the settings that this prints"
        )
    return (
        f"It may have the only copy of some writes, which `{_backup_command(flags)}` saves. To"
        f" continue with this data, {keep_ours}. To continue with theirs, move this directory away"
        f" once they serve; then {join}"
    )


def describe_loss(proof: Proof, local: Data, acknowledged: int) -> str:
    _, last_index = local.log.last_entry
    texts = {
        Proof.NEW_DIRECTORY: "it has already been bootstrapped, but its directory is new",
        # It must differ from that of 0.9.0; see `OutdatedNote.is_about_first_run_by_0_9`.
        Proof.OTHER_FIRST_RUN: "it has run before, but on another directory",
        Proof.LOG_TOO_SHORT: (
            f"it has acknowledged entry {acknowledged}, but its log ends at {last_index}"
        ),
        Proof.REPLACED: "another member has replaced it",
    }
    what = "lost its data" if local.is_new else "started from an earlier copy of its data"
    return f"member {local.member_id} has {what}: {texts[proof]}"


def _backup_command(flags: Flags) -> str:
    return shell_line(["vard-http", "backup", "--data-dir", flags.data_dir, "FILE"])


def _ours(local: NoData | Stored) -> str:
    return describe_incarnation(
        local.incarnation if isinstance(local, NoData) else local.claim.incarnation
    )


def _theirs(reason: Reason, reports: Reports) -> str:
    peers = responses(reports).items()
    return describe_peers(
        {url: report.claim.incarnation for url, report in peers if url in reason.peers}
    )

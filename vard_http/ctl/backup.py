"""`backup`: of a running node to a file, or of a data directory to another one."""

from collections.abc import Sequence
from pathlib import Path

from vard_http.ctl.console import Exit, Failed, complain, failed
from vard_http.ctl.options import go_command
from vard_http.ctl.session import Session


@go_command("backup [FILE]")
def backup(
    session: Session,
    data_dir: str,
    wal_dir: str,
    backup_dir: str,
    backup_wal_dir: str,
    arguments: Sequence[str],
) -> None:
    """Write all that a cluster holds to FILE, or make a data directory of another one.

    With FILE a running node is asked for all it holds: keys, hidden ones too, users, roles and the
    last events. `vard-http restore` makes a new cluster of FILE.

    With --data-dir and --backup-dir nothing is asked over the network, as with etcdctl. What is
    made begins a new cluster of one member. It has the data of both APIs in one file, and no
    log apart from that.
    """
    from vard_http.transfer import TransferError  # the server's code, which others do without
    from vard_http.transfer.backup import back_up_node
    from vard_http.transfer.new_cluster import copy_directory

    if backup_wal_dir:
        reason = "--backup-wal-dir is not for vard_http: it has nothing to put there"
        raise Failed(Exit.BAD_ARGUMENTS, reason)
    if arguments and not data_dir and not backup_dir:
        file = Path(arguments[0])
        try:
            head = back_up_node(session.client, file, lambda size: None)
        except (TransferError, OSError) as error:
            raise failed(Exit.SERVER_ERROR, error) from error
        complain(f"{file}: index {head.etcd_index}, {file.stat().st_size} bytes")
    elif data_dir and backup_dir and not arguments:
        wal = Path(wal_dir) if wal_dir else None
        try:
            for note in copy_directory(Path(data_dir), wal, Path(backup_dir)):
                complain(note)
        except (TransferError, OSError) as error:
            raise Failed(Exit.BAD_ARGUMENTS, str(error)) from error
    else:
        raise Failed(Exit.BAD_ARGUMENTS, "Give a FILE, or --data-dir and --backup-dir")

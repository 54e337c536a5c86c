"""`vardctl backup`, for a running member or a stopped data directory."""

from collections.abc import Sequence
from pathlib import Path

import click

from vard_http.ctl.goflags import GoCommand
from vard_http.ctl.options import positional
from vard_http.ctl.output.console import CommandError, ExitCode, command_error, echo_error
from vard_http.ctl.session import Session, pass_session


@click.command(cls=GoCommand)
@click.option(
    "--data-dir", metavar="DIR", default="", help="Data directory of a stopped member or etcd."
)
@click.option("--wal-dir", metavar="DIR", default="", help="That etcd's WAL directory, if any.")
@click.option("--backup-dir", metavar="DIR", default="", help="The data directory to create.")
@click.option("--backup-wal-dir", metavar="DIR", default="", help="Not supported: see above.")
@click.option(
    "--with-v3", is_flag=True, expose_value=False, help="No effect: v3 data is always included."
)
@positional("[FILE]")
@pass_session
def backup(
    session: Session,
    data_dir: str,
    wal_dir: str,
    backup_dir: str,
    backup_wal_dir: str,
    arguments: Sequence[str],
) -> None:
    """Back up a cluster to FILE, or copy a data directory.

    With FILE, a running member sends all data of both APIs: keys, leases, users, roles and the key
    history. `vard-http restore` creates a new cluster from FILE.

    With --data-dir and --backup-dir, the copy is made offline, as with etcdctl. It starts a new
    one-member cluster. The data of both APIs is in one file, and there is no separate WAL.
    """
    # These import the server's code, which would slow down `vardctl --help`.
    from vard_http.backup import TransferError
    from vard_http.backup.download import back_up_member
    from vard_http.backup.new_cluster import copy_directory

    if backup_wal_dir:
        reason = "--backup-wal-dir is not supported: vard_http has no separate WAL directory"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
    if arguments and not data_dir and not backup_dir:
        file = Path(arguments[0])
        try:
            header = back_up_member(session.client, file, lambda size: None)
        except (TransferError, OSError) as error:
            raise command_error(ExitCode.SERVER_ERROR, error) from error
        echo_error(f"{file}: index {header.etcd_index}, {file.stat().st_size} bytes")
    elif data_dir and backup_dir and not arguments:
        wal = Path(wal_dir) if wal_dir else None
        try:
            for note in copy_directory(Path(data_dir), wal, Path(backup_dir)):
                echo_error(note)
        except (TransferError, OSError) as error:
            raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error
    else:
        raise CommandError(ExitCode.BAD_ARGUMENTS, "Give a FILE, or --data-dir and --backup-dir")

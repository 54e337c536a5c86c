"""`vardctl backup`, for a running member or a stopped data directory."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click

from vard_http._command_line.json_output import write_json
from vard_http._command_line.words import reject_unused
from vard_http._util.shell import shell_line
from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.options import positional
from vard_http._vardctl.output.console import CommandError, ExitCode, command_error, echo_error
from vard_http._vardctl.session import Session, pass_session
from vard_http.client import v3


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
@click.option(
    "--recipient",
    "recipient_keys",
    multiple=True,
    metavar="age1...",
    help="Encrypt FILE to this public key. May be repeated.",
)
@positional("[FILE]")
@pass_session
def backup(
    session: Session,
    data_dir: str,
    wal_dir: str,
    backup_dir: str,
    backup_wal_dir: str,
    recipient_keys: Sequence[str],
    arguments: Sequence[str],
) -> None:
    """Back up a cluster to FILE, or copy a data directory.

    With FILE, a running member sends all data of both APIs: keys, leases, users, roles and the key
    history. `vard-http restore` creates a new cluster from FILE. FILE may be s3://BUCKET/KEY. In a
    directory, or below s3://BUCKET/PREFIX/, it gets a new name. Of an etcd, it saves a v3 snapshot,
    as `etcdctl snapshot save` does.

    With --data-dir and --backup-dir, the copy is made offline, as with etcdctl. It starts a new
    one-member cluster. The data of both APIs is in one file, and there is no separate WAL.
    """
    # These import the server's code, which would slow down `vardctl --help`.
    from vard_http._backup import TransferError
    from vard_http._backup.locations.address import is_url, open_location

    if backup_wal_dir:
        reason = "--backup-wal-dir is not supported: vard_http has no separate WAL directory"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
    if arguments and not data_dir and not backup_dir:
        reject_unused("without --data-dir", "wal_dir")
        try:
            _download(session, arguments[0], recipient_keys)
        except (TransferError, OSError) as error:
            raise command_error(ExitCode.SERVER_ERROR, error) from error
    elif data_dir and backup_dir and not arguments:
        from vard_http._backup.new_cluster import copy_directory

        if recipient_keys or is_url(backup_dir):
            raise CommandError(
                ExitCode.BAD_ARGUMENTS,
                "A data directory cannot be encrypted or in a bucket: use"
                " `vard-http backup --data-dir DIR FILE`",
            )
        try:
            open_location(backup_dir)  # It rejects a mistyped path or bucket.
        except TransferError as error:
            raise CommandError(ExitCode.BAD_ARGUMENTS, f"--backup-dir: {error}") from error
        wal = Path(wal_dir) if wal_dir else None
        try:
            for note in copy_directory(Path(data_dir), wal, Path(backup_dir)):
                echo_error(note)
        except (TransferError, OSError) as error:
            raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error
        write_json({"data_dir": backup_dir})
    else:
        got = f"; got both a directory and {shell_line(arguments)}" if arguments else ""
        reason = f"Give a FILE, or --data-dir and --backup-dir{got}"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)


def _download(session: Session, file: str, recipient_keys: Sequence[str]) -> None:
    """Saves and describes the file. Raises TransferError, OSError and ClientError."""
    from vard_http._backup.download import NoBackupEndpoint, download_backup
    from vard_http._backup.locations.encryption import Recipients
    from vard_http._backup.locations.saving import (
        file_address,
        save_backup,
        save_etcd_snapshot,
    )

    recipients = Recipients(recipient_keys)
    address = file_address(file, recipients)
    try:
        saved = download_backup(session.client, partial(save_backup, address, recipients))
    except NoBackupEndpoint as error:
        if address != file:  # A generated name would pass the snapshot off as one of our backups.
            reason = f"{error} A snapshot of etcd needs a file name, such as etcd.db."
            raise command_error(ExitCode.SERVER_ERROR, reason) from error
        from vard_http._migration.v3_server import V3Server

        try:
            snapshot = V3Server(session.v3).snapshot(error.endpoint)
        except v3.V3Missing:
            raise error from None
        size = save_etcd_snapshot(file, recipients, snapshot)
        echo_error(f"{file}: a snapshot of etcd, {size} bytes; it has no v2 data")
        write_json({"file": file, "size": size})
    else:
        echo_error(str(saved))
        write_json(saved.to_json())

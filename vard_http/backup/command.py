"""The commands `vard-http backup`, `salvage`, `restore` and `import`."""

import getpass
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from vard_http.backup import archive, options
from vard_http.backup.bump import bump_revision
from vard_http.backup.download import back_up_member
from vard_http.backup.errors import TransferError
from vard_http.backup.etcd import read_data_directory, read_snapshot_file
from vard_http.backup.etcd.apply_rules import Release, parse_release
from vard_http.backup.new_cluster import ClusterPlan, make_data_directory, plan_cluster
from vard_http.backup.online import import_online
from vard_http.backup.options import ConnectionOptions
from vard_http.backup.salvage import salvage_member
from vard_http.backup.status import print_status
from vard_http.backup.stopped_member import read_member
from vard_http.backup.target_directory import prepare_target
from vard_http.client import Client, ClientError
from vard_http.config.identity import format_id
from vard_http.gocompat.govalues import parse_duration, parse_unsigned
from vard_http.statemachine.v2 import CommandError, StoreSnapshotError
from vard_http.storage import StorageError

_DEFAULT_ENDPOINT: Final = "http://127.0.0.1:2379"
_EXIT_INTERRUPTED: Final = 130
_EXPECTED_ERRORS: Final = (
    TransferError,
    ClientError,
    StorageError,
    StoreSnapshotError,
    CommandError,
    OSError,
)
"""These errors are reported in one line, without a traceback."""


def run_command(command: click.Command, arguments: Sequence[str]) -> int:
    """Runs a command and returns its exit status.

    The status is 0 on success, 1 on failure, 2 for invalid arguments and 130 after Ctrl-C.
    """
    name = f"vard-http {command.name}"
    try:
        # Command.main would turn Ctrl-C into click.Abort and print an extra line.
        with command.make_context(name, list(arguments)) as context:
            command.invoke(context)
    except click.exceptions.Exit as finished:  # --help was printed
        return finished.exit_code
    except click.ClickException as error:
        error.show()
        return error.exit_code
    except _EXPECTED_ERRORS as error:
        print_status(f"{name}: {error}")
        return 1
    except KeyboardInterrupt:
        print_status(f"{name}: interrupted")
        return _EXIT_INTERRUPTED
    return 0


@click.command("backup", context_settings=options.HELP_LAYOUT)
@click.argument("file", type=Path)
@click.option(
    "--endpoint", metavar="URL", help=f"Client URL of the member (default: {_DEFAULT_ENDPOINT})."
)
@click.option(
    "--data-dir", type=Path, metavar="DIR", help="Read the directory of a stopped member instead."
)
@click.option(
    "--reset-root",
    is_flag=True,
    help="Prompt for a new root password and store it in the backup. Needs --data-dir.",
)
@options.connection_options("connection")
@options.help_option
def backup(
    file: Path,
    endpoint: str | None,
    data_dir: Path | None,
    reset_root: bool,
    connection: ConnectionOptions,
) -> None:
    """Write a consistent backup of all of a member's data to FILE."""
    if endpoint and data_dir:
        raise click.UsageError("--endpoint is not allowed with --data-dir")
    password = ""
    if reset_root:
        if data_dir is None:
            raise TransferError("--reset-root needs access to the member's disk: give --data-dir")
        password = getpass.getpass("New password for root: ")
        if not password:
            raise TransferError("the new password of root is empty")
    if data_dir is not None:
        content = read_member(data_dir, password.encode())
        parts = archive.write_archive(content.header, content.chunks())
        header = archive.save_verified(file, parts, _show_progress)
    else:
        url = endpoint or _DEFAULT_ENDPOINT
        client = connection.make_client(Client, url, connection.read_login())
        header = back_up_member(client, file, _show_progress)
    _report_backup(file, header)


@click.command("salvage", context_settings=options.HELP_LAYOUT)
@click.argument("file", type=Path)
@click.option(
    "--data-dir", type=Path, required=True, metavar="DIR", help="Directory of a stopped member."
)
@click.option(
    "--allow-gaps",
    is_flag=True,
    help="Save everything that is intact, even if earlier writes are lost.",
)
@options.help_option
def salvage(file: Path, data_dir: Path, allow_gaps: bool) -> None:
    """Write what is consistent in a damaged data directory to the new backup FILE.

    The command says what may be missing, and does not change the directory. It needs twice the
    directory's size beside FILE. `vard-http restore` creates a new cluster from FILE.
    """
    if file.exists():
        raise TransferError(f"{file} exists, and may be the better backup; give another name")
    if not file.parent.is_dir() or file.resolve().is_relative_to(data_dir.resolve()):
        raise TransferError(f"{file} must be in an existing directory outside of {data_dir}")
    content = salvage_member(data_dir, file.parent, allow_gaps=allow_gaps)
    for note in content.notes:
        print_status(note)
    parts = archive.write_archive(content.header, content.chunks())
    _report_backup(file, archive.save_verified(file, parts, _show_progress))


def _show_progress(size: int) -> None:
    print_status(f"{size >> 20} MiB", transient=True)


def _report_backup(file: Path, header: archive.Header) -> None:
    print_status(
        f"{file}: cluster {format_id(header.cluster_id)} at index {header.etcd_index}"
        f" (Raft index {header.raft_index}, term {header.raft_term}), {file.stat().st_size} bytes"
    )


@click.command("restore", cls=options.GoFlagsCommand, context_settings=options.HELP_LAYOUT)
@click.argument("file", type=Path)
@click.option(
    "--data-dir",
    type=Path,
    metavar="DIR",
    help="Data directory to create. It may exist if it is empty (default: NAME.vard).",
)
@options.name_option
@options.initial_cluster_option
@options.initial_cluster_token_option
@click.option(
    "--initial-advertise-peer-urls",
    "peer_urls",
    default="",
    metavar="URL,...",
    help="Peer URLs of this member (default: those in --initial-cluster).",
)
@click.option(
    "--bump-revision",
    "bump",
    type=parse_unsigned,
    default="0",
    metavar="N",
    help="Add N to the v3 revision, so that it does not go back. Needs --mark-compacted.",
)
@click.option(
    "--mark-compacted",
    is_flag=True,
    help="Compact at the raised revision, so that watchers read their keys again.",
)
@click.option(
    "--skip-hash-check", is_flag=True, help="Accept a snapshot of etcd whose checksum is wrong."
)
@click.option("--wal-dir", metavar="DIR", help="No effect: the log is in the data directory.")
@options.ignored_option("--initial-memory-map-size", type=parse_unsigned, metavar="BYTES")
@options.ignored_option("--timeout", type=parse_duration, metavar="DURATION")
@options.ignored_option("-w", "--write-out", metavar="FORMAT")
@options.help_option
def restore(
    *,
    file: Path,
    data_dir: Path | None,
    name: str,
    initial_cluster: str,
    initial_cluster_token: str,
    peer_urls: str,
    bump: int,
    mark_compacted: bool,
    skip_hash_check: bool,
    wal_dir: str | None,
) -> None:
    """Create the data directory for one member of a new cluster from the backup in FILE.

    FILE is a backup of vard-http, or was written by `etcdctl snapshot save`. The options are those
    of `etcdutl snapshot restore`, and `vard-http snapshot restore` is the same command.
    """
    if bool(bump) != mark_compacted:
        raise click.UsageError("--bump-revision needs --mark-compacted, and the other way round")
    if wal_dir:
        print_status("--wal-dir has no effect: the log is in the data directory")
    data_dir = data_dir or Path(f"{name}.vard")
    prepare_target(data_dir)
    with file.open("rb") as opened:
        is_archive = opened.read(len(archive.MAGIC)) == archive.MAGIC
    if is_archive:
        content = archive.read_backup(file)
    else:
        content = read_snapshot_file(file, data_dir, skip_hash_check=skip_hash_check)
    if bump:
        content = bump_revision(content, bump)
    plan = plan_cluster(name, initial_cluster, initial_cluster_token, content, peer_urls)
    _create_member(data_dir, plan, content)


@click.command("import", context_settings=options.HELP_LAYOUT)
@click.option("--from", "source_url", metavar="URL", help="Client URL to read from.")
@click.option("--to", "target_url", metavar="URL", help="Client URL to write to.")
@options.hidden_option
@options.overwrite_option
@click.option("--follow", is_flag=True, help="Keep copying changes of v2 keys until interrupted.")
@options.connection_options("source_options", "from-")
@options.connection_options("target_options", "to-")
@click.option(
    "--data-dir", type=Path, metavar="DIR", help="etcd's data directory, which is not modified."
)
@click.option("--wal-dir", type=Path, metavar="DIR", help="etcd's WAL directory, if it had one.")
@click.option(
    "--etcd-version",
    type=parse_release,
    metavar="X.Y.Z",
    help="Version of that etcd. Without it, the command warns if the result depends on it.",
)
@click.option("--into", type=Path, metavar="DIR", help="Data directory to create.")
@options.name_option
@options.initial_cluster_option
@options.initial_cluster_token_option
@options.help_option
def import_(
    *,
    source_url: str | None,
    target_url: str | None,
    hidden: Sequence[str],
    overwrite: bool,
    follow: bool,
    source_options: ConnectionOptions,
    target_options: ConnectionOptions,
    data_dir: Path | None,
    wal_dir: Path | None,
    etcd_version: Release | None,
    into: Path | None,
    name: str,
    initial_cluster: str,
    initial_cluster_token: str,
) -> None:
    """Import the v2 and v3 data of an etcd.

    --from and --to copy from a running etcd into a running cluster. --data-dir and --into convert
    the directory of a stopped etcd; the options from --data-dir on apply only to that.
    """
    if source_url and target_url and not (data_dir or into):
        import_online(
            source_url,
            source_options,
            target_url,
            target_options,
            hidden=hidden,
            overwrite=overwrite,
            follow=follow,
        )
    elif data_dir and into and not (source_url or target_url):
        prepare_target(into)
        content = read_data_directory(data_dir, wal_dir, into, etcd_version)
        plan = plan_cluster(name, initial_cluster, initial_cluster_token, content)
        _create_member(into, plan, content)
    else:
        raise click.UsageError("give --from and --to, or --data-dir and --into")


def _create_member(data_dir: Path, plan: ClusterPlan, content: archive.Content) -> None:
    """Creates the data directory of a new cluster's member and reports the result."""
    for note in content.notes:
        print_status(note)
    make_data_directory(data_dir, plan, content)
    print_status(
        f"{data_dir}: {plan.identity}, one of {len(plan.members)}, at index {content.store.index}"
    )


COMMANDS: Final = {"backup": backup, "salvage": salvage, "restore": restore, "import": import_}

"""The commands `vard-http backup`, `salvage`, `restore` and `import`."""

import math
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from itertools import repeat
from pathlib import Path
from typing import Final

import click
import msgspec

from vard_http._backup import archive, options
from vard_http._backup.alarms import alarms_in, describe_alarm
from vard_http._backup.bump import bump_revision
from vard_http._backup.download import download_backup
from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.apply_rules import Release, parse_release
from vard_http._backup.etcd.directory import open_directory
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._backup.locations.address import is_url, locate, require_no_hidden_location
from vard_http._backup.locations.encryption import Identities, Recipients
from vard_http._backup.locations.location import Location, StoredFile
from vard_http._backup.locations.saving import file_address, save_backup
from vard_http._backup.locations.transfer import Source
from vard_http._backup.new_cluster import (
    ClusterPlan,
    convert_directory,
    describe_position,
    plan_cluster,
    write_database,
)
from vard_http._backup.options import ConnectionOptions, read_password
from vard_http._backup.recovery.restore import read_state
from vard_http._backup.recovery.target import Target
from vard_http._backup.restore_options import restore_options
from vard_http._backup.restored_members import describe_other_members
from vard_http._backup.salvage import salvage_member
from vard_http._backup.status import print_status
from vard_http._backup.stopped_member import read_member
from vard_http._backup.target_directory import check_target, staged_directory
from vard_http._command_line.json_output import json_option
from vard_http._command_line.spellings import connection_option
from vard_http._command_line.words import is_given, reject_unused
from vard_http._config import Config, ConfigError, load
from vard_http._config.identity import format_id
from vard_http._migration.options import copy_options
from vard_http._migration.sides import Choices, Side
from vard_http._server.heap import tune_allocation
from vard_http._statemachine.bump import clock_offset
from vard_http.client import Client

_MEMBER_OPTIONS: Final = ("name", "initial_cluster_token", "peer_urls")
"""`restore` rejects these beside --config-file."""
_ONLINE_IMPORT_OPTIONS: Final = (
    *("hidden", "overwrite", "leave_out", "bump"),
    *options.connection_parameters("source_options"),
    *options.connection_parameters("target_options"),
)
_OFFLINE_IMPORT_OPTIONS: Final = (
    *("wal_dirs", "etcd_version", "allow_loss"),
    *("name", "initial_cluster", "initial_cluster_token"),
)


@click.command("backup")
@click.argument("file")
@connection_option(
    "endpoints",
    "endpoint",
    metavar="URL,...",
    help="Client URLs. The first that works sends the backup (default: those of vardctl).",
)
@click.option("--context", metavar="NAME", help="Use this context of vardctl.")
@click.option(
    "--data-dir",
    type=options.parse_path,
    metavar="DIR",
    help="Read the directory of a stopped member instead, without changing it.",
)
@click.option(
    "--reset-root",
    is_flag=True,
    help="Prompt for a new root password and store it in the backup. Needs --data-dir.",
)
@click.option(
    "--recipient",
    "recipient_keys",
    multiple=True,
    metavar="age1...",
    help="Encrypt to this public key. May be repeated.",
)
@options.connection_options("connection")
@options.help_option
@json_option
def backup(
    file: str,
    recipient_keys: Sequence[str],
    endpoint: str | None,
    context: str | None,
    data_dir: Path | None,
    reset_root: bool,
    connection: ConnectionOptions,
) -> dict[str, object]:
    """Write a consistent backup of all of a member's data to FILE.

    FILE may be s3://BUCKET/KEY. In a directory, or below s3://BUCKET/PREFIX/, it gets a new name.
    The cluster is the one that vardctl would use, with its variables and contexts.
    """
    if (endpoint or context) and data_dir:
        flag = "--endpoints" if endpoint else "--context"
        raise click.UsageError(f"{flag} is not allowed with --data-dir")
    if data_dir:
        reject_unused("with --data-dir", *options.connection_parameters("connection"))
    recipients = Recipients(recipient_keys)
    address = file_address(file, recipients)
    save = partial(save_backup, address, recipients)
    password = ""
    if reset_root:
        if data_dir is None:
            raise TransferError("--reset-root needs access to the member's disk: give --data-dir")
        password = read_password("New password for root")
        if sys.stdin.isatty() and read_password("Repeat the new password") != password:
            raise TransferError("the passwords differ")
    if data_dir is not None:
        # The location of an encrypted backup must not see plaintext, even for a moment.
        scratch = None if is_url(address) or recipients.suffix else Path(address).parent
        content = read_member(data_dir, password.encode(), scratch=scratch)
        parts = archive.write_archive(content.header, content.chunks())
        saved = save(parts)
    else:
        saved = download_backup(connect(endpoint, context, connection), save)
    print_status(str(saved))
    return saved.to_json()


def connect(endpoints: str | None, context: str | None, connection: ConnectionOptions) -> Client:
    """Returns the client that vardctl would have with these options. Raises TransferError."""
    from vard_http._vardctl.main import session_for  # `restore` starts sooner without these.
    from vard_http._vardctl.output.console import CommandError

    login = connection.read_login()
    values = {
        "endpoints": endpoints,
        "context": context,
        "username": login and f"{login.name}:{login.password}",
        "password": connection.password,
        "ca_file": str(connection.ca_file or ""),
        "cert_file": str(connection.cert_file or ""),
        "key_file": str(connection.key_file or connection.cert_file or ""),
        "insecure_skip_tls_verify": not connection.verifies_server,
        "timeout": options.REQUEST_TIMEOUT_SECONDS,
        "total_timeout": math.inf,
    }
    try:
        return session_for(**{name: value for name, value in values.items() if value}).client
    except CommandError as error:
        raise TransferError(str(error).removeprefix("Error:  ")) from error


@click.command("salvage")
@click.argument("file", type=options.parse_path)
@click.option(
    "--data-dir",
    type=options.parse_path,
    required=True,
    metavar="DIR",
    help="Directory of a stopped member.",
)
@click.option(
    "--allow-gaps",
    is_flag=True,
    help="Save everything that is intact, even if earlier writes are lost.",
)
@options.help_option
@json_option
def salvage(file: Path, data_dir: Path, allow_gaps: bool) -> dict[str, object]:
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
    saved = save_backup(str(file), Recipients(), parts)
    print_status(str(saved))
    return saved.to_json()


@click.command("restore", cls=options.GoFlagsCommand)
@restore_options
def restore(
    *,
    file: str,
    to_revision: int | None,
    to_time: int | None,
    identity_files: Sequence[Path],
    cluster: str,
    config_file: Path | None,
    data_dir: Path | None,
    name: str,
    initial_cluster: str,
    initial_cluster_token: str,
    peer_urls: str,
    bump: int,
    mark_compacted: bool | None,
    discard_v2: bool,
    skip_hash_check: bool,
    wal_dir: str | None,
) -> dict[str, object]:
    """Create the data directory for one member of a new cluster from the backup in FILE.

    FILE is a backup of vard-http, or was written by `etcdctl snapshot save`. It may also be a
    backup location, a directory or s3://BUCKET/PREFIX/, whose newest state is the default.

    It takes the options of `etcdutl snapshot restore`. `vard-http snapshot restore` is the same
    command, but like etcd's it raises no counter by default.
    """
    if mark_compacted not in (None, bool(bump)):
        raise click.UsageError("a revision is marked compacted if and only if it is bumped")
    if to_revision is not None and to_time is not None:
        raise click.UsageError("--to-revision is not allowed with --to-time")
    if wal_dir:
        print_status("--wal-dir has no effect: the log is in the data directory")
    members = initial_cluster
    if config_file is not None:
        config = _read_config(config_file, needs_members=not initial_cluster)
        data_dir = data_dir or _absolute_data_dir(config, config_file)
        name, peer_urls = config.name, ",".join(config.initial_advertise_peer_urls)
        members = initial_cluster or _format_members(config)
    data_dir = data_dir or Path(f"{name}.vard")
    check_target(data_dir)
    tune_allocation()
    identities = Identities(identity_files)
    location, stored = locate_backup(file)
    source = Source(location, identities)
    target = Target(to_revision, to_time)
    with staged_directory(data_dir) as staging:
        content = read_state(
            source, stored, target, cluster, data_dir, skip_hash_check=skip_hash_check
        )
        if content.lacks_v2 and not discard_v2:
            raise TransferError(
                f"{file} lacks v2's keys and users, because it was not saved by v2's root;"
                " restore a file of `vardctl backup`, or give --discard-v2"
            )
        if bump:
            content = bump_revision(content, bump)
        plan = plan_cluster(name, members, initial_cluster_token, content, peer_urls)
        difference = describe_other_members(plan, content)
        if difference and config_file is not None and not initial_cluster:
            raise TransferError(
                f"{config_file} lists {members}, but {difference}. Add that option to this command,"
                " or another list of the new cluster's members, and use the same on every machine"
            )
        for note in filter(None, (*content.notes, difference)):
            print_status(note)
        plan = msgspec.structs.replace(plan, clock_offset=clock_offset(bump))
        write_database(staging, plan, content)
    document = _report_member(data_dir, plan, content.revision, content.store.index)
    for alarm in alarms_in(content.applier_chunks):
        print_status(f"warning: the data has the {describe_alarm(alarm)}")
    return document


def _read_config(config_file: Path, *, needs_members: bool) -> Config:
    """Returns a member's settings. Raises TransferError.

    The file's token is not used, because it would give the new members the IDs of the old ones.
    """
    for option in click.get_current_context().command.params:
        if option.name in _MEMBER_OPTIONS and is_given(option.name):
            raise click.UsageError(f"{option.opts[0]} is not allowed with --config-file")
    try:
        config = load([f"--config-file={config_file}"], {})
    except ConfigError as error:
        raise TransferError(str(error)) from error
    if needs_members and config.uses_discovery:
        raise TransferError(
            f"{config_file} does not list the members, because it uses discovery; add"
            " --initial-cluster"
        )
    return config


def _absolute_data_dir(config: Config, config_file: Path) -> Path:
    if not Path(config.data_dir).is_absolute():
        raise TransferError(
            f"the data-dir of {config_file} is relative, so it depends on the member's working"
            f" directory; add --data-dir with the path of {config.data_dir} in that directory"
        )
    return Path(config.data_dir)


def _format_members(config: Config) -> str:
    members = config.initial_cluster.items()
    return ",".join(f"{name}={url}" for name, urls in members for url in urls)


@click.command("import")
@click.option("--from", "source_url", metavar="URL", help="Client URL to read from.")
@click.option("--to", "target_url", metavar="URL", help="Client URL to write to.")
@copy_options
@click.option(
    "--data-dir",
    "data_dirs",
    type=options.parse_path,
    multiple=True,
    metavar="DIR",
    help="etcd's data directory, which is not modified. Repeat it for at least half of the members;"
    " the one with the latest log is imported.",
)
@click.option(
    "--wal-dir",
    "wal_dirs",
    type=options.parse_path,
    multiple=True,
    metavar="DIR",
    help="etcd's WAL directory, if it had one. Give one for each --data-dir.",
)
@click.option(
    "--etcd-version",
    type=parse_release,
    metavar="X.Y.Z",
    help="Version of that etcd. It is needed only if the result depends on it.",
)
@click.option(
    "--allow-loss",
    is_flag=True,
    help="Import what can be read of a directory that may lack acknowledged writes.",
)
@click.option("--into", type=options.parse_path, metavar="DIR", help="Data directory to create.")
@options.name_option
@options.initial_cluster_option
@options.initial_cluster_token_option
@options.help_option
@json_option
def import_(
    *,
    source_url: str | None,
    target_url: str | None,
    choices: Choices,
    source_options: ConnectionOptions,
    target_options: ConnectionOptions,
    data_dirs: Sequence[Path],
    wal_dirs: Sequence[Path],
    etcd_version: Release | None,
    allow_loss: bool,
    into: Path | None,
    name: str,
    initial_cluster: str,
    initial_cluster_token: str,
) -> dict[str, object]:
    """Import the v2 and v3 data of an etcd.

    --from and --to copy from a running etcd into a running cluster. --data-dir and --into convert
    the directories of a stopped etcd; the options from --data-dir on apply only to that.
    """
    # `restore` starts sooner without these.
    from vard_http._migration.online import import_online
    from vard_http._server.etcd_logs import choose_directory

    if source_url and target_url and not (data_dirs or into):
        reject_unused("with --from", *_OFFLINE_IMPORT_OPTIONS)
        source = Side.of(source_url, source_options)
        target = Side.of(target_url, target_options)
        import_online(source, target, choices)
        return {}
    if data_dirs and into and not (source_url or target_url):
        reject_unused("with --data-dir", *_ONLINE_IMPORT_OPTIONS)
        if wal_dirs and len(wal_dirs) != len(data_dirs):
            raise click.UsageError("give one --wal-dir for each --data-dir, or none")
        check_target(into)
        tune_allocation()
        with ExitStack() as locks:
            directories = [
                locks.enter_context(open_directory(EtcdFiles(data_dir, wal_dir)))
                for data_dir, wal_dir in zip(data_dirs, wal_dirs or repeat(None), strict=False)
            ]
            etcd, notes = choose_directory(directories, allow_loss=allow_loss)
            plan = plan_cluster(name, initial_cluster, initial_cluster_token, etcd)
            imported = convert_directory(etcd, into, plan, etcd_version, allow_loss=allow_loss)
        for note in (*notes, *imported.notes):
            print_status(note)
        return _report_member(into, plan, imported.revision, imported.v2_index)
    raise click.UsageError("give --from and --to, or --data-dir and --into")


def locate_backup(address: str) -> tuple[Location, StoredFile | None]:
    location, stored = locate(address)
    if stored is not None:
        require_no_hidden_location(address)
    return location, stored


def _report_member(
    data_dir: Path, plan: ClusterPlan, revision: int, v2_index: int
) -> dict[str, object]:
    position = describe_position(revision, v2_index)
    print_status(f"{data_dir}: {plan.identity}, one of {len(plan.members)}, {position}")
    return {
        "data_dir": str(data_dir),
        "cluster": format_id(plan.identity.cluster_id),
        "member_id": format_id(plan.identity.node_id),
        "revision": revision,
    }

"""The command `vard-http inspect`."""

import json
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path

import click
import msgspec

from vard_http._backup import options
from vard_http._backup.contents.log import LogRecord
from vard_http._backup.contents.sources import Backup, RunningMember, StoppedMember, member_in
from vard_http._backup.contents.tables import tables_of, time_text
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.address import is_url
from vard_http._backup.locations.encryption import Identities
from vard_http._backup.locations.transfer import Source
from vard_http._backup.options import ConnectionOptions
from vard_http._backup.recovery.inspection import inspect_file, inspect_location
from vard_http._backup.recovery.report_text import render_report
from vard_http._backup.status import print_status
from vard_http._cli.backup import connect, locate_backup
from vard_http._command_line.spellings import connection_option
from vard_http._command_line.words import reject_unused
from vard_http._server.heap import tune_allocation
from vard_http._storage import exists
from vard_http._storage.export import export_tables
from vard_http._util import terminal
from vard_http._util.data_directory import DATABASE, is_in_data_directory
from vard_http.client import Client

type _Subject = Backup | StoppedMember | RunningMember


@click.command("inspect")
@click.argument("address", metavar="[SOURCE]", required=False)
@click.option("--log", "shows_log", is_flag=True, help="Print the Raft log, without any value.")
@click.option("--from-index", type=click.IntRange(0), metavar="N", help="First entry of --log.")
@click.option("--to-index", type=click.IntRange(0), metavar="N", help="Last entry of --log.")
@click.option(
    "--sqlite",
    "out",
    type=options.parse_path,
    metavar="OUT.db",
    help="Write the keys, history, leases, members and log as plain tables to this new file.",
)
@options.identity_option
@options.cluster_option
@connection_option(
    "endpoints",
    "endpoint",
    metavar="URL,...",
    help="Client URLs of running members (default: those of vardctl).",
)
@click.option("--context", metavar="NAME", help="Use this context of vardctl.")
@options.connection_options("connection")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@click.option(
    "-w",
    "--write-out",
    "-o",
    "--output",
    type=click.Choice(["simple", "table", "fields", "json"]),
    hidden=True,  # json is the same as --json, and the others are the default format.
)
@options.help_option
def inspect(
    *,
    address: str | None,
    shows_log: bool,
    from_index: int | None,
    to_index: int | None,
    out: Path | None,
    identity_files: Sequence[Path],
    cluster: str,
    endpoint: str | None,
    context: str | None,
    connection: ConnectionOptions,
    as_json: bool,
    write_out: str | None,
) -> None:
    """Verify and describe a member's data or a backup, print the log, or write plain tables.

    SOURCE is a data directory, its vard.db, a backup, a snapshot of etcd, or a backup location: a
    directory or s3://BUCKET/PREFIX/. Without SOURCE, or if its member is running, the data comes
    from the cluster that vardctl would use. No file of a member is changed.

    The exit status is 1 if anything is damaged or missing. The state is rebuilt in $TMPDIR.
    `vard-http snapshot status` does the same.
    """
    if not shows_log:
        reject_unused("without --log", "from_index", "to_index")
    elif out:
        raise click.UsageError("--log is not allowed with --sqlite, whose file has the log")
    elif from_index is not None and to_index is not None and from_index > to_index:
        raise click.UsageError("--from-index is greater than --to-index")
    if not (address or shows_log or out or endpoint or context):
        raise click.UsageError("give a SOURCE, or --endpoints for a running member")
    if out:
        _check_new_file(out)
    make_client = partial(connect, endpoint, context, connection)
    subject = _find_subject(address, identity_files, cluster, make_client)
    as_json = as_json or write_out == "json"
    if shows_log:
        _print_log(_in_range(subject.log(), from_index, to_index), as_json)
    elif out:
        _export(subject, out, as_json)
    else:
        _print_reports(subject, as_json)


def _find_subject(
    address: str | None,
    identity_files: Sequence[Path],
    cluster: str,
    make_client: Callable[[], Client],
) -> _Subject:
    data_dir = _data_directory(address) if address else None
    if data_dir or not address:
        reject_unused("without a backup", "identity_files", "cluster")
        return member_in(data_dir, make_client) if data_dir else RunningMember(make_client())
    connection = ("endpoint", "context", *options.connection_parameters("connection"))
    reject_unused("with a backup", *connection)
    location, stored = locate_backup(address)
    if stored:
        reject_unused("with a single file", "cluster")
    return Backup(Source(location, Identities(identity_files)), stored, cluster)


def _data_directory(address: str) -> Path | None:
    """Returns the data directory that `address` names, itself or by its database."""
    if is_url(address):
        return None
    path = Path(address)
    if path.is_file() and path.resolve().name == DATABASE:
        return path.resolve().parent
    return path if exists(path) else None


def _check_new_file(out: Path) -> None:
    if os.path.lexists(out):
        raise TransferError(f"{out} exists; delete it, or give another name")
    # Under the name of a member's database, it would make its folder pass for a data directory.
    if not out.parent.is_dir() or is_in_data_directory(out) or out.name == DATABASE:
        raise TransferError(
            f"{out} must be in an existing directory outside of any data directory, and not be"
            f" called {DATABASE}"
        )


def _in_range(
    records: Iterable[LogRecord], first: int | None, last: int | None
) -> Iterator[LogRecord]:
    """Yields the records of a range, and says if the log lacks its beginning or all of it."""
    oldest = 0
    newest = 0
    for record in records:
        oldest = oldest or record.index
        newest = record.index
        if (first or 0) <= newest and (last is None or newest <= last):
            yield record
    if not oldest:
        print_status("the log is empty; a snapshot has replaced its entries")
    elif max(first or 0, 1) < oldest or (first or 0) > newest:
        print_status(f"the log has only the entries {oldest} to {newest}")


def _print_log(records: Iterable[LogRecord], as_json: bool) -> None:
    if not as_json:
        terminal.write(f"{'INDEX':>8} {'TERM':>5}  {'COMMITTED':<9}  {'TIME':<27}  COMMAND")
    terminal.write_lines(map(_record_json if as_json else _record_line, records))


def _record_line(record: LogRecord) -> str:
    committed = "yes" if record.committed else "unknown"
    time = time_text(record.time_ns) or ""
    author = f"  # {terminal.escape_name(record.author)}" if record.author else ""
    return (
        f"{record.index:>8} {record.term:>5}  {committed:<9}  {time:<27}  {record.command}{author}"
    )


def _record_json(record: LogRecord) -> str:
    fields = {
        "index": record.index,
        "term": record.term,
        "committed": record.committed,
        "time": time_text(record.time_ns),
        "author": record.author or None,
        "command": record.command,
    }
    return json.dumps(fields)


def _export(subject: _Subject, out: Path, as_json: bool) -> None:
    tune_allocation()
    with subject.state() as state:
        counts = export_tables(out, tables_of(state))
    rows = ", ".join(f"{count} in {table}" for table, count in counts.items())
    print_status(f"{out}: rows: {rows}")
    if as_json:
        terminal.write(json.dumps({"file": str(out), "rows": counts}))


def _print_reports(subject: _Subject, as_json: bool) -> None:
    is_location = False
    match subject:
        case Backup(source, None, cluster):
            is_location = True
            reports = inspect_location(source, cluster)
        case Backup(source, file) if file:
            reports = [inspect_file(source, file)]
        case StoppedMember() | RunningMember():
            reports = [subject.report()]
    problems = [problem for report in reports for problem in report.problems]
    if as_json:
        document = msgspec.to_builtins({"backups": reports} if is_location else reports[0])
        # orjson rejects file names that are not UTF-8.
        terminal.write(json.dumps(document, indent=2))
    else:
        terminal.write("\n\n".join(map(render_report, reports)))
    for problem in problems:
        print_status(f"vard-http inspect: {problem}")
    if problems:
        raise click.exceptions.Exit(1)

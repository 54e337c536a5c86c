"""`vardctl history`, which lists the recorded changes of a key."""

import sys
from typing import Any, Final

import click

from vard_http._base.util.formatting import printable_path
from vard_http._programs.ctl.apis.backends import pass_keyspace
from vard_http._programs.ctl.apis.keyspace import Keyspace, Moment
from vard_http._programs.ctl.apis.recent_writes import RecentWrite, recent_writes
from vard_http._programs.ctl.apis.v3.history import lacks_history
from vard_http._programs.ctl.apis.v3.ranges import directory_of
from vard_http._programs.ctl.commands.data.diff import print_diff
from vard_http._programs.ctl.commands.data.purge import purge
from vard_http._programs.ctl.completion import complete_key
from vard_http._programs.ctl.options import show_secrets_option
from vard_http._programs.ctl.output.console import ExitCode, command_error, echo, echo_json
from vard_http._programs.ctl.output.formatting import encode_field, format_table, format_time
from vard_http._programs.ctl.output.objects import is_kubernetes_object, manager_of, preview
from vard_http._programs.ctl.session import V2, V3, Session, pass_session
from vard_http.client import ApiError, ClientError
from vard_http.client._error_texts import ErrorText
from vard_http.client.history import Change
from vard_http.client.requests import raw

_HEADER: Final = ("INDEX", "WHEN", "BY", "CHANGE", "VALUE")
_VALUE_COLUMNS: Final = 60
_MAX_WRITES: Final = 10_000


class HistoryCommand(click.Command):
    """Dispatches `history purge` to its own command, and treats any other argument as a key.

    `purge` is a key too if one of `history`'s own options is present.
    """

    def make_context(
        self,
        info_name: str | None,
        args: list[str],
        parent: click.Context | None = None,
        **extra: Any,
    ) -> click.Context:
        flags = tuple(name for param in self.params for name in param.opts if name.startswith("-"))
        if args[:1] == ["purge"] and not any(argument.startswith(flags) for argument in args):
            return purge.make_context(f"{info_name} purge", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)


@click.command(cls=HistoryCommand)
@click.argument("key", default="", shell_complete=complete_key)
@click.option(
    "-n",
    "count",
    type=click.IntRange(min=1),
    metavar="N",
    default=20,
    help="Number of changes to show. [default: 20]",
)
@click.option(
    "--decode", is_flag=True, help="Add diffs. [default: for a Kubernetes object on a terminal]"
)
@click.option("--deleted", is_flag=True, help="List only deletions, also those below KEY.")
@show_secrets_option
@pass_keyspace
@pass_session
def history(
    session: Session,
    keyspace: Keyspace,
    key: str,
    count: int,
    decode: bool,
    show_secrets: bool,
    deleted: bool = False,
) -> None:
    """Show who changed KEY, when, and to what, newest first.

    With `-o json`, values are not shortened. `diff` and `restore` accept an index from this list as
    KEY@INDEX.

    For a directory, or without KEY for all keys, each write is listed with the number of its keys.

    See `vardctl history purge --help` for how to delete history.
    """
    # The last change is compared with one more.
    fetched = _fetch_changes(keyspace, key, count + 1) if key and not deleted else []
    recent = fetched[:count]
    if not recent:
        _list_writes(session, keyspace, key, count, deleted=deleted)
        return
    if session.wants_json():
        for change in recent:
            record = change._asdict()
            if change.value is not None:
                record |= encode_field("value", record.pop("value"))
            echo_json(record, ensure_ascii=False)
        return
    pairs = list(zip(recent, [*fetched[1:], None], strict=False))
    is_object = any(is_kubernetes_object(key, change.value) for change in fetched)
    if decode or (is_object and sys.stdout.isatty()):
        _print_with_diffs(raw(keyspace.normalize(key)), pairs, show_secrets)
    else:
        echo(format_table(_HEADER, [_table_row(change) for change in recent]))


def _list_writes(
    session: Session, keyspace: Keyspace, key: str, count: int, *, deleted: bool
) -> None:
    name = raw(keyspace.normalize(key))
    writes: list[RecentWrite] = []
    for scope in dict.fromkeys((name, directory_of(name))):
        try:
            writes = writes or recent_writes(
                session, session.select(V2, V3), scope, min(count, _MAX_WRITES), deleted=deleted
            )
        except ClientError as error:
            is_denied_below = scope != name and ErrorText.PERMISSION_DENIED.matches(error)
            if not (is_denied_below or (isinstance(error, ApiError) and lacks_history(error))):
                raise
    if not writes:
        hint = keyspace.miss_hint(key) or keyspace.history_hint(key, Moment())
        reason = f"no history for {printable_path(name) or 'any key'}{hint}"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    if session.wants_json():
        for write in writes:
            record = write._asdict()
            record |= encode_field("key", record.pop("key"))
            echo_json(record, ensure_ascii=False)
    else:
        echo(format_table((*_HEADER[:-1], "KEYS"), [_write_row(write) for write in writes]))


def _write_row(write: RecentWrite) -> tuple[str, ...]:
    *columns, _ = _table_row(Change(write.revision, write.at, write.by, write.action, None))
    more = f" and {write.keys - 1} more" if write.keys > 1 else ""
    return (*columns, printable_path(write.key) + more)


def _print_with_diffs(
    key: bytes, pairs: list[tuple[Change, Change | None]], show_secrets: bool
) -> None:
    """Prints the table of changes, with a diff below each row.

    Each change comes with the one before it, if that is known.
    """
    rows = [
        _table_row(change, manager_of(key, earlier.value if earlier else None, change.value))
        for change, earlier in pairs
    ]
    header, *lines = format_table(_HEADER, rows).split("\n")
    echo(header)
    for line, (change, earlier) in zip(lines, pairs, strict=True):
        echo(line)
        old, label = (earlier.value, str(earlier.revision)) if earlier else (None, "")
        print_diff(key, old, change.value, label, str(change.revision), show_secrets=show_secrets)
        echo()


def _fetch_changes(keyspace: Keyspace, key: str, count: int) -> list[Change]:
    """Returns up to `count` changes, newest first. The server sends them in pages."""
    fetched: list[Change] = []
    before = None
    while len(fetched) < count:
        page = keyspace.changes(key, before)
        if not page:
            break
        fetched += page
        before = page[-1].revision
    return fetched[:count]


def _table_row(change: Change, manager: str = "") -> tuple[str, ...]:
    if change.at:
        when = format_time(change.at)
        author = change.by or "the cluster"  # no client is involved when a TTL expires
    else:
        when = "earlier"
        author = change.by or ""
    value = "" if change.value is None else preview(change.value, _VALUE_COLUMNS)
    return (
        str(change.revision),
        when,
        manager or printable_path(author.encode()),
        change.action,
        value,
    )

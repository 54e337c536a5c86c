"""`vardctl history`, which lists the recorded changes of a key."""

import sys
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final

import click

from vard_http._command_line.words import check_options
from vard_http._util.formatting import printable_path
from vard_http._vardctl.api import needs_api
from vard_http._vardctl.apis.backends import pass_keyspace
from vard_http._vardctl.apis.keyspace import Keyspace, Moment, Scope
from vard_http._vardctl.apis.recent_writes import (
    MAX_WRITES,
    RecentWrite,
    merge_writes,
    recent_writes,
)
from vard_http._vardctl.apis.v3.history import lacks_history, prefix_hint, subtree_hint
from vard_http._vardctl.apis.v3.ranges import directory_of
from vard_http._vardctl.commands.data.diff import print_diff
from vard_http._vardctl.commands.data.purge import purge
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.options import (
    optional_argument,
    prefix_option,
    scope_of,
    show_secrets_option,
    subtree_option,
)
from vard_http._vardctl.output.console import (
    ExitCode,
    command_error,
    echo,
    echo_error,
    echo_json,
)
from vard_http._vardctl.output.formatting import encode_field, format_table, format_time
from vard_http._vardctl.output.objects import is_kubernetes_object, manager_of, preview
from vard_http._vardctl.session import V2, V3, Session, pass_session
from vard_http.client import ApiError, ClientError
from vard_http.client._error_texts import ErrorText
from vard_http.client.history import Change
from vard_http.client.requests import raw

_HEADER: Final = ("INDEX", "WHEN", "BY", "CHANGE", "VALUE")
_VALUE_COLUMNS: Final = 60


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
            check_options(purge, click.Context(purge, parent), args)
            return purge.make_context(f"{info_name} purge", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)


@click.command(cls=HistoryCommand)
@optional_argument("key", shell_complete=complete_key)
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
@subtree_option
@prefix_option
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
    recursive: bool = False,
    prefix: bool = False,
) -> None:
    """Show who changed KEY, when, and to what, newest first.

    With --json, values are not shortened. `diff` and `undo` accept an index from this list as
    KEY@INDEX.

    For a directory, with -r or --prefix, or without KEY for all keys, each write is listed with the
    number of its keys.

    See `vardctl history purge --help` for how to delete history.
    """
    scope = scope_of(recursive=recursive, prefix=prefix)
    if prefix and session.select(V2, V3) == V2:
        raise needs_api(V3, "--prefix")
    is_of_one_key = key and scope is Scope.KEY and not deleted
    # The last change is compared with one more.
    fetched = _fetch_changes(keyspace, key, count + 1) if is_of_one_key else []
    recent = fetched[:count]
    writes = _Writes(session, raw(keyspace.normalize(key)), min(count, MAX_WRITES), deleted)
    for hint in writes.hints(scope):
        echo_error(hint)
    if not recent:
        _list_writes(session, keyspace, key, writes.of(scope))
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


class _Writes:
    """Reads the latest writes that a key selects in each scope. Raises ClientError."""

    def __init__(self, session: Session, key: bytes, count: int, deleted: bool) -> None:
        self._session = session
        self._api = session.select(V2, V3)
        self._key = key
        self._count = count
        self._deleted = deleted

    def of(self, scope: Scope) -> list[RecentWrite]:
        if scope is Scope.PREFIX:
            return self._read(self._key, prefix=True)
        if self._is_range:
            return self._read(self._key)
        if scope is Scope.SUBTREE:
            own = self._if_permitted(self._key)
            return merge_writes(own, self._read(directory_of(self._key)))[: self._count]
        return self._read(self._key) or self._if_permitted(directory_of(self._key))

    def hints(self, scope: Scope) -> Iterator[str]:
        """Names the flags with which the list would have more."""
        if self._is_range or scope is Scope.PREFIX:
            return
        with suppress(ClientError):
            own = self._if_permitted(self._key)
            below = self._if_permitted(directory_of(self._key))
            if scope is Scope.KEY and own and below:
                yield subtree_hint(self._key)
            if self.of(Scope.PREFIX) != merge_writes(own, below)[: self._count]:
                yield prefix_hint(self._key)

    @property
    def _is_range(self) -> bool:
        """Returns whether one query has the key and all keys below it."""
        return self._api == V2 or self._key == directory_of(self._key)

    def _if_permitted(self, key: bytes) -> list[RecentWrite]:
        try:
            return self._read(key)
        except ClientError as error:
            if not ErrorText.PERMISSION_DENIED.matches(error):
                raise
        return []

    def _read(self, key: bytes, *, prefix: bool = False) -> list[RecentWrite]:
        try:
            return recent_writes(
                self._session, self._api, key, self._count, deleted=self._deleted, prefix=prefix
            )
        except ApiError as error:
            if not lacks_history(error):
                raise
        return []


def _list_writes(session: Session, keyspace: Keyspace, key: str, writes: list[RecentWrite]) -> None:
    if not writes:
        hint = keyspace.miss_hint(key) or keyspace.history_hint(key, Moment())
        reason = f"no history for {printable_path(raw(keyspace.normalize(key))) or 'any key'}{hint}"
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
        if change.withheld or (earlier and earlier.withheld):
            continue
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
    if change.withheld:
        value = "(only root may see it)"
    return (
        str(change.revision),
        when,
        manager or printable_path(author.encode()),
        change.action,
        value,
    )

"""This module implements `vardctl history`, which lists the recorded changes of a key."""

from datetime import datetime
from typing import Any, Final

import click

from vard_http.backup.tree import printable_path, text_of
from vard_http.client.history import Change, changes
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import ExitCode, command_error, echo, echo_json
from vard_http.ctl.formatting import column_widths, format_row, shorten
from vard_http.ctl.key_state import normalize_key, select_client
from vard_http.ctl.options import v3_option
from vard_http.ctl.purge import purge
from vard_http.ctl.session import Session, pass_session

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
            return purge.make_context(f"{info_name} purge", args[1:], parent, **extra)
        return super().make_context(info_name, args, parent, **extra)


@click.command(cls=HistoryCommand)
@click.argument("key", shell_complete=complete_key)
@click.option(
    "-n",
    "count",
    type=click.IntRange(min=1),
    default=20,
    help="Number of changes to show. [default: 20]",
)
@v3_option
@pass_session
def history(session: Session, key: str, count: int, use_v3: bool) -> None:
    """Show who changed KEY, when, and to what, newest first.

    With `-o json`, values are not shortened. `diff` and `restore` accept an index from this list as
    KEY@INDEX.

    See `vardctl history purge --help` for how to delete history.
    """
    key = normalize_key(key, use_v3)
    recent = _fetch_changes(session, key, count, use_v3)
    if not recent:
        reason = f"no history for {printable_path(key.encode())}"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    if session.wants_json():
        for change in recent:
            value = None if change.value is None else text_of(change.value)
            echo_json({**change._asdict(), "value": value}, ensure_ascii=False)
        return
    rows = [_HEADER, *map(_table_row, recent)]
    widths = column_widths(rows)
    for row in rows:
        echo(format_row(row, widths))


def _fetch_changes(session: Session, key: str, count: int, use_v3: bool) -> list[Change]:
    """Returns up to `count` changes, newest first. The server sends them in pages."""
    client = select_client(session, use_v3)
    fetched: list[Change] = []
    before = None
    while len(fetched) < count:
        page = client.call(changes(key, before=before, api=3 if use_v3 else 2))
        if not page:
            break
        fetched += page
        before = page[-1].revision
    return fetched[:count]


def _table_row(change: Change) -> tuple[str, ...]:
    if change.at:
        when = datetime.fromtimestamp(change.at).strftime("%Y-%m-%d %H:%M:%S")
        author = change.by or "the cluster"  # no client is involved when a TTL expires
    else:
        when = "earlier"
        author = change.by or ""
    value = "" if change.value is None else shorten(change.value, _VALUE_COLUMNS)
    return str(change.revision), when, printable_path(author.encode()), change.action, value

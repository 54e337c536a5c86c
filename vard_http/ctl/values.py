"""`vardctl edit`, `history`, `diff` and `restore`: a value in the user's own editor; who changed a
key, what it was, and that put back. A value is written only over what was shown."""

import difflib
import json
import re
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from vard_http.backup.tree import REPLACEMENT_CHARACTER, path_of, pluralize, printable_path, text_of
from vard_http.client import Client, CompareFailed, KeyNotFound, NodeExists, v3
from vard_http.client import history as calls
from vard_http.client.v3.keys import commit, compare_mod_revision, key_range
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import ExitCode, command_error, echo, echo_error
from vard_http.ctl.drawing import shorten
from vard_http.ctl.options import native_command
from vard_http.ctl.session import Session
from vard_http.gocompat.govalues import parse_duration
from vard_http.terminal import Styled, write

_CONFLICTS: Final = (CompareFailed, KeyNotFound, NodeExists, v3.Conflict)

_SHOWN: Final = 60
"""Characters of a value in a list."""

_HEAD: Final = ("INDEX", "WHEN", "BY", "CHANGE", "VALUE")
_of_v3 = click.option("--v3", "of_v3", is_flag=True, help="KEY is one of the v3 API.")


@native_command
@click.argument("key", shell_complete=complete_key)
def edit(session: Session, key: str, ttl: int | None, force: bool, of_v3: bool) -> None:
    """Edit the value of KEY in $VISUAL or $EDITOR.

    It is written by compare-and-swap: if somebody else changed KEY meanwhile, nothing is written,
    and your text is kept in a file. A KEY that does not exist is created. What was not changed is
    not written.
    """
    key = key if of_v3 else text_of(path_of(key))
    client = session.v3 if of_v3 else session.client
    base = _look_up(client, key)
    if base.is_directory:
        raise command_error(
            ExitCode.SERVER_ERROR, f"{key} is a directory, which has no value to edit"
        )
    if REPLACEMENT_CHARACTER in base.text and not force and not of_v3:
        raise command_error(
            ExitCode.SERVER_ERROR,
            f"{key} has U+FFFD in its value, which servers show in place of bytes that are not"
            " UTF-8; those would be lost. --force edits what is shown",
        )
    name = re.sub(r"[^\w.-]", "_", key.rsplit("/", 1)[-1])[-64:]
    with tempfile.NamedTemporaryFile(prefix="vardctl-", suffix=f"-{name}", delete=False) as file:
        file.write(base.text)
    path = Path(file.name)
    try:
        echo(f"{key}: {_edited(client, key, ttl, base, path)}")
    except BaseException:
        if path.read_bytes() != base.text:
            echo_error(f"Your text is kept in {path}")
        else:
            path.unlink()
        raise
    path.unlink()


@dataclass(frozen=True)
class Found:
    """A key of either API as it was read, at the moment `read`; `index` is 0 if there was none.

    A key of v3 has its revision for an index, and a lease in place of a TTL.
    """

    value: bytes | None = None
    index: int = 0
    ttl: int | None = None
    read: float = 0.0
    lease: int = 0
    is_directory: bool = False

    @property
    def text(self) -> bytes:
        """What the editor is given: it ends the last line, which the value does not have to."""
        return self.value + b"\n" if self.value else b""

    def ttl_left(self) -> int | None:
        """What is left of the TTL: a swap without one would make the key last for ever."""
        return None if self.ttl is None else max(1, round(self.ttl - time.monotonic() + self.read))


def _look_up(client: Client | v3.Client, key: str) -> Found:
    if isinstance(client, v3.Client):
        found = client.get(key)
        return Found(found.value, found.revision, lease=found.lease) if found else Found()
    moment = time.monotonic()
    try:
        node = client.get(key, quorum=True).node
    except KeyNotFound:
        return Found()
    value = None if node.dir else (node.value or "").encode(errors="surrogateescape")
    return Found(value, node.modified_index, node.ttl, moment, is_directory=node.dir)


def _swap(client: Client | v3.Client, key: str, base: Found, value: bytes, ttl: int | None) -> int:
    """Write a key if it is still `base`; returns its new index. Raises one of _CONFLICTS."""
    if isinstance(client, v3.Client):
        lease = client.grant(ttl) if ttl else base.lease
        return client.put(key, value, lease=lease, if_revision=base.index)
    there = {"prev_index": base.index} if base.index else {"prev_exist": False}
    return client.set(key, text_of(value), ttl=ttl or base.ttl_left(), **there).node.modified_index


def _edited(client: Client | v3.Client, key: str, ttl: int | None, base: Found, path: Path) -> str:
    """Let the user edit the file, and write it; returns what was done."""
    # Ctrl-C in the editor must not end this process, which has yet to save the text.
    # A handler, unlike SIG_IGN, is not handed down to the editor.
    with ExitStack() as end:
        for number in (signal.SIGINT, signal.SIGQUIT):
            end.callback(signal.signal, number, signal.signal(number, lambda *_: None))
        click.edit(filename=path)
    text = path.read_bytes()
    if text == base.text:
        return "not changed, nothing written"
    try:
        index = _swap(client, key, base, text.removesuffix(b"\n"), ttl)
    except _CONFLICTS as conflict:
        message = f"{key}: somebody else changed it meanwhile ({conflict})"
        raise command_error(ExitCode.SERVER_ERROR, message) from None
    return f"{'written' if base.index else 'created'}, index {index}"


@native_command
@click.argument("key", shell_complete=complete_key)
@click.option("-n", "count", type=click.IntRange(min=1), default=20, help="So many. [default: 20]")
@_of_v3
def history(session: Session, key: str, count: int, of_v3: bool) -> None:
    """Show who changed KEY, when, and to what, the last change first.

    With `-o json` values are whole. The index is what `diff` and `restore` take behind an @.
    """
    client, api = (session.v3, 3) if of_v3 else (session.client, 2)
    name = key if of_v3 else text_of(path_of(key))
    told: list[calls.Change] = []
    before = None
    while len(told) < count and (more := client.call(calls.changes(name, before=before, api=api))):
        told += more
        before = more[-1].revision
    if not told:
        raise command_error(
            ExitCode.SERVER_ERROR, f"nothing is known of {printable_path(name.encode())}"
        )
    if session.options.output == "json":
        for one in told[:count]:
            value = None if one.value is None else text_of(one.value)
            echo(json.dumps({**one._asdict(), "value": value}, ensure_ascii=False))
        return
    rows = [_HEAD, *map(_row, told[:count])]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for row in rows:
        echo("  ".join(map(str.ljust, row, widths)).rstrip())


def _row(one: calls.Change) -> tuple[str, ...]:
    when = datetime.fromtimestamp(one.at).strftime("%Y-%m-%d %H:%M:%S") if one.at else "earlier"
    value = "" if one.value is None else shorten(one.value, _SHOWN)
    by = one.by or ("the cluster" if one.at else "")
    return str(one.revision), when, printable_path(by.encode()), one.action, value


class _Then(NamedTuple):
    """A key as it was, None if there was none, and as it is."""

    key: bytes
    was: bytes | None
    now: Found


@native_command
@click.argument("moment", metavar="KEY@WHEN", shell_complete=complete_key)
@_of_v3
def diff(session: Session, moment: str, of_v3: bool) -> None:
    """Show what has changed in KEY, and in all below it, since WHEN.

    WHEN is an index of `vardctl history`, a time such as 2026-12-24T18:00, or how long ago that
    is, such as 1h30m.
    """
    for one in _changed(session, moment, of_v3):
        _show(one.key, one.was, one.now.value, moment.rpartition("@")[2], "now")


@native_command
@click.argument("moment", metavar="KEY@WHEN", shell_complete=complete_key)
@click.option("--yes", "-y", is_flag=True, help="Do not ask.")
@click.option("--dry-run", is_flag=True, help="Only say what would be done.")
@_of_v3
def restore(session: Session, moment: str, yes: bool, dry_run: bool, of_v3: bool) -> None:
    """Put KEY, and all below it, back to what it was at WHEN, which is said as in `vardctl diff`.

    The difference is shown first. Each key is written only if nobody has changed it since.
    """
    found = list(_changed(session, moment, of_v3))
    for one in found:
        _show(one.key, one.now.value, one.was, "now", moment.rpartition("@")[2])
    if dry_run or not found:
        return
    if not yes:
        if not sys.stdin.isatty():
            raise command_error(
                ExitCode.BAD_ARGUMENTS, "there is nobody to ask: give --yes, or --dry-run"
            )
        click.confirm(f"Restore {pluralize(len(found), 'key', 'keys')}?", abort=True, err=True)
    missed = 0
    for one in found:
        try:
            _put_back(session.v3 if of_v3 else session.client, one)
        except _CONFLICTS:
            missed += 1
            echo_error(
                f"{printable_path(one.key)}: somebody has changed it meanwhile, nothing written"
            )
    if missed:
        raise command_error(ExitCode.SERVER_ERROR, f"{missed} of {len(found)} not restored")
    echo_error(f"{pluralize(len(found), 'key', 'keys')} restored")


def _changed(session: Session, moment: str, of_v3: bool) -> Iterator[_Then]:
    """The keys whose values differ now. Raises Failed for a moment that cannot be read."""
    key, at, when = moment.rpartition("@")
    if not (key and at and when):
        raise command_error(ExitCode.BAD_ARGUMENTS, "say since when: KEY@INDEX, KEY@TIME or KEY@1h")
    client, api = (session.v3, 3) if of_v3 else (session.client, 2)
    name = key if of_v3 else text_of(path_of(key))
    for path, was in client.call(calls.was(name, **_read(when), api=api)).items():
        now = _look_up(client, text_of(path))
        if now.value != was:
            yield _Then(path, was, now)


def _read(when: str) -> Mapping[str, Any]:
    if when.isascii() and when.isdigit():
        return {"revision": int(when)}
    with suppress(ValueError):
        return {"at": datetime.fromisoformat(when).timestamp()}
    with suppress(ValueError):
        return {"at": time.time() - parse_duration(when) / 1e9}
    raise command_error(ExitCode.BAD_ARGUMENTS, f"{when!r} is no index, time or duration")


def _put_back(client: Client | v3.Client, one: _Then) -> None:
    if one.was is not None:
        _swap(client, text_of(one.key), one.now, one.was, ttl=None)
    elif isinstance(client, v3.Client):
        wanted = {"request_delete_range": key_range(one.key, False)}
        client.call(commit([compare_mod_revision(one.key, one.now.index)], [wanted]))
    else:
        client.delete(text_of(one.key), prev_index=one.now.index)


def _show(key: bytes, old: bytes | None, new: bytes | None, old_at: str, new_at: str) -> None:
    """The difference of two values, as `diff -u` has it."""
    name = printable_path(key)
    (before, was), (after, now) = (
        ("/dev/null", []) if value is None else (f"{name}@{at}", text_of(value).split("\n"))
        for value, at in ((old, old_at), (new, new_at))
    )
    for line in difflib.unified_diff(was, now, before, after, lineterm=""):
        colour = None if line[:3] in ("+++", "---") else {"+": "green", "-": "red"}.get(line[:1])
        write(Styled(line, colour))

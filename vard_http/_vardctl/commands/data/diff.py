"""`vardctl diff`, which compares keys with their values in the past."""

import difflib
import re
import time
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

import click

from vard_http._backup.locations.times import parse_time
from vard_http._command_line.json_output import is_only_json, write_json
from vard_http._undo.plan import HIDDEN_NAME_START, KUBERNETES_ROOTS, Past, lacks_only_kubernetes
from vard_http._util.formatting import pluralize, printable_path, summarize_paths
from vard_http._util.terminal import Styled, write
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http._vardctl.apis.backends import pass_keyspace
from vard_http._vardctl.apis.hints import print_hint
from vard_http._vardctl.apis.keyspace import Keyspace, KeyState, Moment, Scope
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.options import (
    prefix_option,
    scope_of,
    show_secrets_option,
    subtree_option,
)
from vard_http._vardctl.output.console import CommandError, ExitCode, command_error, echo_error
from vard_http._vardctl.output.formatting import encode_field
from vard_http._vardctl.output.objects import (
    comparable,
    decodes_by_default,
    has_secret,
    manager_of,
)
from vard_http.client import ApiError, ClientError
from vard_http.client._tree import text_of
from vard_http.client.requests import raw

_LINE_COLOURS: Final = {"+": "green", "-": "red"}


class ChangedKey(NamedTuple):
    """Holds a key whose value has changed. `old_value` is None if the key did not exist."""

    key: bytes
    old_value: bytes | None
    current: KeyState


@click.command()
@click.argument("key_at_time", metavar="KEY@WHEN", shell_complete=complete_key)
@click.option(
    "--decode/--raw",
    default=None,
    help="Compare Kubernetes objects as YAML, or as stored. [default: YAML on a terminal]",
)
@subtree_option
@prefix_option
@show_secrets_option
@pass_keyspace
def diff(
    keyspace: Keyspace,
    key_at_time: str,
    decode: bool | None,
    show_secrets: bool,
    recursive: bool = False,
    prefix: bool = False,
) -> None:
    """Show how KEY and the keys below it have changed since WHEN.

    WHEN is an index from `vardctl history`, a time such as 2026-12-24T18:00, or an age such as
    1h30m. Without KEY, @WHEN means all keys.

    The exit status is 4 if the history may lack some of the changes, or if a time can stand for
    several states in which the keys differ.
    """
    key, when = split_key_at_time(key_at_time)
    scope = scope_of(recursive=recursive, prefix=prefix)
    past = read_past(keyspace, key, when, scope)
    for changed in _changed_keys(keyspace, key, past):
        if is_only_json():
            write_json(_json_record(changed, show_secrets))
            continue
        values = (changed.old_value, changed.current.value)
        by_default = decode is None and decodes_by_default(*values, show_secrets=show_secrets)
        is_raw = not (decode or by_default)
        manager = "" if is_raw else manager_of(changed.key, *values)
        now = f"now\tby {manager}" if manager else "now"  # In a diff, a tab ends the file's name.
        print_diff(changed.key, *values, when, now, raw=is_raw, show_secrets=show_secrets)
    if past.directories:
        count = pluralize(len(past.directories), "directory", "directories")
        echo_error(f"{count} deleted: {summarize_paths(sorted(past.directories))}")
    for path, ttl in sorted(past.directory_ttls.items()):
        change = "has got a TTL" if ttl is None else "has lost its TTL"
        echo_error(f"{printable_path(path)}/: {change}")
    report_unknown(past.unknown_prefixes)
    report_expired(past)
    if not past.is_complete:
        raise command_error(ExitCode.SERVER_ERROR, "not all changes can be shown")


def _json_record(changed: ChangedKey, show_secrets: bool) -> dict[str, object]:
    """Returns a key with both values as they are stored. Those of a Secret are left out."""
    record = encode_field("key", changed.key)
    values = {"prev_value": changed.old_value, "value": changed.current.value}
    if has_secret(*values.values()) and not show_secrets:
        return {**record, "is_secret": True}
    for name, value in values.items():
        record |= {name: None} if value is None else encode_field(name, value)
    return record


def split_key_at_time(argument: str) -> tuple[str, str]:
    """Splits KEY@WHEN at its last `@`. Raises CommandError if there is no WHEN."""
    key, separator, when = argument.rpartition("@")
    if not (separator and when):
        raise command_error(ExitCode.BAD_ARGUMENTS, "expected KEY@INDEX, KEY@TIME or KEY@1h")
    return key, when


def find_changed_keys(
    keyspace: Keyspace, key: str, when: str, history: Keyspace | None = None
) -> Iterator[ChangedKey]:
    """Yields the keys at or below `key` that had another value at `when`. Raises CommandError."""
    past = read_past(history or keyspace, key, when)
    yield from _changed_keys(keyspace, key, past)
    report_unknown(past.unknown_prefixes)
    report_expired(past)


def _changed_keys(keyspace: Keyspace, key: str, past: Past) -> Iterator[ChangedKey]:
    present = read_present(keyspace, key, past)
    for path, old_value in past.values().items():
        if present[path].value != old_value:
            yield ChangedKey(path, old_value, present[path])


def read_present(keyspace: Keyspace, key: str, past: Past) -> dict[bytes, KeyState]:
    """Returns the current state of the keys in the `past` of `key`.

    `key` itself is read apart, because the user may not be allowed to read the keys that follow it.
    """
    own = past.keys.keys() & {raw(key)}
    return keyspace.read_all(own) | keyspace.read_all(past.keys.keys() - own)


def read_past(keyspace: Keyspace, key: str, when: str | Moment, scope: Scope = Scope.KEY) -> Past:
    """Returns the selected keys that have changed since `when`, as they were.

    Adds a hint if the user seems to mean the other API. Raises CommandError.
    """
    moment = parse_when(when) if isinstance(when, str) else when
    try:
        reject_future(moment, None)
        past = keyspace.past(key, moment, scope)
        reject_future(moment, past.latest_revision)
    except ApiError, CommandError:
        print_hint(keyspace.history_hint(key, moment).lstrip())
        raise
    if not past.has_changes:
        _explain_no_changes(keyspace, key, moment, past)
    if lacks_only_kubernetes(raw(key), past) and not _may_have_kubernetes_keys(keyspace):
        echo_error("Kubernetes' prefixes lack a history (--history-exclude), but they seem unused")
        return past._replace(unknown_prefixes=())
    return past


def _explain_no_changes(keyspace: Keyspace, key: str, moment: Moment, past: Past) -> None:
    """Prints a hint, if there is one, about why no changes were found.

    Raises CommandError if the changes are only unknown.
    """
    if past.expired_keys or past.deletions_start:
        report_unknown(past.unknown_prefixes)
        report_expired(past)
        print_hint(keyspace.history_hint(key, moment).lstrip())
        reason = "The history does not go back that far: `vardctl du --v3` shows where it begins"
        if keyspace.name == "v2":
            reason = "The history does not go back that far"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    if hint := keyspace.miss_hint(key) or keyspace.history_hint(key, moment):
        echo_error(f"Nothing has changed in {keyspace.name}{hint}")


def reject_future(moment: Moment, latest_revision: int | None) -> None:
    """Raises CommandError if `moment` is in the future.

    Nothing has changed since such a moment, which would hide the slip.
    """
    if moment.at > time.time():
        raise command_error(ExitCode.SERVER_ERROR, "that time is in the future; check its zone")
    if latest_revision is not None and (moment.revision or 0) > latest_revision:
        reason = f"revision {moment.revision} is in the future: the latest is {latest_revision}"
        raise command_error(ExitCode.SERVER_ERROR, reason)


def _may_have_kubernetes_keys(keyspace: Keyspace) -> bool:
    try:
        return any(
            root in keyspace.complete(root.rstrip("/")) for root in map(text_of, KUBERNETES_ROOTS)
        )
    except ClientError:  # A standby refuses this read.
        return True


def report_unknown(prefixes: Iterable[bytes]) -> None:
    for prefix in prefixes:
        reason = "its history was purged or is not kept (--history-exclude)"
        if prefix.endswith(HIDDEN_NAME_START):
            reason = f"only root may list hidden v2 keys, or {reason}"
        echo_error(f"{printable_path(prefix)}: left out, because {reason}")


def report_expired(past: Past) -> None:
    if past.expired_keys:
        echo_error(
            f"{pluralize(len(past.expired_keys), 'key', 'keys')} left out, because the history does"
            f" not go back that far: {summarize_paths(past.expired_keys)}"
        )
    if past.deletions_start:
        echo_error(
            f"Further keys that were deleted up to revision {past.deletions_start} may be missing"
        )


def parse_when(when: str) -> Moment:
    """Parses an index, a time or an age. Raises CommandError."""
    if when.isascii() and when.isdigit():
        return Moment(revision=int(when))
    has_fraction = re.search(r"(:\d\d|\d{6})[.,]\d", when)
    try:
        return Moment(at=parse_time(when) / NANOSECONDS_PER_SECOND, is_rough=not has_fraction)
    except ValueError as error:
        raise command_error(ExitCode.BAD_ARGUMENTS, str(error)) from None


def print_diff(
    key: bytes,
    old: bytes | None,
    new: bytes | None,
    old_label: str,
    new_label: str,
    *,
    raw: bool = False,
    show_secrets: bool = False,
) -> None:
    """Prints the difference between two values in the format of `diff -u`."""
    if not raw:
        old, new = comparable(key, old, new, show_secrets=show_secrets)
    old_name, old_lines = _diff_side(key, old, old_label)
    new_name, new_lines = _diff_side(key, new, new_label)
    parts: list[str | Styled] = []
    for line in difflib.unified_diff(old_lines, new_lines, old_name, new_name, lineterm=""):
        is_header = line.startswith(("+++", "---"))
        parts += (Styled(line, None if is_header else _LINE_COLOURS.get(line[:1])), "\n")
    write(*parts, end="")


def _diff_side(key: bytes, value: bytes | None, label: str) -> tuple[str, list[str]]:
    """Returns the file name and the lines for one side of a diff."""
    if value is None:
        return "/dev/null", []
    return f"{printable_path(key)}@{label}", text_of(value).split("\n")

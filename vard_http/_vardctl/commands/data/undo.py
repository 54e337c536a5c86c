"""`vardctl undo`, which resets keys to their values in the past."""

import sys
import time
from collections.abc import Iterator
from contextlib import nullcontext
from datetime import UTC, datetime
from typing import Final, NamedTuple

import click

from vard_http._backup.locations.times import format_time
from vard_http._command_line.json_output import write_json
from vard_http._undo.plan import CurrentKey, Past, SkipReason, UndoPlan, Write, plan_undo
from vard_http._util.formatting import pluralize, printable_path
from vard_http._util.shell import shell_line, shell_word
from vard_http._vardctl.apis.backends import pass_keyspace
from vard_http._vardctl.apis.backups import Backup, backup_options
from vard_http._vardctl.apis.keyspace import CONFLICT_ERRORS, Keyspace, KeyState, Moment, Scope
from vard_http._vardctl.apis.v3 import undo as v3_undo
from vard_http._vardctl.apis.v3.leases import format_lease
from vard_http._vardctl.apis.v3.standby_history import (
    await_standby,
    history_from_option,
    history_session,
)
from vard_http._vardctl.commands.data.diff import (
    parse_when,
    print_diff,
    read_past,
    read_present,
    report_expired,
    report_unknown,
    split_key_at_time,
)
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.options import (
    prefix_option,
    scope_of,
    show_secrets_option,
    subtree_option,
    yes_option,
)
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    ask,
    command_error,
    echo_error,
)
from vard_http._vardctl.output.formatting import encode_field
from vard_http._vardctl.output.objects import decodes_by_default, is_kubernetes_object
from vard_http._vardctl.output.progress import progress_bar
from vard_http._vardctl.session import V3, Session, pass_session
from vard_http.client import ClientError, KeyNotFound, NodeExists, NotDirectory, NotFile, v3
from vard_http.client._error_texts import ErrorText
from vard_http.client._tree import text_of
from vard_http.client.requests import raw

_MAX_DIFFS: Final = 100
"""A terminal shows the changes of this many keys, and for more a progress bar."""

_FLAGS: Final = {Scope.KEY: "", Scope.SUBTREE: "-r ", Scope.PREFIX: "--prefix "}


class _Undo(NamedTuple):
    """Holds a plan, and what the command needs to know about the source of its values."""

    plan: UndoPlan
    when: str
    """Names the past state in messages."""
    moment: Moment
    """The key history has to keep the values since then."""
    arguments: str
    """These select the same keys and the same state again."""
    read_at: float
    past: Past
    """Says what the source lacks. Its keys are not used."""


@click.command("undo")
@click.argument("key_at_time", metavar="KEY@WHEN", required=False, shell_complete=complete_key)
@subtree_option
@prefix_option
@yes_option
@click.option("--dry-run", is_flag=True, help="Show the changes without making them.")
@history_from_option
@backup_options("--from", "Take the old values from this backup file or location.")
@click.option(
    "--at", metavar="WHEN", help="With --from: a time, an age or a v3 revision. [default: newest]"
)
@click.option(
    "--ignore-leases",
    is_flag=True,
    help="Skip no key for its lease or TTL. An expired key becomes permanent.",
)
@show_secrets_option
@pass_keyspace
@pass_session
def undo(
    session: Session,
    keyspace: Keyspace,
    key_at_time: str | None,
    backup: Backup | None,
    at: str | None,
    yes: bool,
    dry_run: bool,
    history_from: str | None,
    ignore_leases: bool,
    show_secrets: bool,
    recursive: bool = False,
    prefix: bool = False,
) -> None:
    """Reset KEY and the keys below it to their values at WHEN.

    WHEN has the same forms as in `vardctl diff`. The changes are shown first, and each key is
    written only if it has not changed since it was shown. Keys whose lease or TTL has ended are
    skipped, and so are new keys that have one. Without KEY, @WHEN means all keys.

    With --from, the argument is only KEY, and the default is all keys. The old values come from a
    backup, which is rebuilt in $TMPDIR. Keys that it lacks are deleted. Users do not change.

    In v3, nothing is written unless all keys fit into the quota, the memory and the disk. A value
    that is too large for a request is named and left out. An interrupted run can be repeated.

    The exit status is 4 if a key could not be written, or if the history may lack some keys. If a
    time can stand for several states in which the keys differ, nothing is written, and the status
    is 4 too.
    """
    scope = scope_of(recursive=recursive, prefix=prefix)
    if backup is None and at is None:
        key, when = split_key_at_time(key_at_time or "")
        planned = _plan_from_history(
            session, keyspace, key, scope, when, history_from, ignore_leases=ignore_leases
        )
    elif backup is not None and history_from is None:
        key = key_at_time or ""
        if key_at_time == "":
            raise command_error(ExitCode.BAD_ARGUMENTS, "KEY is empty; for all keys, leave it out")
        planned = _plan_from_backup(session, backup, key, scope, at, ignore_leases=ignore_leases)
    else:
        reason = "--at needs --from, and --from is not allowed with --history-from"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    plan, when, moment, arguments, read_at, past = planned

    _print_plan(plan, when, show_secrets, shortens=sys.stdout.isatty() and not dry_run)
    if session.options.json:
        write_json({"revision": past.revision, "plan": list(_plan_records(plan))})
    report_expired(past)
    if past.is_complete and not (plan.has_work or plan.skipped):
        echo_error(
            f"Nothing to undo in {keyspace.name}: no key here differs from what it was at {when}"
        )
    _warn_of_deletions(plan, key, scope, when, past.latest_revision)
    if plan.has_work and not dry_run:
        if session.options.api == V3:
            v3_undo.require_space(session, raw(key), moment, plan.writes, arguments)
            results = v3_undo.write_all(session.v3, plan.writes)
        else:
            results = ((write, _try_write(keyspace, write, read_at)) for write in plan.writes)
        if not yes:
            _confirm(plan)
        # The TTL of a directory may end before the keys are written.
        failed = _set_directory_ttls(session, plan)
        _apply(plan, results, arguments)
        _report_directories(plan, failed + _create_directories(session, plan))
    if not past.is_complete or SkipReason.DIRECTORY in plan.skipped.values():
        raise command_error(ExitCode.SERVER_ERROR, "not all keys can be restored")


def _plan_from_history(
    session: Session,
    keyspace: Keyspace,
    key: str,
    scope: Scope,
    when: str,
    history_from: str | None,
    *,
    ignore_leases: bool,
) -> _Undo:
    moment = parse_when(when)
    with history_session(session, history_from) as history:
        if session.options.api == V3:
            await_standby(session, history, raw(key))
        past = read_past(type(keyspace)(history), key, moment, scope)
    if not past.has_changes and keyspace.history_hint(key, moment):
        raise command_error(ExitCode.SERVER_ERROR, "nothing undone: repeat this with --v3")
    if past.revision is not None:
        moment = Moment(past.revision)
    read_at = time.monotonic()
    states = read_present(keyspace, key, past)
    present = {path: _current_key(state) for path, state in states.items()}
    leases = {old.lease for old in past.keys.values() if old.lease}
    live_leases = {lease for lease in leases if session.v3.time_to_live(lease)}
    plan = plan_undo(past, present, live_leases, ignore_leases=ignore_leases)
    arguments = _arguments(key, scope, _fixed(moment))
    return _Undo(plan, when, moment, arguments, read_at, past._replace(revision=moment.revision))


def _plan_from_backup(
    session: Session, backup: Backup, key: str, scope: Scope, at: str | None, *, ignore_leases: bool
) -> _Undo:
    from vard_http._vardctl.commands.data import undo_from_backup  # imports most of the server

    is_v3 = session.select(False, True)
    moment = None if at is None else parse_when(at)
    if moment and moment.revision is not None and not is_v3:
        reason = "a backup is not searched by v2's index: give --at a time"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    make_plan = undo_from_backup.plan_v3 if is_v3 else undo_from_backup.plan_v2
    with backup.state_at(moment) as opened:
        plan, latest = make_plan(session, opened, key, scope, ignore_leases=ignore_leases)
    revision = opened.revision if is_v3 else None
    when = str(revision or (format_time(opened.time_ns) if opened.time_ns else "the backup"))
    # A location grows, and its newest state may have this command's own writes by the next run.
    words = ["--from", backup.address, *(["--at", when] if opened.is_from_location else [])]
    words += [f"--identity={identity}" for identity in backup.identities]
    words += [f"--cluster={backup.cluster}"] if backup.cluster else []
    arguments = _FLAGS[scope] + shell_line([*words, key] if key else words)
    past = Past({}, plan.unknown_prefixes, latest or None, revision=revision)
    return _Undo(plan, when, Moment(latest), arguments, time.monotonic(), past)


def _fixed(moment: Moment) -> str:
    """Returns a revision or a time, because a later run would take an age for a later moment."""
    if moment.revision is not None:
        return str(moment.revision)
    return datetime.fromtimestamp(moment.at, UTC).isoformat()


def _arguments(key: str, scope: Scope, when: object) -> str:
    """Returns the arguments that select the same keys at `when`, quoted for a shell."""
    return _FLAGS[scope] + shell_word(f"{key}@{when}")


def _current_key(state: KeyState) -> CurrentKey:
    return CurrentKey(state.value, state.index, state.lease, state.ttl, state.is_directory)


def _print_plan(plan: UndoPlan, when: str, show_secrets: bool, *, shortens: bool) -> None:
    keys = sorted((write.key, position) for position, write in enumerate(plan.writes))
    shown = keys[: _MAX_DIFFS if shortens else None]
    for _, position in shown:
        write = plan.writes[position]
        current = write.current
        values = (current.value, write.value)
        decode = decodes_by_default(*values, show_secrets=show_secrets)
        print_diff(write.key, *values, "now", when, raw=not decode, show_secrets=show_secrets)
        if write.value is not None and (write.lease, write.ttl) != (current.lease, current.ttl):
            echo_error(f"{printable_path(write.key)}: {_describe_expiry(write)}")
    if len(shown) < len(plan.writes):
        echo_error(f"... and {len(plan.writes) - len(shown)} more, which --dry-run shows")
    for key in plan.directories:
        echo_error(f"{printable_path(key)}/: returns as a directory without keys")
    for key, ttl in plan.directory_ttls.items():
        echo_error(f"{printable_path(key)}/: {_describe_ttl(ttl)}")
    for key, reason in plan.skipped.items():
        echo_error(f"{printable_path(key)}: skipped, because {reason}")
    report_unknown(plan.unknown_prefixes)
    recreated = (write for write in plan.writes if write.current.value is None)
    if any(is_kubernetes_object(write.key, write.value) for write in recreated):
        echo_error(
            "For deleted objects, `vardctl kubernetes undelete` is safer: it checks owners,"
            " addresses and volumes"
        )


def _plan_records(plan: UndoPlan) -> Iterator[dict[str, str]]:
    """Yields the plan for `--json`, with the actions of `vardctl load`."""
    for write in plan.writes:
        action = "create" if write.current.value is None else "change"
        if write.value is None:
            action = "remove"
        yield {"action": action, **encode_field("key", write.key)}
    for key in plan.directories:
        yield {"action": "create", **encode_field("key", key)}
    for key in plan.directory_ttls:
        yield {"action": "change", **encode_field("key", key)}
    for key, reason in plan.skipped.items():
        yield {"action": "skip", **encode_field("key", key), "reason": reason}


def _warn_of_deletions(
    plan: UndoPlan, key: str, scope: Scope, when: str, latest_revision: int | None
) -> None:
    """Prints how many keys the plan deletes, if any.

    `@10` in place of `@10m` deletes nearly all keys, which "Restore N keys?" would hide.
    """
    count = sum(write.value is None for write in plan.writes)
    if not count:
        return
    moment = f"revision {when}" if when.isdigit() else when
    echo_error(f"This deletes {pluralize(count, 'key', 'keys')} that did not exist at {moment}")
    if latest_revision is not None:
        echo_error(f"The present state is {_arguments(key, scope, latest_revision)}")


def _describe_expiry(write: Write) -> str:
    if write.lease:
        return f"gets its lease {format_lease(write.lease)} back"
    return _describe_ttl(write.ttl)


def _describe_ttl(ttl: int | None) -> str:
    return f"gets the remaining {ttl} s of its TTL" if ttl else "is permanent again"


def _confirm(plan: UndoPlan) -> None:
    if not sys.stdin.isatty():
        reason = "cannot prompt for confirmation without a terminal: use --yes or --dry-run"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    count = pluralize(len(plan.writes), "key", "keys")
    if directories := len(plan.directories) + len(plan.directory_ttls):
        count += f" and {pluralize(directories, 'directory', 'directories')}"
    if not ask(f"Restore {count}?"):
        raise click.Abort


def _apply(
    plan: UndoPlan, results: Iterator[tuple[Write, ClientError | None]], argument: str
) -> None:
    """Makes the writes by reading `results`, and reports the outcome."""
    total = len(plan.writes)
    problems = {}
    restored = 0
    try:
        with progress_bar(total) if total > _MAX_DIFFS else nullcontext(lambda: None) as advance:
            for write, error in results:
                if error is None:
                    restored += 1
                else:
                    problems[write.key] = _problem_of_one_key(error)
                advance()
    except ClientError, CommandError, KeyboardInterrupt:
        echo_error(
            f"Stopped after {restored} of {pluralize(total, 'key', 'keys')}."
            f" To continue, undo {argument}"
        )
        raise
    finally:
        for key, problem in problems.items():
            echo_error(f"{printable_path(key)}: {problem}, nothing written")
    if problems:
        raise command_error(ExitCode.SERVER_ERROR, f"{len(problems)} of {total} not restored")
    skipped = f", {len(plan.skipped)} skipped" if plan.skipped else ""
    if plan.writes:
        echo_error(f"{pluralize(len(plan.writes), 'key', 'keys')} restored{skipped}")


def _set_directory_ttls(session: Session, plan: UndoPlan) -> int:
    """Makes existing v2 directories expire as they did. Returns the number of failures."""
    failed = 0
    for key, ttl in plan.directory_ttls.items():
        if not _try_set_directory_ttl(session, text_of(key), ttl):
            echo_error(f"{printable_path(key)}/: it is gone in the meantime, nothing written")
            failed += 1
    return failed


def _try_set_directory_ttl(session: Session, key: str, ttl: int | None) -> bool:
    try:
        # v2 has no condition for a directory, and the update would empty a key of that name.
        if not session.client.get(key, quorum=True).node.dir:
            return False
        session.client.make_directory(key, ttl=ttl, prev_exist=True)
    except KeyNotFound, NotDirectory:
        return False
    return True


def _create_directories(session: Session, plan: UndoPlan) -> int:
    """Creates the v2 directories that no key has brought back. Returns the number of failures."""
    failed = 0
    for key, ttl in plan.directories.items():
        try:
            session.client.make_directory(text_of(key), ttl=ttl, prev_exist=False)
        except NodeExists, NotDirectory:
            echo_error(f"{printable_path(key)}/: something else is in its place, nothing written")
            failed += 1
    return failed


def _report_directories(plan: UndoPlan, failed: int) -> None:
    """Prints how many directories were restored. Raises CommandError if some have `failed`."""
    if failed:
        reason = f"{pluralize(failed, 'directory', 'directories')} not restored"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    if count := len(plan.directories) + len(plan.directory_ttls):
        echo_error(f"{pluralize(count, 'directory', 'directories')} restored")


def _try_write(keyspace: Keyspace, write: Write, read_at: float) -> ClientError | None:
    # A swap compares only the index, and gives the key the lease or the remaining TTL of the state.
    state = KeyState(None, write.current.revision, write.ttl, read_at, write.lease)
    try:
        if write.value is None:
            keyspace.compare_and_delete(text_of(write.key), state)
        else:
            keyspace.compare_and_swap(text_of(write.key), state, write.value, ttl=None)
    except ClientError as error:
        return error
    return None


def _problem_of_one_key(error: ClientError) -> str:
    """Returns why a key was not written. Errors that may affect all keys are raised."""
    if isinstance(error, (*CONFLICT_ERRORS, NotFile)):
        return "changed by another client in the meantime"
    if isinstance(error, NotDirectory):
        return "its directory is a key now"
    if ErrorText.TOO_LARGE.matches(error):
        return "too large for the members' --max-request-bytes"
    if v3_undo.has_lease_ended(error):
        return SkipReason.LEASE_ENDED
    if isinstance(error, v3.Refused) and ErrorText.NO_SPACE.matches(error):
        reason = f"{error}. {v3_undo.DO_NOT_COMPACT} Raise the quota, and disarm any alarm"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    raise error

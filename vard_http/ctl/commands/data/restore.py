"""`vardctl restore`, which resets keys to their values in the past."""

import sys
import time

import click

from vard_http.backup.tree import text_of
from vard_http.client import NotDirectory, NotFile, v3
from vard_http.client.requests import raw
from vard_http.client.v3.messages import NOT_FOUND
from vard_http.ctl.apis.backends import pass_keyspace
from vard_http.ctl.apis.keyspace import CONFLICT_ERRORS, Keyspace, KeyState
from vard_http.ctl.apis.v3.leases import format_lease
from vard_http.ctl.apis.v3.standby_history import (
    await_standby,
    history_from_option,
    history_session,
)
from vard_http.ctl.commands.data.diff import (
    print_diff,
    read_past,
    read_state,
    report_unknown,
    split_key_at_time,
)
from vard_http.ctl.completion import complete_key
from vard_http.ctl.options import show_secrets_option, yes_option
from vard_http.ctl.output.console import ExitCode, command_error, echo_error
from vard_http.ctl.output.objects import decodes_by_default, is_kubernetes_object
from vard_http.ctl.session import V3, Session, pass_session
from vard_http.undo import CurrentKey, SkipReason, UndoPlan, Write, plan_undo
from vard_http.util.formatting import pluralize, printable_path


@click.command()
@click.argument("key_at_time", metavar="KEY@WHEN", shell_complete=complete_key)
@yes_option
@click.option("--dry-run", is_flag=True, help="Show the changes without making them.")
@history_from_option
@click.option(
    "--ignore-leases",
    is_flag=True,
    help="Skip no key for its lease or TTL. An expired key becomes permanent.",
)
@show_secrets_option
@pass_keyspace
@pass_session
def restore(
    session: Session,
    keyspace: Keyspace,
    key_at_time: str,
    yes: bool,
    dry_run: bool,
    history_from: str | None,
    ignore_leases: bool,
    show_secrets: bool,
) -> None:
    """Reset KEY and the keys below it to their values at WHEN.

    WHEN has the same forms as in `vardctl diff`. The changes are shown first, and each key is
    written only if it has not changed since it was shown. Keys whose lease or TTL has ended are
    skipped, and so are new keys that have one.
    """
    key, when = split_key_at_time(key_at_time)
    with history_session(session, history_from) as history:
        if session.options.api == V3:
            await_standby(session, history, raw(key))
        past = read_past(type(keyspace)(history), key, when)
    read_at = time.monotonic()
    present = {path: _read_current(keyspace, path) for path in past.keys}
    leases = {old.lease for old in past.keys.values() if old.lease}
    live_leases = {lease for lease in leases if session.v3.time_to_live(lease)}
    plan = plan_undo(past, present, live_leases, ignore_leases=ignore_leases)

    _print_plan(plan, when, show_secrets)
    _warn_of_deletions(plan, key, when, past.latest_revision)
    if not past.has_leases:
        echo_error("This member is too old to report leases and TTLs: keys return without them")
    if plan.writes and not dry_run:
        if not yes:
            _confirm(plan)
        _apply(keyspace, plan, read_at)
    if plan.unknown_prefixes or SkipReason.DIRECTORY in plan.skipped.values():
        raise command_error(ExitCode.SERVER_ERROR, "not all keys can be restored")


def _read_current(keyspace: Keyspace, key: bytes) -> CurrentKey:
    state = read_state(keyspace, key)
    return CurrentKey(state.value, state.index, state.lease, state.ttl, state.is_directory)


def _print_plan(plan: UndoPlan, when: str, show_secrets: bool) -> None:
    for write in sorted(plan.writes):
        current = write.current
        values = (current.value, write.value)
        decode = decodes_by_default(*values, show_secrets=show_secrets)
        print_diff(write.key, *values, "now", when, raw=not decode, show_secrets=show_secrets)
        if write.value is not None and (write.lease, write.ttl) != (current.lease, current.ttl):
            echo_error(f"{printable_path(write.key)}: {_describe_expiry(write)}")
    for key, reason in plan.skipped.items():
        echo_error(f"{printable_path(key)}: skipped, because {reason}")
    report_unknown(plan.unknown_prefixes)
    recreated = (write for write in plan.writes if write.current.value is None)
    if any(is_kubernetes_object(write.key, write.value) for write in recreated):
        echo_error(
            "For deleted objects, `vardctl kubernetes undelete` is safer: it checks owners,"
            " addresses and volumes"
        )
    if not (plan.writes or plan.skipped or plan.unknown_prefixes):
        echo_error(f"Nothing to restore: no key here differs from what it was at {when}")


def _warn_of_deletions(plan: UndoPlan, key: str, when: str, latest_revision: int | None) -> None:
    """`@10` in place of `@10m` deletes nearly all keys, which "Restore N keys?" would hide."""
    count = sum(write.value is None for write in plan.writes)
    if not count:
        return
    moment = f"revision {when}" if when.isdigit() else when
    echo_error(f"This deletes {pluralize(count, 'key', 'keys')} that did not exist at {moment}")
    if latest_revision is not None:
        echo_error(f"The present state is {printable_path(raw(key))}@{latest_revision}")


def _describe_expiry(write: Write) -> str:
    if write.lease:
        return f"gets its lease {format_lease(write.lease)} back"
    return f"gets the remaining {write.ttl} s of its TTL" if write.ttl else "is permanent again"


def _confirm(plan: UndoPlan) -> None:
    if not sys.stdin.isatty():
        reason = "cannot prompt for confirmation without a terminal: use --yes or --dry-run"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    click.confirm(f"Restore {pluralize(len(plan.writes), 'key', 'keys')}?", abort=True, err=True)


def _apply(keyspace: Keyspace, plan: UndoPlan, read_at: float) -> None:
    failures = 0
    for write in plan.writes:
        if problem := _try_write(keyspace, write, read_at):
            failures += 1
            echo_error(f"{printable_path(write.key)}: {problem}, nothing written")
    if failures:
        raise command_error(ExitCode.SERVER_ERROR, f"{failures} of {len(plan.writes)} not restored")
    skipped = f", {len(plan.skipped)} skipped" if plan.skipped else ""
    echo_error(f"{pluralize(len(plan.writes), 'key', 'keys')} restored{skipped}")


def _try_write(keyspace: Keyspace, write: Write, read_at: float) -> str | None:
    """Returns why this key was not written. Errors that may affect all keys are raised."""
    # A swap compares only the index, and gives the key the lease or the remaining TTL of the state.
    state = KeyState(None, write.current.revision, write.ttl, read_at, write.lease)
    try:
        if write.value is None:
            keyspace.compare_and_delete(text_of(write.key), state)
        else:
            keyspace.compare_and_swap(text_of(write.key), state, write.value, ttl=None)
    except (*CONFLICT_ERRORS, NotFile):
        return "changed by another client in the meantime"
    except NotDirectory:
        return "its directory is a key now"
    except v3.Refused as error:
        if error.code != NOT_FOUND:
            raise
        return SkipReason.LEASE_ENDED
    return None

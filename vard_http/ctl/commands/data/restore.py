"""`vardctl restore`, which resets keys to their values in the past."""

import sys
from contextlib import closing
from dataclasses import replace

import click

from vard_http.backup.tree import pluralize, printable_path, text_of
from vard_http.ctl.apis.backends import pass_keyspace
from vard_http.ctl.apis.keyspace import CONFLICT_ERRORS, Keyspace
from vard_http.ctl.commands.data.diff import (
    ChangedKey,
    find_changed_keys,
    print_diff,
    split_key_at_time,
)
from vard_http.ctl.completion import complete_key
from vard_http.ctl.options import yes_option
from vard_http.ctl.output.console import ExitCode, command_error, echo_error
from vard_http.ctl.session import Session, pass_session


@click.command()
@click.argument("key_at_time", metavar="KEY@WHEN", shell_complete=complete_key)
@yes_option
@click.option("--dry-run", is_flag=True, help="Show the changes without making them.")
@click.option("--history-from", metavar="URLS", help="Read the old values from this standby.")
@pass_keyspace
@pass_session
def restore(
    session: Session,
    keyspace: Keyspace,
    key_at_time: str,
    yes: bool,
    dry_run: bool,
    history_from: str | None,
) -> None:
    """Reset KEY and the keys below it to their values at WHEN.

    WHEN has the same forms as in `vardctl diff`. The changes are shown first, and each key is
    written only if it has not changed since it was shown.
    """
    key, when = split_key_at_time(key_at_time)
    options = replace(session.options, endpoints=history_from or "", discovery_srv="")
    with closing(Session(options)) as standby:
        history = type(keyspace)(standby) if history_from else None
        changed_keys = list(find_changed_keys(keyspace, key, when, history))
    for changed in changed_keys:
        print_diff(changed.key, changed.current.value, changed.old_value, "now", when)
    if dry_run or not changed_keys:
        return
    key_count = pluralize(len(changed_keys), "key", "keys")
    if not yes:
        if not sys.stdin.isatty():
            reason = "cannot prompt for confirmation without a terminal: use --yes or --dry-run"
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        click.confirm(f"Restore {key_count}?", abort=True, err=True)
    conflicts = 0
    for changed in changed_keys:
        try:
            _restore_key(keyspace, changed)
        except CONFLICT_ERRORS:
            conflicts += 1
            name = printable_path(changed.key)
            echo_error(f"{name}: changed by another client in the meantime, nothing written")
    if conflicts:
        reason = f"{conflicts} of {len(changed_keys)} not restored"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    echo_error(f"{key_count} restored")


def _restore_key(keyspace: Keyspace, changed: ChangedKey) -> None:
    if changed.old_value is None:
        keyspace.compare_and_delete(text_of(changed.key), changed.current)
    else:
        keyspace.compare_and_swap(
            text_of(changed.key), changed.current, changed.old_value, ttl=None
        )

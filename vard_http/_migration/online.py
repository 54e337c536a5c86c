"""Imports from one running server into another: `vard-http import --from --to`, and `move`.

It finds out which of the v2 and v3 APIs each server has, and runs copy_v2.py and copy_v3.py.
"""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from functools import partial

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.apply_rules import (
    OPEN_RPCS_WARNING,
    has_open_rpcs,
    parse_release,
)
from vard_http._backup.status import print_status
from vard_http._migration.copy_accounts import copy_accounts
from vard_http._migration.copy_leases import LeaseCopier
from vard_http._migration.copy_v2 import V2Copier, V2Incomplete, V2Missing
from vard_http._migration.copy_v3 import V3Copier
from vard_http._migration.counters import raise_revision, raise_v2_index
from vard_http._migration.follow import follow_changes
from vard_http._migration.protection import require_v2_protection, require_v3_protection
from vard_http._migration.sides import Choices, Side
from vard_http._migration.v3_server import V3Server
from vard_http._util.formatting import pluralize
from vard_http.client import ClientError, Unauthorized
from vard_http.client._tree import path_of
from vard_http.client.v3.messages import PERMISSION_DENIED, Refused


def import_online(source: Side, target: Side, choices: Choices) -> None:
    """Copies the data of both APIs.

    Either server may lack either API. Raises TransferError if the source has data for an API that
    the target lacks, if v2 nodes need a check, or if the target has data that may have been deleted
    in the source, but only after it has copied everything else.
    """
    # The import copies the source's v3 users, so their login also works when it is repeated.
    as_v3_user = target.logged_in_as(target.login or source.login)
    if source.v3 and as_v3_user.v3 and "auth" not in choices.leave_out:
        require_v3_protection(source.v3, as_v3_user.v3)
    has_surplus = False

    def note_surplus() -> None:
        nonlocal has_surplus
        has_surplus = True

    v2_copier = None
    v2_problem = ""
    try:
        v2_copier = prepare_v2(source, _admitted_to_v2(target, as_v3_user), choices, follows=False)
        v2_copier.on_surplus = note_surplus
        _print_all(v2_copier.copy())
    except V2Incomplete as incomplete:
        if v2_copier is None:
            raise
        v2_problem = str(incomplete)
        if source.v3:
            print_status(v2_problem)  # an error in the v3 part would hide it
    except V2Missing as missing:
        if source.v3 is None:
            raise
        print_status(str(missing))
        if missing.url == target.v2.endpoints[0]:
            v2_problem = f"v2's keys were left out: {target.url} does not serve the v2 API"
    if source.v3 and (target_v3 := as_v3_user.v3):
        raise_revision(source.v3, target_v3, as_v3_user, choices.bump)
        with LeaseCopier(source.v3, target_v3) as leases:
            v3_copier = V3Copier(
                source.v3, target_v3, leases, overwrite=choices.overwrite, on_surplus=note_surplus
            )
            _print_all(v3_copier.copy())
            if v2_copier and v2_copier.paths_due_for_ttl_check():
                # These v2 keys may have been refreshed in the source, and expired in the target.
                try:
                    list(v2_copier.copy())
                except V2Incomplete as incomplete:
                    v2_problem = str(incomplete)
            _import_accounts(source.v3, target_v3, note_surplus, overwrite=choices.overwrite)
        _report_alarms(source.v3)
        _report_open_rpcs(source.v3)
    elif source.v3 and "v3" not in choices.leave_out and _has_v3_data(source.v3):
        raise TransferError(
            f"the v3 data of {source.url} was left out: {target.url} has no v3 API. If that is a"
            " gateway, import into the etcd behind it; otherwise give --leave-out v3"
        )
    if v2_problem:
        raise TransferError(v2_problem)
    if has_surplus and "deletions" not in choices.leave_out:
        raise TransferError(
            f"everything was copied, but what is only in {target.url} may have been deleted in the"
            " source since an earlier run. Delete it there, and run this again; if it is the"
            " target's own, give --leave-out deletions"
        )


def _admitted_to_v2(target: Side, as_v3_user: Side) -> Side:
    """Returns the login for v2, which admits only v3's root once an import has copied the users."""
    with suppress(ClientError):  # The copy reports other errors.
        try:
            target.v2.get("/")
        except Unauthorized:
            return as_v3_user
    return target


def _has_v3_data(server: V3Server) -> bool:
    return server.is_authenticated or any(server.all_keys())


def move_v2(copier: V2Copier) -> None:
    """Copies the v2 keys and then their changes, until Ctrl-C."""
    _print_all(follow_changes(copier))


def _print_all(lines: Iterable[str]) -> None:
    for line in lines:
        print_status(line)


def prepare_v2(source: Side, target: Side, choices: Choices, *, follows: bool) -> V2Copier:
    """Checks that v2's keys may be copied, raises the target's index, and returns the copier.

    Raises V2Missing, other TransferErrors, and ClientError.
    """

    def show_progress(done: int, total: int) -> None:
        print_status(f"{done} of {pluralize(total, 'node', 'nodes')}", transient=True)

    copier = V2Copier(
        source.v2,
        target.v2,
        [path_of(key) for key in choices.hidden],
        show_progress,
        overwrite=choices.overwrite,
        find_hidden=partial(_find_hidden, source, choices),
        accepts_altered_bytes="bytes" in choices.leave_out,
    )
    has_keys, source_index = copier.survey_source()
    if has_keys or follows:
        copier.target_index()  # A target without v2 is not called unprotected.
        if "auth" not in choices.leave_out:
            require_v2_protection(source, target)
    # Without a key, there may still have been locks, whose indexes were fencing tokens.
    with suppress(V2Missing):
        raise_v2_index(source_index, copier.target_index, target, choices.bump)
    return copier


def _find_hidden(source: Side, choices: Choices) -> Collection[bytes]:
    found = source.find_hidden()
    if found is None and "hidden" not in choices.leave_out:
        raise V2Incomplete(
            f"{source.url} may have hidden v2 nodes, whose names begin with _, and cannot list"
            " them. If it is vard_http, give --from-user root. Otherwise import its data directory;"
            " or name those that you need with --hidden, and give --leave-out hidden"
        )
    return found or ()


def _report_alarms(source: V3Server) -> None:
    """Names the source's alarms. Copying them would block the other clients of the target."""
    try:
        alarms = source.rpc("maintenance/alarm").get("alarms", ())
    except Refused as error:
        print_status(f"the alarms of {source.url} could not be read: {error}")
        return
    if names := sorted({str(alarm.get("alarm", "NONE")) for alarm in alarms}):
        print_status(f"{source.url} has alarms, which are not copied: {', '.join(names)}")


def _report_open_rpcs(source: V3Server) -> None:
    if not source.is_authenticated:
        return
    with suppress(
        Refused, ValueError
    ):  # The warning names the versions, so it fits an unknown one.
        if not has_open_rpcs(parse_release(source.rpc("maintenance/status").get("version", ""))):
            return
    print_status(f"warning: {OPEN_RPCS_WARNING}")


def _import_accounts(
    source: V3Server, target: V3Server, on_surplus: Callable[[], None], *, overwrite: bool
) -> None:
    """Copies the v3 users and roles, if the login is permitted to."""
    try:
        for line in copy_accounts(source, target, overwrite=overwrite, on_surplus=on_surplus):
            print_status(line)
    except Refused as error:
        if error.code != PERMISSION_DENIED:
            raise
        print_status(f"users and roles were left out, as only role root may copy them: {error}")

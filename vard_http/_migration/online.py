"""Imports from one running server into another: `vard-http import --from --to`.

It finds out which of the v2 and v3 APIs each server has, and runs copy_v2.py and copy_v3.py.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.apply_rules import (
    OPEN_RPCS_WARNING,
    has_open_rpcs,
    parse_release,
)
from vard_http._backup.options import ConnectionOptions
from vard_http._backup.status import print_status
from vard_http._migration.copy_accounts import copy_accounts
from vard_http._migration.copy_leases import LeaseCopier
from vard_http._migration.copy_v2 import BulkWriter, V2Copier, V2Incomplete, V2Missing
from vard_http._migration.copy_v3 import V3Copier
from vard_http._migration.follow import follow_changes
from vard_http._migration.v3_server import V3Server
from vard_http._util.formatting import pluralize
from vard_http.client import Client, v3
from vard_http.client._tree import path_of
from vard_http.client.v3.messages import PERMISSION_DENIED, Refused, V3Missing


def import_online(
    source_url: str,
    source_options: ConnectionOptions,
    target_url: str,
    target_options: ConnectionOptions,
    *,
    hidden: Sequence[str],
    overwrite: bool,
    follow: bool,
) -> None:
    """Copies the data of both APIs, or with `follow` only the v2 keys and their changes.

    Either server may lack either API. Raises TransferError if the source has data for an API that
    the target lacks, or if v2 nodes need a check, but only after it has copied everything else.
    """
    source_login = source_options.read_login()
    target_login = target_options.read_login()
    source = source_options.make_client(Client, source_url, source_login)
    target = target_options.make_client(Client, target_url, target_login)
    if follow:
        import_v2(source, target, hidden=hidden, overwrite=overwrite, follow=True)
        return
    try:
        source_v3 = V3Server(source_options.make_client(v3.Client, source_url, source_login))
    except V3Missing:
        import_v2(source, target, hidden=hidden, overwrite=overwrite)
        return

    v2_copier = _make_v2_copier(source, target, hidden, overwrite=overwrite)
    v2_problem = ""
    try:
        for line in v2_copier.copy():
            print_status(line)
    except V2Incomplete as incomplete:
        v2_problem = str(incomplete)
        print_status(v2_problem)  # an error in the v3 part would hide it
    except V2Missing as missing:
        print_status(str(missing))
        if missing.url == target.endpoints[0]:
            v2_problem = f"v2's keys were left out: {target_url} does not serve the v2 API"

    try:
        # The import copies the source's users, so their login also works when it is repeated.
        login = target_login or source_login
        target_v3 = V3Server(target_options.make_client(v3.Client, target_url, login))
    except V3Missing as missing:
        if source_v3.is_authenticated or any(source_v3.all_keys()):
            raise TransferError(
                f"the v3 data of {source_v3.url} was left out: {missing}. If that is a gateway,"
                " import into the etcd behind it"
            ) from missing
    else:
        with LeaseCopier(source_v3, target_v3) as leases:
            for line in V3Copier(source_v3, target_v3, leases, overwrite=overwrite).copy():
                print_status(line)
            if v2_copier.paths_due_for_ttl_check():
                # These v2 keys may have been refreshed in the source, and expired in the target.
                try:
                    list(v2_copier.copy())
                except V2Incomplete as incomplete:
                    v2_problem = str(incomplete)
            _import_accounts(source_v3, target_v3, overwrite=overwrite)
        _report_alarms(source_v3)
        _report_open_rpcs(source_v3)
    if v2_problem:
        raise TransferError(v2_problem)


def import_v2(
    source: Client,
    target: Client,
    *,
    hidden: Sequence[str],
    overwrite: bool,
    follow: bool = False,
    bulk_writer: BulkWriter | None = None,
    has_one_history: Callable[[], bool] = lambda: True,
) -> None:
    """Copies the v2 keys. With `follow` it also copies their changes, until Ctrl-C."""
    copier = _make_v2_copier(source, target, hidden, overwrite=overwrite)
    copier.bulk_writer = bulk_writer
    copier.has_one_history = has_one_history
    report = follow_changes(copier) if follow else copier.copy()
    for line in report:
        print_status(line)


def _make_v2_copier(
    source: Client, target: Client, hidden: Sequence[str], *, overwrite: bool
) -> V2Copier:
    """Returns a copier that prints its progress."""

    def show_progress(done: int, total: int) -> None:
        print_status(f"{done} of {pluralize(total, 'node', 'nodes')}", transient=True)

    hidden_paths = [path_of(key) for key in hidden]
    return V2Copier(source, target, hidden_paths, show_progress, overwrite=overwrite)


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


def _import_accounts(source: V3Server, target: V3Server, *, overwrite: bool) -> None:
    """Copies the v3 users and roles, if the login is permitted to."""
    try:
        for line in copy_accounts(source, target, overwrite=overwrite):
            print_status(line)
    except Refused as error:
        if error.code != PERMISSION_DENIED:
            raise
        print_status(f"users and roles were left out, as only role root may copy them: {error}")

"""`vardctl lease`, which shows, grants, renews and revokes v3 leases."""

import time
from typing import Any, Final

import click

from vard_http._command_line.seconds import Seconds
from vard_http._command_line.spellings import kept_command
from vard_http._util.formatting import pluralize, printable_path
from vard_http._vardctl.api import v3_only
from vard_http._vardctl.apis.v3.leases import format_lease
from vard_http._vardctl.goflags import GoGroup
from vard_http._vardctl.options import LEASE_ID, yes_option
from vard_http._vardctl.output.console import (
    ExitCode,
    command_error,
    confirm,
    echo,
    echo_json,
    interruptible,
)
from vard_http._vardctl.output.formatting import encode_field, format_table
from vard_http._vardctl.session import Session, pass_session
from vard_http.client import ClusterUnavailable, v3
from vard_http.client.recipes.own_key import RETRY_SECONDS
from vard_http.client.transport.scheduling import REFRESHES_PER_TTL
from vard_http.client.v3.messages import PERMISSION_DENIED

_HEADER: Final = ("LEASE", "TIME LEFT", "GRANTED", "KEYS")
_KEYS_PER_ROW: Final = 3
_HIDDEN_KEYS: Final = "(permission denied)"

_lease_argument = click.argument("lease_id", metavar="ID", type=LEASE_ID)


@click.group(cls=GoGroup, invoke_without_command=True)
@v3_only
@click.pass_context
def lease(ctx: click.Context) -> None:
    """List, show, grant, renew and revoke v3 leases."""
    if ctx.invoked_subcommand is None:
        ctx.invoke(list_leases)


@lease.command("list")
@v3_only
@pass_session
def list_leases(session: Session) -> None:
    """List the leases with their time left and their first keys."""
    rows = []
    for lease_id in session.v3.leases():
        status, sees_keys = _look_up(session.v3, lease_id)
        if status is None:
            continue  # it has ended since it was listed
        if session.wants_json():
            echo_json(_json_record(status, sees_keys))
            continue
        keys = ", ".join(map(printable_path, status.keys[:_KEYS_PER_ROW]))
        if len(status.keys) > _KEYS_PER_ROW:
            keys += f" and {len(status.keys) - _KEYS_PER_ROW} more"
        times = (f"{status.ttl}s", f"{status.granted_ttl}s")
        rows.append((format_lease(lease_id), *times, keys if sees_keys else _HIDDEN_KEYS))
    if not session.wants_json():
        echo(format_table(_HEADER, rows) if rows else "no leases")


@lease.command("show")
@v3_only
@_lease_argument
@pass_session
def show(session: Session, lease_id: int) -> None:
    """Show a lease's time left and all its keys."""
    _print_lease(session, lease_id)


lease.add_command(kept_command(show), "timetolive")  # etcdctl's name


@lease.command("grant")
@v3_only
@click.argument("ttl", metavar="SECONDS", type=Seconds(click.IntRange(min=1)))
@pass_session
def grant(session: Session, ttl: int) -> None:
    """Grant a lease and print its ID, for `put --v3 --lease ID`."""
    lease_id = format_lease(session.v3.grant(ttl))
    if session.wants_json():
        echo_json({"id": lease_id})
    else:
        echo(lease_id)


@lease.command("keep-alive")
@v3_only
@click.option("--once", is_flag=True, help="Renew the lease once and exit.")
@_lease_argument
@pass_session
def keep_alive(session: Session, once: bool, lease_id: int) -> None:
    """Renew a lease until Ctrl-C, or until it has ended."""
    expires_at = 0.0
    ttl = 0
    with interruptible():
        while True:
            try:
                ttl = session.v3._renew(lease_id, ttl) if ttl else session.v3.keep_alive(lease_id)
            except ClusterUnavailable:
                if time.monotonic() >= expires_at:
                    raise
                time.sleep(RETRY_SECONDS)
                continue
            expires_at = time.monotonic() + ttl
            if session.wants_json():
                echo_json({"id": format_lease(lease_id), "ttl": ttl})
            else:
                echo(f"lease {format_lease(lease_id)} renewed for {ttl}s")
            if once:
                return
            time.sleep(ttl / REFRESHES_PER_TTL)


@lease.command("revoke")
@v3_only
@yes_option
@_lease_argument
@pass_session
def revoke(session: Session, yes: bool, lease_id: int) -> None:
    """Show a lease, and after a confirmation revoke it, which deletes its keys."""
    _print_lease(session, lease_id)
    if not yes:
        confirm(f"revoke the lease {format_lease(lease_id)} and delete its keys")
    session.v3.revoke(lease_id)
    if not session.wants_json():
        echo(f"lease {format_lease(lease_id)} revoked")


def _look_up(client: v3.Client, lease_id: int) -> tuple[v3.LeaseStatus | None, bool]:
    """Returns the status of a lease, and whether the user is allowed to see its keys."""
    try:
        return client.time_to_live(lease_id, keys=True), True
    except v3.Refused as error:
        if error.code != PERMISSION_DENIED:
            raise
    return client.time_to_live(lease_id), False


def _print_lease(session: Session, lease_id: int) -> None:
    """Prints a lease with its keys. Raises CommandError if it does not exist."""
    status, sees_keys = _look_up(session.v3, lease_id)
    name = f"lease {format_lease(lease_id)}"
    if status is None:
        raise command_error(ExitCode.SERVER_ERROR, f"{name} has ended, or never existed")
    if session.wants_json():
        echo_json(_json_record(status, sees_keys))
        return
    keys = pluralize(len(status.keys), "key", "keys") if sees_keys else f"keys {_HIDDEN_KEYS}"
    echo(f"{name}: {status.ttl}s of {status.granted_ttl}s left, {keys}")
    for key in status.keys:
        echo(f"  {printable_path(key)}")


def _json_record(status: v3.LeaseStatus, sees_keys: bool) -> dict[str, Any]:
    return {
        "id": format_lease(status.id),
        "ttl": status.ttl,
        "granted_ttl": status.granted_ttl,
        "keys": [encode_field("key", key) for key in status.keys] if sees_keys else None,
    }

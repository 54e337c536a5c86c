"""`vardctl alarm`, `compact` and `defragment`, which maintain v3's store."""

from typing import Final

import click

from vard_http._command_line.json_output import is_only_json
from vard_http._protobuf.fences import is_hand_back_fence
from vard_http._util.formatting import format_size
from vard_http._vardctl.api import v3_only
from vard_http._vardctl.goflags import GoCommand, GoGroup
from vard_http._vardctl.options import yes_option
from vard_http._vardctl.output.console import (
    ExitCode,
    command_error,
    confirm,
    echo,
    echo_error,
    echo_json,
    spinner,
)
from vard_http._vardctl.session import Session, locate, pass_session
from vard_http.client import ClientError, v3
from vard_http.client.v3 import maintenance

_ALARM_ADVICE: Final = {
    "NOSPACE": "v3 rejects writes. Delete keys that `vardctl du --v3` shows, if necessary. Then run"
    " `vardctl compact` and `vardctl alarm disarm`. If keys were deleted by mistake, undo"
    " that before you compact.",
    "CORRUPT": "The members' data differ. Run `vardctl check` before you disarm this alarm.",
}
_FENCE_ADVICE: Final = (
    "This is a fence, and etcd may serve by now. Repeat `vardctl standby hand-back`."
)
_BEFORE_ABANDONING: Final = "stop etcd, and delete its data and the snapshot"


@click.group(cls=GoGroup, invoke_without_command=True)
@v3_only
@click.pass_context
def alarm(ctx: click.Context) -> None:
    """List and disarm v3's alarms."""
    if ctx.invoked_subcommand is None:
        ctx.invoke(list_alarms)


@alarm.command("list")
@v3_only
@pass_session
def list_alarms(session: Session) -> None:
    """List the active alarms, and say how to clear them."""
    alarms = session.v3.alarms()
    _print_alarms(session, alarms, "raised by")
    if session.wants_json():
        return
    if any(map(_is_fence, alarms)):
        echo_error(_FENCE_ADVICE)
    else:
        for kind in sorted({each.kind for each in alarms} & _ALARM_ADVICE.keys()):
            echo_error(_ALARM_ADVICE[kind])


@alarm.command("disarm")
@yes_option
@v3_only
@pass_session
def disarm(session: Session, yes: bool = False) -> None:
    """Clear all alarms. An alarm is raised again if its cause persists.

    The fence of a hand-back is removed only after a confirmation, because that abandons the move.
    """
    alarms = session.v3.alarms()
    fences = [each for each in alarms if _is_fence(each)]
    for each in alarms:
        if each not in fences:
            session.v3.disarm(each)
    if fences:
        _abandon_hand_back(session, fences, is_confirmed=yes)
    _print_alarms(session, alarms, "disarmed for")


def _is_fence(alarm: v3.Alarm) -> bool:
    return alarm.kind == "CORRUPT" and is_hand_back_fence(alarm.member)


def _abandon_hand_back(session: Session, fences: list[v3.Alarm], *, is_confirmed: bool) -> None:
    # The gRPC client is slow to import.
    from vard_http._vardctl.commands.cluster.hand_back import remove_fences

    if not is_confirmed:
        echo_error(f"{_FENCE_ADVICE} To abandon the move instead, {_BEFORE_ABANDONING} first.")
        confirm("remove the fence, after which both sides may accept writes")
    remove_fences(session, [each.member for each in fences])
    echo_error(
        f"warning: the hand-back is abandoned, and finishing it would lose all writes from here on:"
        f" end any `vardctl` that still runs it, {_BEFORE_ABANDONING}"
    )


def _print_alarms(session: Session, alarms: list[v3.Alarm], verb: str) -> None:
    if session.wants_json():
        field = "member_id" if is_only_json() else "member"  # Elsewhere, `member` is a name.
        records = [{"alarm": each.kind, field: f"{each.member:x}"} for each in alarms]
        echo_json({"alarms": records})
        return
    for each in alarms:
        echo(f"{each.kind} {verb} member {each.member:x}")
    if not alarms:
        echo("no alarms")


@click.command(cls=GoCommand)
@click.argument("revision", type=click.IntRange(min=1), required=False)
@click.option(
    "--keep",
    type=click.IntRange(min=0),
    metavar="N",
    help="Compact all but the last N revisions.",
)
@click.option("--physical", is_flag=True, help="Wait until the member has finished compacting.")
@yes_option
@v3_only
@pass_session
def compact(
    session: Session, revision: int | None, keep: int | None, physical: bool, yes: bool
) -> None:
    """Discard the v3 values that were overwritten or deleted up to REVISION.

    Earlier revisions can then no longer be read or watched. Without REVISION and --keep, all old
    revisions are compacted after a confirmation. The members then free the space by themselves.

    On vard_http, the old values remain in the key history, within its limits; `vardctl history
    purge` erases them.
    """
    if revision is not None and keep is not None:
        raise command_error(ExitCode.BAD_ARGUMENTS, "give either REVISION or --keep")
    if revision is None:
        current = session.v3.call(maintenance.status()).revision
        revision = current - (keep or 0)
        if revision < 1:
            reason = f"nothing to compact: the current revision is only {current}"
            raise command_error(ExitCode.SERVER_ERROR, reason)
        if keep is None and not yes:
            confirm(f"discard all old values up to the current revision, {revision}")
    session.v3.compact(revision, physical=physical)
    if session.wants_json():
        echo_json({"compacted": revision})
    else:
        echo(f"compacted revision {revision}")


@click.command(cls=GoCommand)
@click.option("--cluster", "all_members", is_flag=True, help="Defragment all members.")
@v3_only
@pass_session
def defragment(session: Session, all_members: bool) -> int:
    """Return the free space in the members' databases to the file system.

    The endpoints, or with --cluster all members, are defragmented one at a time. The exit status is
    4 if that fails for any of them. vard_http does this by itself, so only etcd needs it.
    """
    client = session.v3
    status = ExitCode.SUCCESS
    for endpoint in _endpoints_to_defragment(session, all_members):
        try:
            before = client.call(maintenance.status(endpoint)).database_bytes
            with spinner(f"defragmenting {endpoint}"):
                client.defragment(endpoint)
            after = client.call(maintenance.status(endpoint)).database_bytes
        except (ClientError, ValueError) as error:  # a member may advertise an unusable URL
            echo_error(f"Error:  {endpoint} was not defragmented: {error}")
            status = ExitCode.SERVER_ERROR
            continue
        if session.wants_json():
            echo_json({"endpoint": endpoint, "bytes_before": before, "bytes_after": after})
        else:
            echo(f"defragmented {endpoint}: {format_size(before)} -> {format_size(after)}")
    return status


def _endpoints_to_defragment(session: Session, all_members: bool) -> list[str]:
    client = session.v3
    members = client.call(maintenance.members())  # also fails early if no member responds
    if all_members:
        return [member.client_urls[0] for member in locate(client, members) if member.client_urls]
    if session.options.endpoints or session.options.discovery_srv:
        return list(client.endpoints)
    # The default endpoints are guesses at one local member, so only the one that responded counts.
    return [client.api.endpoints.order()[0]]

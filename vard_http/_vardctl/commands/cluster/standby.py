"""`vardctl standby`. The cluster holds the state of a takeover, so any run can continue it."""

import contextlib
import dataclasses
import math
from pathlib import Path

import click
import msgspec

from vard_http._command_line.seconds import Seconds
from vard_http._standby.messages import (
    AFTER_PROMOTION,
    DEFAULT_BUMP,
    UNWATCHED,
    AbortReason,
    Query,
    Status,
)
from vard_http._util.formatting import pluralize
from vard_http._vardctl.commands.cluster.standby_queries import (
    STATUS_QUERY,
    retry_query,
    send_query,
)
from vard_http._vardctl.commands.cluster.standby_takeover import (
    IN_TAKEOVER,
    abort_takeover,
    run_takeover,
)
from vard_http._vardctl.goflags import GoGroup
from vard_http._vardctl.options import yes_option
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    confirm,
    echo,
    echo_error,
    echo_json,
)
from vard_http._vardctl.session import Session, pass_session
from vard_http.client._member_version import MEMBER_TOO_OLD


@click.group(cls=GoGroup, invoke_without_command=True)
@click.pass_context
def standby(ctx: click.Context) -> None:
    """Monitor a standby, make it take the place of its source, or go back to etcd.

    The endpoints are those of the standby. With auth enabled, only root may use these commands.
    """
    if ctx.invoked_subcommand is None:
        ctx.invoke(show_status)


@standby.command("status")
@pass_session
def show_status(session: Session) -> None:
    """Show the lag and the last verified revision. The exit status is 0 only if all is well."""
    status = send_query(session, STATUS_QUERY)
    if session.wants_json():
        echo_json(msgspec.to_builtins(status))
    else:
        for name, value in _describe(status):
            echo(f"{name + ':':<10}{value}")
    if not status.healthy:
        raise CommandError(ExitCode.UNHEALTHY)


def _describe(status: Status) -> list[tuple[str, object]]:
    rows: list[tuple[str, object]] = [("state", status.state), ("revision", status.revision)]
    if status.state not in AFTER_PROMOTION:
        verified = f"revision {status.verified_revision}" if status.verified_revision else "not yet"
        if status.verified_seconds_ago is not None:
            verified += f", {status.verified_seconds_ago:.0f} s ago"
        revisions = pluralize(status.lag_revisions, "revision", "revisions")
        rows += [
            ("source", status.source),
            ("lag", f"{revisions}, {status.lag_seconds:.1f} s"),
            ("verified", verified),
            ("covers", status.verified_covers),
            ("v2 keys", "not followed"),
        ]
    rows += [("problem", status.problem), *(("differs", key) for key in status.different_keys)]
    if status.retry_seconds is not None:
        rows.append(("retry", f"in {status.retry_seconds:.0f} s"))
    if status.deadline_seconds is not None:
        rows.append(("aborts", f"in {status.deadline_seconds:.0f} s, if the source still runs"))
    rows += [("aborted", status.abort_reason), ("advice", status.advice)]
    return [(name, value) for name, value in rows if value]


@standby.command("takeover")
@yes_option
@click.option("--dry-run", is_flag=True, help="Only check the preconditions.")
@click.option(
    "--stop-source",
    metavar="COMMAND",
    help="Shell command that stops all members of the source, and keeps them from restarting.",
)
@click.option("--discard-v2", is_flag=True, help="Take over even if v2 keys are lost.")
@click.option(
    "--source-isolated",
    is_flag=True,
    help="Count a member of the source that does not respond as stopped. If clients can still"
    " reach it, two clusters serve.",
)
@click.option(
    "--source-direct",
    is_flag=True,
    help="The URLs of --standby-of are forwarded ports, which keep working while /health fails.",
)
@click.option(
    "--accept-accounts",
    is_flag=True,
    help="You have checked the source's users and roles, which changed under the last fence.",
)
@click.option(
    "--wait",
    type=Seconds(click.FloatRange(min=0, min_open=True)),
    metavar="SECONDS",
    help="Abort if the source is not drained, or not stopped, in this time."
    " [default: 60; no limit for a stop by hand, while vardctl runs]",
)
@pass_session
def takeover(
    session: Session,
    yes: bool,
    dry_run: bool,
    stop_source: str | None,
    wait: float | None,
    discard_v2: bool,
    source_isolated: bool,
    source_direct: bool = False,
    accept_accounts: bool = False,
) -> None:
    """Fence and drain the source, have it stopped, and promote the standby. Nothing is lost.

    Ctrl-C aborts until the source is stopped. The standby is promoted only if it has watched the
    fence until then. After a failure, `vardctl standby status` says what to do.
    """
    query = Query(
        "check",
        discard_v2,
        source_isolated,
        source_direct=source_direct,
        accept_accounts=accept_accounts,
    )
    send_query(session, STATUS_QUERY)
    status = retry_query(session, query)
    if status.state == "promoted":
        _require_unforced(status)
        echo("the cluster has already been promoted")
        return
    if status.state in IN_TAKEOVER:
        echo("a takeover is in progress")
    else:
        _report_readiness(status)
    if dry_run:
        return
    if not yes:
        confirm("stop writes on the source and take over")
    status = run_takeover(session, query, status, stop_source, wait)
    _require_unforced(status)
    echo(f"promoted at revision {status.revision}; do not start the source again as it was")


def _require_unforced(status: Status) -> None:
    """Raises CommandError after a forced promotion, since status 0 says that nothing was lost."""
    if status.was_forced:
        raise command_error(
            ExitCode.SERVER_ERROR,
            "the cluster was promoted by force, so it accepts writes, but may lack the source's"
            " last ones",
        )


def _report_readiness(status: Status) -> None:
    if status.pause_seconds is None or not status.has_strict_fences:
        # As the leader, such a member would be promoted without having watched the fence.
        raise command_error(ExitCode.SERVER_ERROR, MEMBER_TOO_OLD)
    for warning in status.warnings:
        echo_error(f"warning: {warning}")
    verdict = "ready, except for the warnings" if status.warnings else "ready"
    echo(f"{verdict}: the standby equals its source at revision {status.verified_revision}")
    seconds = math.ceil(status.pause_seconds)
    echo(f"writes will pause for about {seconds} s, plus the time to stop the source")


@standby.command("abort")
@pass_session
def abort(session: Session) -> None:
    """End a takeover whose source still runs, so that the source accepts writes again."""
    send_query(session, STATUS_QUERY)
    abort_takeover(session)


@standby.command("promote")
@yes_option
@click.option("--force", is_flag=True, help="Accept the loss of what has not been copied.")
@click.option(
    "--bump-revision",
    type=click.IntRange(1, (1 << 63) - 1),
    default=DEFAULT_BUMP,
    metavar="N",
    help="Must exceed the number of lost revisions. [default: up to a value from the clock]",
)
@pass_session
def promote(session: Session, yes: bool, force: bool, bump_revision: int) -> None:
    """Promote a standby whose source is lost. It refuses while the source serves."""
    send_query(session, STATUS_QUERY)
    status = retry_query(session, Query("check-force", bump_revision=bump_revision))
    if status.state == "promoted":
        echo("the cluster has already been promoted")
        return
    if status.state == "drained" and status.has_strict_fences and UNWATCHED not in status.problem:
        echo("the source was drained, so `vardctl standby takeover` can finish without any loss")
    echo(
        f"Writes after revision {status.revision} are lost: at least"
        f" {pluralize(status.lag_revisions, 'revision', 'revisions')},"
        f" from at most the last {status.lag_seconds + 1:.0f} s.\n"
        "So are all v2 keys, and possibly the latest changes of leases, users and roles.\n"
        "The revision is raised and marked compacted, so watchers read again.\n"
        "Holders of locks at the old site may still be running. Keep the source from starting."
    )
    if AbortReason(status.abort_reason).has_changed_accounts:
        echo_error(f"warning: check the accounts after the promotion: {status.abort_reason}")
    if not force:
        raise command_error(ExitCode.BAD_ARGUMENTS, "nothing was changed: add --force to promote")
    if not yes:
        confirm("promote the standby")
    status = retry_query(session, Query("force", bump_revision=bump_revision))
    echo(f"promoted at revision {status.revision}")


@standby.command("hand-back")
@click.argument("file", type=click.Path(dir_okay=False, path_type=Path))
@yes_option
@click.option("--dry-run", is_flag=True, help="Only check, and time a snapshot without the fence.")
@click.option(
    "--switch",
    default="",
    metavar="COMMAND",
    help="Shell command that restores FILE for each member of etcd, stops all members of this"
    " cluster, and starts etcd in the background.",
)
@click.option(
    "--to",
    default="",
    metavar="URLS",
    help="Where etcd will serve, comma-separated. [default: this cluster's client URLs]",
)
@click.option(
    "--to-quota-bytes",
    type=click.IntRange(min=1),
    metavar="N",
    help="etcd's --quota-backend-bytes, which the snapshot must fit. [default: this cluster's]",
)
@click.option(
    "--source-isolated",
    is_flag=True,
    help="Leave this cluster running and fenced, because --switch moves all clients to --to. One"
    " that stays would read old data, and believe that it still holds its locks.",
)
@click.option(
    "--accept-snapshot",
    is_flag=True,
    help="Has an effect only on a move that a version before 0.13 has begun: finish it, because"
    " nobody has disarmed the stopped cluster. If somebody has, its later writes are lost.",
)
@click.option("--discard-v2", is_flag=True, help="Hand back even if v2 keys stay behind.")
@click.option(
    "--wait",
    type=Seconds(click.FloatRange(min=0, min_open=True)),
    metavar="SECONDS",
    help="Give up if etcd has not replaced the cluster this long after the snapshot."
    " [default: 60, plus 1 for each 5 MiB]",
)
@pass_session
def hand_back(
    session: Session,
    file: Path,
    yes: bool,
    dry_run: bool,
    switch: str,
    to: str,
    source_isolated: bool,
    wait: float | None,
    accept_snapshot: bool = False,
    to_quota_bytes: int | None = None,
    discard_v2: bool = False,
) -> None:
    """Move any cluster to etcd: fence it, save FILE, run --switch, compare, and release etcd.

    No v3 write is lost. After a failure or a crash, run it again with the same FILE: it undoes the
    move if the old cluster serves, and otherwise finishes it.
    """
    # The gRPC client is slow to import.
    from vard_http._vardctl.commands.cluster import hand_back

    etcd = Session(
        dataclasses.replace(session.options, endpoints=to, discovery_srv="", username="")
    )
    with contextlib.closing(etcd):
        etcd_urls = etcd.v3.endpoints if to.strip(", ") else ()
    arguments = hand_back.Arguments(
        file=file,
        switch=switch,
        etcd_urls=etcd_urls,
        etcd_quota_bytes=to_quota_bytes,
        wait_seconds=wait,
        is_isolated=source_isolated,
        accepts_snapshot=accept_snapshot,
        discards_v2=discard_v2,
        is_confirmed=yes,
        is_dry_run=dry_run,
    )
    hand_back.hand_back(session, arguments)


@standby.command("verify")
@click.option(
    "--hash",
    "by_hash",
    is_flag=True,
    help="Also compare the past revisions of a large store. This blocks the writes of one member"
    " of etcd, for seconds with a gigabyte.",
)
@pass_session
def verify(session: Session, by_hash: bool) -> None:
    """Compare the standby with its source now."""
    send_query(session, STATUS_QUERY)
    status = retry_query(session, Query("hash" if by_hash else "verify"))
    if not status.healthy:
        raise command_error(ExitCode.UNHEALTHY, status.problem)
    echo(f"verified at revision {status.verified_revision}: {status.verified_covers}")


@standby.command("pause")
@pass_session
def pause(session: Session) -> None:
    """End all work on the source until `resume`, even across restarts."""
    send_query(session, STATUS_QUERY)
    retry_query(session, Query("pause"))
    echo("paused: the standby falls behind until `vardctl standby resume`")


@standby.command("resume")
@pass_session
def resume(session: Session) -> None:
    """Continue after a pause, or try a postponed snapshot at once.

    A stopped standby compares itself with the source again, and follows if they agree.
    """
    send_query(session, STATUS_QUERY)
    retry_query(session, Query("resume"))
    echo("resumed; `vardctl standby status` shows the result")

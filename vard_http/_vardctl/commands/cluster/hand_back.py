"""Runs `vardctl standby hand-back`: its output, its signals and the operator's command."""

import asyncio
import contextlib
import math
import signal
import sys
import threading
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from vard_http._dial.tls import Tls
from vard_http._protobuf.messages import AlarmAction
from vard_http._standby.errors import Refused
from vard_http._standby.hand_back.journal import Journal, Record, Step
from vard_http._standby.hand_back.members import CALL_ERRORS
from vard_http._standby.hand_back.move import POLL_SECONDS, Conflicting, Move
from vard_http._standby.hand_back.preparation import (
    check_quota,
    estimate,
    prepare,
    require_no_vard,
)
from vard_http._standby.messages import DEFAULT_WAIT_SECONDS
from vard_http._standby.source import Source, is_denial
from vard_http._standby.tasks import first_of, now
from vard_http._util.formatting import format_size
from vard_http._vardctl.commands.cluster.stop_command import StopCommand
from vard_http._vardctl.commands.coordination.processes import TERMINATING_SIGNALS
from vard_http._vardctl.output.console import (
    ExitCode,
    ask,
    command_error,
    confirm,
    echo,
    echo_error,
)
from vard_http._vardctl.session import Session

_ERRORS: Final = (Refused, OSError, *CALL_ERRORS)

_SLOWEST_SWITCH_BYTES_PER_SECOND: Final = 5 << 20

_RECOVERY_SECONDS: Final = 10.0
"""After a failure, a side that is electing a leader gets this long to serve."""

_HAS_V2_KEYS: Final = (
    "the cluster has v2 keys, or refuses to list them, and etcd gets none: save them with"
    " `vardctl dump --v2 -o FILE`, and give --discard-v2"
)

_TO_FINISH: Final = "stop the old cluster and start etcd on the restored snapshot"
_TO_UNDO: Final = "stop etcd and start the old cluster"
_ADVICE: Final = {
    Step.SAVING: f"To undo it, {_TO_UNDO}.",
    Step.SWITCHING: f"To finish it, {_TO_FINISH}. To undo it, {_TO_UNDO}.",
    Step.UNDOING: f"The snapshot may be outdated. To undo it, {_TO_UNDO}.",
    Step.RELEASING: "etcd may have accepted writes. Start it, and keep the old cluster stopped.",
}


@dataclass(frozen=True, kw_only=True)
class Arguments:
    file: Path
    switch: str
    etcd_urls: Sequence[str]
    etcd_quota_bytes: int | None
    wait_seconds: float | None
    is_isolated: bool
    accepts_snapshot: bool
    discards_v2: bool
    is_confirmed: bool
    is_dry_run: bool


def hand_back(session: Session, arguments: Arguments) -> None:
    """Begins a hand-back, or resumes the one in the journal.

    Raises CommandError unless etcd serves afterwards, or this is a dry run.
    """
    source = _source_of(session)
    journal = Journal(arguments.file)
    try:
        with journal.locked():
            if record := journal.read():
                _resume(source, journal, record, arguments)
            else:
                _begin(source, journal, arguments)
    except _ERRORS as error:
        hint = "; give a --user with the root role" if is_denial(error) else ""
        raise command_error(ExitCode.SERVER_ERROR, f"{error}{hint}") from error


def remove_fences(session: Session, fences: Sequence[int]) -> None:
    """Removes the fences of hand-backs as their owner would. Raises CommandError."""
    source = _source_of(session)

    async def remove_at(url: str) -> None:
        async with source.connect(url) as connection:
            for fence in fences:
                await connection.set_fence(AlarmAction.DEACTIVATE, fence)

    failures = []
    for url in session.v3.api.endpoints.order():
        try:
            return asyncio.run(remove_at(url))
        except CALL_ERRORS as error:
            failures.append(f"{url}: {error}")
    raise command_error(ExitCode.SERVER_ERROR, f"the fence may remain ({'; '.join(failures)})")


def _source_of(session: Session) -> Source:
    user, password = session.credentials or ("", "")
    # The client reports invalid URLs and unreadable certificates as in other commands.
    return Source(session.v3.endpoints, session.tls or Tls(), user, password)


def _begin(source: Source, journal: Journal, arguments: Arguments) -> None:
    if not (arguments.switch.strip() or arguments.is_dry_run):
        raise command_error(ExitCode.BAD_ARGUMENTS, "give --switch COMMAND, or --dry-run")
    if arguments.is_isolated and not arguments.etcd_urls:
        raise command_error(ExitCode.BAD_ARGUMENTS, "--source-isolated needs --to URLS")
    record, warnings = asyncio.run(prepare(source, arguments.etcd_urls, arguments.file))
    record = replace(
        record,
        is_isolated=arguments.is_isolated,
        discards_v2=record.discards_v2 or arguments.discards_v2,
    )
    if record.has_v2_keys:
        warnings.append(_HAS_V2_KEYS)
    for warning in warnings:
        echo_error(f"warning: {warning}")
    echo("etcd gets: v3's keys with their uncompacted revisions, leases, users and roles")
    echo("stays behind: v2's keys and users, the key history, and tokens (clients log in again)")
    duty = "move all clients" if record.is_isolated else "stop this cluster"
    echo(f"--switch must {duty}, and start etcd at {' or '.join(record.etcd_urls)}")
    found = asyncio.run(estimate(source, record, arguments.file.parent))
    check_quota(found, arguments.etcd_quota_bytes)
    echo(f"etcd needs --quota-backend-bytes={found.min_quota_bytes} or more")
    size = format_size(found.snapshot_bytes)
    echo(f"ready: a snapshot has {size}, and took {found.snapshot_seconds:.1f} s")
    seconds = math.ceil(found.pause_seconds)
    echo(f"writes will pause for about {seconds} s, plus the time to copy it and stop members")
    if arguments.is_dry_run:
        return
    if record.has_v2_keys and not arguments.discards_v2:
        _confirm_loss_of_v2_keys()
    if not arguments.is_confirmed:
        confirm("stop writes and hand the cluster back to etcd")
    move = Move(source, journal, record, _tell)
    with StopCommand(arguments.switch) as command:
        asyncio.run(_move_or_recover(move, command, arguments))
    _report_outcome(move)


def _confirm_loss_of_v2_keys() -> None:
    """Asks even with --yes, which a script may have had since before the first v2 key."""
    if not (sys.stdin.isatty() and ask("Hand back without the v2 keys?")):
        reason = "nothing was changed: give --discard-v2 to hand back without the v2 keys"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)


def _resume(source: Source, journal: Journal, record: Record, arguments: Arguments) -> None:
    """Finishes or undoes the hand-back that an earlier run has begun.

    Never repeats --switch, whose first run may have moved directories.
    """
    if record.step is Step.DONE:
        asyncio.run(require_no_vard(source, journal.snapshot))
        echo("the cluster has already been handed back; whether etcd still serves is not checked")
        _warn_of_v2_keys(record)
        return
    echo(f"a hand-back is in progress, at the step '{record.step}'")
    if arguments.is_dry_run:
        return
    record = replace(
        record,
        etcd_urls=tuple(arguments.etcd_urls) or record.etcd_urls,
        is_isolated=arguments.is_isolated or record.is_isolated,
        has_strict_fence=arguments.accepts_snapshot or record.has_strict_fence,
    )
    move = Move(source, journal, record, _tell)
    asyncio.run(_recover(move, arguments.wait_seconds or DEFAULT_WAIT_SECONDS))
    _report_outcome(move)


async def _move_or_recover(move: Move, command: StopCommand, arguments: Arguments) -> None:
    try:
        await first_of(_handle_signal(move), _move(move, command, arguments))
    except _ERRORS as error:
        command.end()  # It must not stop a cluster that accepts writes again.
        _tell(str(error))
        await _recover(move, min(_RECOVERY_SECONDS, arguments.wait_seconds or math.inf))


async def _move(move: Move, command: StopCommand, arguments: Arguments) -> None:
    await move.fence_and_save()
    size = arguments.file.stat().st_size
    echo(f"fenced, and saved {format_size(size)} at revision {move.saved.revision}")
    default_seconds = DEFAULT_WAIT_SECONDS + size / _SLOWEST_SWITCH_BYTES_PER_SECOND
    deadline = now() + (arguments.wait_seconds or default_seconds)
    await first_of(move.watch_fence(), _switch(move, command, deadline))


async def _switch(move: Move, command: StopCommand, deadline: float) -> None:
    command.start()
    while (code := command.wait(0)) is None:
        if now() > deadline:
            raise Refused("--switch did not end within --wait")
        await asyncio.sleep(POLL_SECONDS)
    if code:
        raise Refused(f"--switch failed with exit status {code}")
    command.release()  # etcd may be one of its background processes.
    move.has_switched = True
    await move.conclude(deadline - now(), prefers_undo=False)


async def _recover(move: Move, seconds: float) -> None:
    try:
        await move.conclude(seconds, prefers_undo=True)
    except Conflicting:
        raise
    except _ERRORS as error:
        _tell(str(error))
        advice = _ADVICE.get(move.record.step, "")
        raise Refused(f"the hand-back is unfinished. {advice} Then repeat this command.") from error


async def _handle_signal(move: Move) -> None:
    await _wait_for_signal()
    if not move.has_switched:
        raise Refused("interrupted")
    # An undo would not last if a kubelet has yet to stop the old cluster. After an exit, neither
    # side would accept writes, and the terminal that would say so may have been closed.
    _tell(
        "--switch has succeeded, so this goes on until --wait ends. Another Ctrl-C leaves both"
        " sides fenced until you repeat the command."
    )
    await asyncio.Event().wait()


async def _wait_for_signal() -> None:
    """Waits for the first terminating signal.

    Later signals are ignored, except for Ctrl-C: a closing terminal sends several.
    """
    loop = asyncio.get_running_loop()
    received = asyncio.Event()
    with contextlib.ExitStack() as stack:
        if threading.current_thread() is threading.main_thread():
            stack.callback(loop.remove_signal_handler, signal.SIGINT)
            for number in TERMINATING_SIGNALS:
                if signal.getsignal(number) != signal.SIG_IGN:  # as it is under nohup
                    loop.add_signal_handler(number, received.set)
        await received.wait()


def _report_outcome(move: Move) -> None:
    if move.record.step is not Step.DONE:
        raise Refused(
            "the hand-back is undone, and the old cluster accepts writes. Start any of its members"
            " that --switch has stopped, and move back any clients. Stop any etcd that it has"
            " started, and delete its data, unless somebody has disarmed that etcd."
        )
    echo(f"handed back at revision {move.saved.revision}: etcd has equal data, and accepts writes")
    echo("the old cluster stays fenced: keep clients away from it")
    _warn_of_v2_keys(move.record)


def _warn_of_v2_keys(record: Record) -> None:
    if record.has_v2_keys:
        echo("warning: etcd has none of the v2 keys, which stay in the old cluster's data")


def _tell(text: str) -> None:
    """Prints a line to standard error, and ignores a failure.

    A terminal that has been closed must not prevent the undo.
    """
    with contextlib.suppress(OSError):
        echo_error(text)

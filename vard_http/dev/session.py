"""The command `vard-http dev`: what happens is shown, what is typed is done."""

import asyncio
import contextlib
import os
import signal
import socket
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

import click
import msgspec

from vard_http.client import AsyncClient, ClientError
from vard_http.dev import view
from vard_http.dev.commands import (
    HELP,
    HINT,
    LEVELS,
    NODE_COMMANDS,
    CommandError,
    parse_command,
    select_nodes,
)
from vard_http.dev.links import Links
from vard_http.dev.member import TERMINATE, MemberProcess
from vard_http.dev.plan import MAX_NODES, PORTS_PER_NODE, Plan, PlanError, reserve
from vard_http.dev.view import ClusterView, Process
from vard_http.dev.writer import KEY, WRITES_PER_SECOND, Writer
from vard_http.health.metrics import RaftStatus
from vard_http.terminal import Styled, write

COLOURS: Final = (
    *("cyan", "magenta", "yellow", "green", "blue"),
    *("bright_cyan", "bright_magenta", "bright_yellow", "bright_green"),
)
"""Of node 1, node 2, ...; red is for what is wrong."""

_LOG_TAIL_LINES: Final = 5
_POLL_INTERVAL_SECONDS: Final = 0.2
_LEADERLESS_POLL_INTERVAL_SECONDS: Final = 0.03
_POLL_TIMEOUT_SECONDS: Final = 2.0

_SIGNALS: Final = {
    "kill": (signal.SIGKILL,),
    "terminate": TERMINATE,
    "pause": (signal.SIGSTOP,),
    "continue": (signal.SIGCONT,),
}


def on_signals(act: Callable[[], None]) -> None:
    """Call `act` for each signal that asks for the end. To be called inside the event loop."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, act)


class _StopRequested(Exception):
    """Somebody wants all to end."""


class Session:
    """A cluster, made inside the event loop and run once.

    `level` is one of words.LEVELS; `flags` are further ones for each node; all ends when `stop` is
    set. `plain` is the option of that name.
    """

    def __init__(
        self,
        plan: Plan,
        data_dir: Path,
        level: str,
        flags: Sequence[str],
        stop: asyncio.Event,
        plain: bool = False,
    ) -> None:
        self._plan = plan
        self._data_dir = data_dir
        self._level = level
        self._stop = stop
        self._plain = plain
        self._paused: set[str] = set()
        self._members = {
            one.number: MemberProcess(
                one.member_id,
                endpoint=one,
                command=plan.command(one, data_dir, flags),
                log=data_dir / f"{one.name}.log",
                on_line=self._on_log_line,
                on_change=self._on_process_change,
            )
            for one in plan.endpoints
        }
        self._view = ClusterView(self._members)
        self._links = Links(self._view.matrix)
        self._names = {each.member_id: each.name for each in plan.endpoints}
        self._leadership = view.Leadership()
        self._ready = False
        self._was_ready = False
        """Whether the cluster has been ready at any time."""
        self._tasks = asyncio.TaskGroup()
        self._writing: tuple[Writer, asyncio.Task[None]] | None = None
        self._failed = False

    async def run(self, sockets: Sequence[socket.socket]) -> int:
        """Until somebody ends it; returns the exit status. Raises OSError if nothing starts.

        `sockets` are those of `plan.reserve`.
        """
        on_signals(self.request_stop)
        nodes = "1 node" if self._plan.nodes == 1 else f"{self._plan.nodes} nodes"
        self._report(f"Starting {nodes}; data and logs: {self._data_dir}/")
        members = self._members.values()
        try:
            await self._links.open(dict(zip(self._plan.endpoints, sockets, strict=True)))
            for member in members:
                await member.start()
            async with self._tasks:
                for member in members:
                    self._tasks.create_task(self._poll_status(member))
                signal.signal(signal.SIGTTIN, signal.SIG_IGN)  # the terminal may be somebody else's
                reading = (asyncio.get_running_loop(), self._on_input)
                threading.Thread(target=_read_stdin, args=reading, daemon=True).start()
                await self._stop.wait()
                raise _StopRequested
        except BaseExceptionGroup as group:
            _, trouble = group.split(_StopRequested)
            if trouble is not None:
                raise trouble.exceptions[0] from None
        finally:
            self._stop.set()
            self._report("Ending all nodes.")
            await asyncio.gather(*(member.stop() for member in members))
        return 1 if self._failed else 0

    def request_stop(self) -> None:
        """End all nodes in good order; a second call kills them."""
        if self._stop.is_set():
            self.kill()
        self._stop.set()

    def kill(self) -> None:
        for member in self._members.values():
            member.send_signals(signal.SIGKILL)

    async def _poll_status(self, member: MemberProcess) -> None:
        """Ask a node for its Raft state until cancelled, more eagerly while nobody leads."""
        async with AsyncClient(member.endpoint.client_url, timeout=_POLL_TIMEOUT_SECONDS) as client:
            while True:
                pid = member.pid
                if member.process is Process.RUNNING:
                    try:
                        raft = RaftStatus.parse((await client.request("GET", "/debug/vars")).body)
                    except (ClientError, ValueError):
                        raft = None
                    # The answer of a process that is gone or being ended is out of date.
                    if (
                        member.process is Process.RUNNING
                        and member.pid == pid
                        and not member.stop_requested
                    ):
                        member.raft = raft
                        self._report_changes()
                in_doubt = self._view.leader is None
                await asyncio.sleep(
                    _LEADERLESS_POLL_INTERVAL_SECONDS if in_doubt else _POLL_INTERVAL_SECONDS
                )

    # What happens

    def _report(self, text: str, colour: str | None = None) -> None:
        self._print(Styled(text, colour, bold=True))

    def _print(self, *parts: Styled) -> None:
        try:
            write(*parts)
        except OSError:  # whoever read this, or the terminal, has gone
            os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
            self._stop.set()

    def _on_log_line(self, member: MemberProcess, text: str) -> None:
        text, serious = view.log_line(text, self._names)
        if self._level == "info" or (self._level == "warnings" and serious):
            name = Styled(f"{member.endpoint.name} | ", COLOURS[member.endpoint.number - 1])
            self._print(name, Styled(text, "red" if serious else None))

    def _on_process_change(self, member: MemberProcess) -> None:
        """A process has begun, paused, gone on or ended."""
        if self._stop.is_set():
            return
        name = member.endpoint.name
        was_paused = name in self._paused
        self._paused.discard(name)
        match member.process:
            case Process.PAUSED:
                self._paused.add(name)
                self._report(f"{name} paused")
            case Process.DOWN:
                status = member.status
                how = f"by signal {-status}" if status < 0 else f"with status {status}"
                ended = "ended" if member.stop_requested else "ended by itself,"
                self._report(f"{name} {ended} {how}", None if member.stop_requested else "red")
                if not (member.stop_requested or self._was_ready):
                    for line in member.log.read_text(errors="replace").splitlines()[
                        -_LOG_TAIL_LINES:
                    ]:
                        self._report(f"  {line}", "red")
                    self._failed = True
                    self._stop.set()
            case Process.RUNNING if self._was_ready and self._plain:
                how = "goes on" if was_paused else f"started again, process {member.pid}"
                self._report(f"{name} {how}")
            case Process.RUNNING if self._was_ready:
                self._report(f"{name} runs, process {member.pid}")
        self._report_changes()

    def _report_changes(self) -> None:
        """Tell what has changed since the last call."""
        leader = self._view.leader
        if change := self._leadership.update(time.monotonic(), leader):
            self._report(change, "green" if leader else "red")
        before, self._ready = self._ready, self._view.ready
        if before or not self._ready:
            return
        if self._was_ready:
            self._report(f"all nodes are healthy; {view.summary(self._view)}", "green")
            return
        self._was_ready = True
        processes = [member.pid for member in self._members.values()]
        for line in (*view.welcome(self._plan, processes), HINT):
            self._report(line)

    # What is typed

    def _on_input(self, line: str) -> None:
        if self._stop.is_set():
            return
        try:
            self._execute(parse_command(line))
        except CommandError as error:
            self._report(str(error), "red")

    def _execute(self, words: Sequence[str]) -> None:
        """Raises NotUnderstood."""
        match words:
            case []:
                pass
            case ["quit"]:
                self._stop.set()
            case ["help"]:
                self._report(HELP)
            case ["status"]:
                self._report(view.summary(self._view))
                for endpoint in self._plan.endpoints:
                    self._report("  " + view.row(self._view, endpoint))
                if self._writing is not None:
                    self._report(self._writing[0].summary())
            case ["write"]:
                self._switch_writer(on=self._writing is None)
            case ["write", "on" | "off" as switch]:
                self._switch_writer(on=switch == "on")
            case ["logs"]:
                self._execute(["logs", LEVELS[(LEVELS.index(self._level) + 1) % len(LEVELS)]])
            case ["logs", level] if level in LEVELS:
                self._level = level
                self._report(f"log lines shown: {level}")
            case [word, *names] if word in NODE_COMMANDS:
                leader = self._view.leader
                nodes = select_nodes(
                    word, names, list(self._members), leader[0] if leader else None
                )
                self._execute_node_command(word, nodes)
            case _:
                raise CommandError(f"no command {' '.join(words)!r}; `help` lists them")

    def _switch_writer(self, *, on: bool) -> None:
        """Start the writer, or stop it."""
        if on and self._writing is None:
            writer = Writer([one.client_url for one in self._plan.endpoints], self._report)
            self._writing = writer, self._tasks.create_task(writer.run())
            self._report(f"writing to {KEY}, {WRITES_PER_SECOND} times a second")
        elif not on and self._writing is not None:
            (writer, task), self._writing = self._writing, None
            task.cancel()
            self._report(f"no more writes; {writer.summary()}")

    def _execute_node_command(self, word: str, nodes: Sequence[int]) -> None:
        """Do something to nodes; what becomes of their processes `_on_process_change` tells."""
        matrix, told = self._view.matrix, view.names(nodes)
        if word == "partition":
            others = [number for number in self._members if number not in nodes]
            matrix.partition(nodes)
            self._report(f"{told} cut off from {view.names(others) or 'nobody'}")
        elif word == "cut":
            matrix.cut(*nodes)
            self._report("node{1} does not hear node{0} any more".format(*nodes))
        elif word == "heal":
            matrix.heal(nodes or self._members)
            self._report(f"the links of {told or 'all'} are whole")
        for member in (self._members[number] for number in nodes):
            if word == "restart":
                self._tasks.create_task(member.restart())
            elif word in _SIGNALS:
                if member.process is Process.DOWN:
                    self._report(f"{member.endpoint.name} is down")
                member.send_signals(*_SIGNALS[word])
        self._links.follow()


def _read_stdin(loop: asyncio.AbstractEventLoop, typed: Callable[[str], None]) -> None:
    """Pass on its lines until it ends, in a thread: no event loop can wait for every kind of it."""
    with (
        contextlib.suppress(OSError, RuntimeError),  # there is none to read, or all has ended
        open(0, "rb", buffering=0, closefd=False) as stdin,
    ):
        for line in stdin:
            loop.call_soon_threadsafe(typed, line.decode(errors="replace"))


@click.command(
    context_settings={"max_content_width": 100, "help_option_names": ["-h", "--help"]},
    epilog="Ctrl-C, SIGTERM, SIGHUP and `quit` end all nodes. docs/dev.md tells more.",
)
@click.option("--nodes", type=click.IntRange(1, MAX_NODES), help="How many nodes (default: 3).")
@click.option(
    "--base-port",
    type=click.IntRange(1, 65535),
    metavar="PORT",
    help="Client port of node1; its other ports are the three after it (default: free ones).",
)
@click.option(
    *("--port-step", "step"),
    type=click.IntRange(PORTS_PER_NODE, 30000),
    metavar="N",
    help="The ports of each node are so many after those of the one before (default: 10).",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    metavar="DIR",
    help="Keep data and logs there, and go on with what is there (default: a directory that is"
    " removed at the end).",
)
@click.option(
    "--plain",
    is_flag=True,
    help="Report a node that continues or restarts in the words of release 0.1, for its scripts.",
)
@click.option(
    "--logs",
    type=click.Choice(LEVELS),
    default="info",
    show_default=True,
    help="Which lines of the nodes' logs to show.",
)
@click.argument("flags", nargs=-1, type=click.UNPROCESSED, metavar="[-- FLAGS]...")
def _dev(
    data_dir: Path | None, logs: str, plain: bool, flags: tuple[str, ...], **wishes: int | None
) -> int:
    """Run a cluster on this machine, to try it and to break it.

    Each node is a process of its own that listens on 127.0.0.1. Words on stdin (`help` lists them)
    kill, pause, restart and partition nodes. FLAGS go to each node, such as
    -- --election-timeout 500.
    """
    given = {field: wish for field, wish in wishes.items() if wish is not None}
    return asyncio.run(_run(given, data_dir, logs, flags, plain))


async def _run(
    requested: dict[str, int],
    data_dir: Path | None,
    level: str,
    flags: tuple[str, ...],
    plain: bool,
) -> int:
    stop = asyncio.Event()
    on_signals(stop.set)
    with contextlib.ExitStack() as end:
        if data_dir is None:
            made = tempfile.TemporaryDirectory(prefix="vard-http-dev-")
            data_dir = Path(end.enter_context(made))
        data_dir.mkdir(parents=True, exist_ok=True)
        plan, sockets = reserve(requested, data_dir)
        return await Session(plan, data_dir, level, flags, stop, plain).run(sockets)


def main(argv: Sequence[str]) -> int:
    """Run the command, whose name is the first of `argv`; returns the exit status.

    That is 0 if somebody ended the cluster, 1 if a node did not start, 2 for wrong arguments.
    """
    name = "vard-http dev"
    try:
        status: int = _dev.main(list(argv[1:]), prog_name=name, standalone_mode=False)
    except click.ClickException as error:
        error.show()
        return error.exit_code
    except (PlanError, msgspec.DecodeError, OSError) as error:
        write(f"{name}: {error}", err=True)
        return 1 if isinstance(error, OSError) else 2
    return status

"""Runs an interactive `vard-http dev` session.

A session starts the nodes, prints their logs and state changes, and executes the commands that it
reads from stdin. Scripts wait for the printed lines, which the manual has, so the wording must stay
stable.
"""

import asyncio
import contextlib
import errno
import os
import signal
import socket
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from vard_http._cli.dev import view
from vard_http._cli.dev.commands import (
    HELP,
    HINT,
    LEVELS,
    NODE_COMMANDS,
    CommandError,
    parse_command,
    select_nodes,
)
from vard_http._cli.dev.member import TERMINATE, MemberProcess
from vard_http._cli.dev.plan import Plan
from vard_http._cli.dev.standby import StandbyMonitor
from vard_http._cli.dev.view import ClusterView, Process
from vard_http._cli.dev.writer import KEY, WRITES_PER_SECOND, Writer
from vard_http._monitoring.diagnosis.metrics import RaftStatus
from vard_http._util.formatting import pluralize
from vard_http._util.terminal import Styled, write
from vard_http.client import AsyncClient, ClientError
from vard_http.embed.links import LinkProxy

COLOURS: Final = (
    "cyan",
    "magenta",
    "yellow",
    "green",
    "blue",
    "bright_cyan",
    "bright_magenta",
    "bright_yellow",
    "bright_green",
)
"""These colour the names of node 1, node 2 and so on. Red is reserved for problems."""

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
    """Calls `act` on SIGINT, SIGTERM and SIGHUP. It needs a running event loop."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        asyncio.get_running_loop().add_signal_handler(number, act)


class _StopRequested(Exception):
    """This exception cancels the session's task group on shutdown."""


class DevSession:
    """Runs one cluster, once. It must be created inside the event loop.

    `level` is one of commands.LEVELS, and `flags` are passed to every node. The session ends when
    `stop` is set.
    """

    def __init__(
        self,
        plan: Plan,
        data_dir: Path,
        level: str,
        flags: Sequence[str],
        stop: asyncio.Event,
    ) -> None:
        self._plan = plan
        self._data_dir = data_dir
        self._level = level
        self._stop = stop
        self._members = {
            endpoint.number: MemberProcess(
                endpoint.member_id,
                endpoint=endpoint,
                command=plan.command(endpoint, data_dir, flags),
                log=data_dir / f"{endpoint.name}.log",
                on_line=self._on_log_line,
                on_change=self._on_process_change,
            )
            for endpoint in plan.endpoints
        }
        self._view = ClusterView(self._members)
        self._links = LinkProxy()
        self._names = {endpoint.member_id: endpoint.name for endpoint in plan.endpoints}
        self._leadership = view.Leadership()
        self._ready = False
        self._was_ready = False
        """True once the cluster has been ready for the first time."""
        self._tasks = asyncio.TaskGroup()
        self._writing: tuple[Writer, asyncio.Task[None]] | None = None
        self._failed = False
        self._standby: tuple[MemberProcess, StandbyMonitor] | None = None
        self._processes = list(self._members.values())

    def add_standby(self, flags: Sequence[str]) -> None:
        """Adds a standby, which starts once the cluster is ready. Raises PlanError."""
        endpoint, command = self._plan.standby(self._data_dir, flags)
        process = MemberProcess(
            endpoint.member_id,
            endpoint=endpoint,
            command=command,
            log=self._data_dir / "standby.log",
            on_line=lambda member, text: self._on_log_line(member, text, "standby"),
            on_change=self._on_standby_change,
        )
        self._standby = process, StandbyMonitor(endpoint.client_url, self._report)
        self._processes.append(process)

    async def run(self, sockets: Sequence[socket.socket]) -> int:
        """Runs the cluster until it is stopped, and returns the exit status.

        `sockets` come from `plan.reserve`. Raises OSError if a process cannot be started.
        """
        on_signals(self.request_stop)
        nodes = pluralize(self._plan.nodes, "node", "nodes")
        self._report(f"Starting {nodes}; data and logs: {self._data_dir}/")
        members = self._members.values()
        try:
            for endpoint, listener in zip(self._plan.endpoints, sockets, strict=True):
                await self._links.listen(endpoint.name, listener, endpoint.private_port)
            for member in members:
                await member.start()
            async with self._tasks:
                for member in members:
                    self._tasks.create_task(self._poll_status(member))
                # A background job must not be suspended for reading from the terminal.
                signal.signal(signal.SIGTTIN, signal.SIG_IGN)
                reader_args = (asyncio.get_running_loop(), self._on_input)
                threading.Thread(target=_read_stdin, args=reader_args, daemon=True).start()
                await self._stop.wait()
                raise _StopRequested
        except BaseExceptionGroup as group:
            _, errors = group.split(_StopRequested)
            if errors is not None:
                raise errors.exceptions[0] from None
        finally:
            self._stop.set()
            self._report("Ending all nodes.")
            await asyncio.gather(*(member.stop() for member in self._processes))
        return 1 if self._failed else 0

    def request_stop(self) -> None:
        """Starts a graceful shutdown. A second call kills all nodes."""
        if self._stop.is_set():
            self.kill()
        self._stop.set()

    def kill(self) -> None:
        """Sends SIGKILL to all nodes."""
        for member in self._processes:
            member.send_signals(signal.SIGKILL)

    async def _poll_status(self, member: MemberProcess) -> None:
        """Polls a node's Raft status until cancelled, more often while there is no leader."""
        async with AsyncClient(member.endpoint.client_url, timeout=_POLL_TIMEOUT_SECONDS) as client:
            while True:
                pid = member.pid
                if member.process is Process.RUNNING:
                    try:
                        raft = RaftStatus.parse((await client.request("GET", "/debug/vars")).body)
                    except ClientError, ValueError:
                        raft = None
                    # A response is stale if its process has since exited or is being stopped.
                    if (
                        member.process is Process.RUNNING
                        and member.pid == pid
                        and not member.stop_requested
                    ):
                        member.raft = raft
                        self._report_changes()
                leaderless = self._view.leader is None
                await asyncio.sleep(
                    _LEADERLESS_POLL_INTERVAL_SECONDS if leaderless else _POLL_INTERVAL_SECONDS
                )

    # Reporting events

    def _report(self, text: str, colour: str | None = None) -> None:
        self._print(Styled(text, colour, bold=True))

    def _print(self, *parts: Styled) -> None:
        try:
            write(*parts)
        except OSError as error:
            is_reader_gone = error.errno in (errno.EPIPE, errno.EIO)  # A terminal gives EIO.
            if not is_reader_gone:
                self._failed = True
                with contextlib.suppress(OSError):
                    write(f"vard-http dev: {error}", err=True)
            # Point stdout at /dev/null, so that the writes during shutdown do not fail too.
            os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
            self._stop.set()

    def _on_log_line(self, member: MemberProcess, text: str, label: str = "") -> None:
        text, serious = view.log_line(text, self._names)
        if self._level == "info" or (self._level == "warnings" and serious):
            label = label or member.endpoint.name
            name = Styled(f"{label} | ", COLOURS[member.endpoint.number - 1])
            self._print(name, Styled(text, "red" if serious else None))

    def _on_standby_change(self, member: MemberProcess) -> None:
        if member.process is Process.DOWN and not self._stop.is_set():
            self._report(f"the standby ended with status {member.status}; see {member.log}", "red")

    def _on_process_change(self, member: MemberProcess) -> None:
        """Reports that a process has started, paused, resumed or exited."""
        if self._stop.is_set():
            return
        name = member.endpoint.name
        match member.process:
            case Process.PAUSED:
                self._report(f"{name} paused")
            case Process.DOWN:
                status = member.status
                how = f"by signal {-status}" if status < 0 else f"with status {status}"
                ended = "ended" if member.stop_requested else "ended by itself,"
                self._report(f"{name} {ended} {how}", None if member.stop_requested else "red")
                if not (member.stop_requested or self._was_ready):
                    # The node failed during startup: show why, and stop the cluster.
                    lines = member.log.read_text(errors="replace").splitlines()
                    for line in lines[-_LOG_TAIL_LINES:]:
                        self._report(f"  {line}", "red")
                    self._failed = True
                    self._stop.set()
            case Process.RUNNING if self._was_ready:
                self._report(f"{name} runs, process {member.pid}")
        self._report_changes()

    def _report_changes(self) -> None:
        """Reports a new leader, or that the cluster has become ready."""
        leader = self._view.leader
        if change := self._leadership.update(time.monotonic(), leader):
            self._report(change, "green" if leader else "red")
        previously_ready = self._ready
        self._ready = self._view.ready
        if previously_ready or not self._ready:
            return
        if self._was_ready:
            self._report(f"all nodes are healthy; {view.summary(self._view)}", "green")
            return
        self._was_ready = True
        processes = [member.pid for member in self._members.values()]
        for line in (*view.welcome(self._plan, processes), HINT):
            self._report(line)
        if self._standby is not None:
            process, monitor = self._standby
            self._tasks.create_task(process.start())
            self._tasks.create_task(monitor.run())

    # Executing commands

    def _on_input(self, line: str) -> None:
        if self._stop.is_set():
            return
        try:
            self._execute(parse_command(line))
        except CommandError as error:
            self._report(str(error), "red")

    def _execute(self, words: Sequence[str]) -> None:
        """Executes one parsed command. Raises CommandError."""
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
                if self._standby is not None:
                    self._report(self._standby[1].summary())
                if self._writing is not None:
                    self._report(self._writing[0].summary())
            case ["write"]:
                self._switch_writer(on=self._writing is None)
            case ["write", "on" | "off" as switch]:
                self._switch_writer(on=switch == "on")
            case ["logs"]:
                next_level = LEVELS[(LEVELS.index(self._level) + 1) % len(LEVELS)]
                self._execute(["logs", next_level])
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
        """Starts or stops the background writer."""
        if on and self._writing is None:
            writer = Writer(
                [endpoint.client_url for endpoint in self._plan.endpoints], self._report
            )
            self._writing = writer, self._tasks.create_task(writer.run())
            self._report(f"writing to {KEY}, {WRITES_PER_SECOND} times a second")
        elif not on and self._writing is not None:
            writer, task = self._writing
            self._writing = None
            task.cancel()
            self._report(f"no more writes; {writer.summary()}")

    def _execute_node_command(self, word: str, nodes: Sequence[int]) -> None:
        """Executes a command in NODE_COMMANDS. `_on_process_change` reports process changes."""
        matrix = self._view.matrix
        node_names = view.names(nodes)
        if word == "partition":
            others = [number for number in self._members if number not in nodes]
            matrix.partition(nodes)
            self._report(f"{node_names} cut off from {view.names(others) or 'nobody'}")
        elif word == "cut":
            matrix.cut(*nodes)
            self._report("node{1} does not hear node{0} any more".format(*nodes))
        elif word == "heal":
            matrix.heal(nodes or self._members)
            self._report(f"the links of {node_names or 'all'} are whole")
        for member in (self._members[number] for number in nodes):
            if word == "restart":
                self._tasks.create_task(member.restart())
            elif word in _SIGNALS:
                if member.process is Process.DOWN:
                    self._report(f"{member.endpoint.name} is down")
                member.send_signals(*_SIGNALS[word])
        self._update_link_proxy()

    def _update_link_proxy(self) -> None:
        """Makes the proxy drop the traffic of exactly the links that the matrix has cut."""
        names = {endpoint.number: endpoint.name for endpoint in self._plan.endpoints}
        cut = [(names[source], names[target]) for source, target in self._view.matrix.cut_links()]
        self._links.drop_only(cut)


def _read_stdin(loop: asyncio.AbstractEventLoop, on_line: Callable[[str], None]) -> None:
    """Passes each line of stdin to `on_line` on the event loop, until stdin ends.

    It runs in a thread because an event loop cannot poll every kind of stdin.
    """
    with (
        contextlib.suppress(OSError, RuntimeError),  # no stdin, or the event loop has closed
        open(0, "rb", buffering=0, closefd=False) as stdin,
    ):
        for line in stdin:
            loop.call_soon_threadsafe(on_line, line.decode(errors="replace"))

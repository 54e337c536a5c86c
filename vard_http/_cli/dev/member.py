"""Runs one member as a child process that can be paused, stopped and restarted."""

import asyncio
import contextlib
import os
import signal
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import BinaryIO, Final

from vard_http._cli.dev.plan import Endpoint, environment
from vard_http._cli.dev.view import NodeView, Process
from vard_http._util import system

TERMINATE_TIMEOUT_SECONDS: Final = 5.0
"""A member is killed if it has not exited this long after SIGTERM."""

TERMINATE: Final = (signal.SIGTERM, signal.SIGCONT)
"""These signals stop a process gracefully. A paused process needs SIGCONT to handle SIGTERM."""

_MAX_LINE_BYTES: Final = 1 << 24


@dataclass(kw_only=True)
class MemberProcess(NodeView):
    """Controls the process of one member.

    `on_line` receives each line that the member logs. `on_change` is called when the process
    starts, pauses, resumes or exits. On Linux the process dies with the thread that started it,
    even while it is paused.
    """

    endpoint: Endpoint
    command: Sequence[str]
    log: Path
    on_line: Callable[[MemberProcess, str], None]
    on_change: Callable[[MemberProcess], None]
    pid: int = 0
    status: int = 0
    """The last process's exit status, or its negated signal number."""
    stop_requested: bool = False
    """True if the process was signalled to exit, so that its exit is expected."""
    _monitor_task: asyncio.Task[None] | None = None
    _restarting: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def start(self) -> None:
        """Starts the process, which must not be running. Raises OSError."""
        log = self.log.open("ab", buffering=0)
        child = await asyncio.create_subprocess_exec(
            *self.command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            limit=_MAX_LINE_BYTES,
            env=environment(os.environ),
            start_new_session=True,  # otherwise Ctrl-C would reach the child directly
            preexec_fn=system.killed_with(os.getpid()),
        )
        self.pid = child.pid
        self.stop_requested = False
        self.set_process(Process.RUNNING)
        self._monitor_task = asyncio.create_task(self._monitor(child, log))

    def send_signals(self, *numbers: signal.Signals) -> None:
        """Sends the signals if the process exists, and records their expected effect."""
        if self.process is Process.DOWN:
            return
        with contextlib.suppress(ProcessLookupError):
            for number in numbers:
                os.kill(self.pid, number)
        if numbers == (signal.SIGSTOP,):
            self.set_process(Process.PAUSED)
        elif numbers == (signal.SIGCONT,):
            self.set_process(Process.RUNNING)
        else:
            self.stop_requested = True

    async def stop(self) -> None:
        """Terminates the process, kills it after a timeout, and waits until it has exited."""
        if self._monitor_task is not None:
            self.send_signals(*TERMINATE)
            await asyncio.wait([self._monitor_task], timeout=TERMINATE_TIMEOUT_SECONDS)
            self.send_signals(signal.SIGKILL)
            await asyncio.wait([self._monitor_task])

    async def restart(self) -> None:
        """Stops the process if it is running, then starts it on the same data. Raises OSError."""
        async with self._restarting:
            await self.stop()
            await self.start()

    def set_process(self, process: Process) -> None:
        """Records the new process state and calls `on_change`."""
        super().set_process(process)
        self.on_change(self)

    async def _monitor(self, child: asyncio.subprocess.Process, log: BinaryIO) -> None:
        """Copies the process's output to the log file and to `on_line`, then records its exit."""
        assert child.stdout is not None
        with log:
            async for line in child.stdout:
                with contextlib.suppress(OSError):  # with a full disk, lines are still shown
                    log.write(line)
                self.on_line(self, line.decode(errors="replace").removesuffix("\n"))
        self.status = await child.wait()
        self.set_process(Process.DOWN)

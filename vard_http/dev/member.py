"""A node as a child process that can be paused, ended, and started again on its data."""

import asyncio
import contextlib
import ctypes
import os
import signal
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final

from vard_http.dev.plan import Endpoint, environment
from vard_http.dev.view import NodeView, Process

TERMINATE_TIMEOUT_SECONDS: Final = 5.0
"""How long a node that was asked to end may take before it is killed."""

TERMINATE: Final = (signal.SIGTERM, signal.SIGCONT)
"""What ends a process in good order; a paused one has to go on for it."""

_PR_SET_PDEATHSIG: Final = 1
_LIBC: Final = ctypes.CDLL(None)
_MAX_LINE_BYTES: Final = 1 << 24


@dataclass(kw_only=True)
class MemberProcess(NodeView):
    """`on_line` gets each line of its log, `on_change` is called when the process has begun,
    paused, gone on or ended. It dies with the thread that started it, even while it is paused.
    """

    endpoint: Endpoint
    command: Sequence[str]
    log: Path
    on_line: "Callable[[MemberProcess, str], None]"
    on_change: "Callable[[MemberProcess], None]"
    pid: int = 0
    status: int = 0
    """How the last process ended: its exit status, or minus the signal."""
    stop_requested: bool = False
    """Whether the end of the process was asked for."""
    _monitor_task: asyncio.Task[None] | None = None
    _restarting: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def start(self) -> None:
        """Start the process, which must not run. Raises OSError."""
        log = self.log.open("ab", buffering=0)
        child = await asyncio.create_subprocess_exec(
            *self.command,
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            limit=_MAX_LINE_BYTES,
            env=environment(os.environ),
            start_new_session=True,  # or Ctrl-C would reach it before us
            preexec_fn=partial(_die_with, os.getpid()),
        )
        self.pid, self.stop_requested = child.pid, False
        self.set_process(Process.RUNNING)
        self._monitor_task = asyncio.create_task(self._monitor(child, log))

    def send_signals(self, *numbers: signal.Signals) -> None:
        """Send signals to the process if there is one; a paused one takes SIGTERM with SIGCONT."""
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
        """Terminate the process if there is one, kill it if that takes long, and see its end."""
        if self._monitor_task is not None:
            self.send_signals(*TERMINATE)
            await asyncio.wait([self._monitor_task], timeout=TERMINATE_TIMEOUT_SECONDS)
            self.send_signals(signal.SIGKILL)
            await asyncio.wait([self._monitor_task])

    async def restart(self) -> None:
        """End the process if there is one, and start it again on its data. Raises OSError."""
        async with self._restarting:
            await self.stop()
            await self.start()

    def set_process(self, process: Process) -> None:
        super().set_process(process)
        self.on_change(self)

    async def _monitor(self, child: asyncio.subprocess.Process, log: BinaryIO) -> None:
        """Keep what it writes, pass it on line by line, and see its end."""
        assert child.stdout is not None
        with log:
            async for line in child.stdout:
                with contextlib.suppress(OSError):  # a full disk; the lines are still shown
                    log.write(line)
                self.on_line(self, line.decode(errors="replace").removesuffix("\n"))
        self.status = await child.wait()
        self.set_process(Process.DOWN)


def _die_with(parent: int) -> None:
    """Have the kernel kill this process when `parent` dies: a paused node cannot see to that."""
    _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:
        os._exit(1)

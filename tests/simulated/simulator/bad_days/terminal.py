"""Runs the real `vardctl` in the simulator. Its blocking code gets a simulated thread.

Only the operator's shell command is replaced, by a coroutine. No signal is simulated but SIGKILL
and SIGSTOP.
"""

import asyncio
import contextlib
import fcntl
import threading
from types import SimpleNamespace

from tests.simulated.simulator.system import threads
from tests.simulated.simulator.system.clock import SECOND
from tests.simulated.simulator.system.process import Machine, Process, System
from vard_http._protobuf.messages import AlarmAction

_COMMANDS = "_vardctl.commands.cluster"

_FREEZE_TIME = SECOND // 10


def freeze(process):
    """Stops a process as SIGSTOP does, and returns a function that lets it continue."""
    is_frozen = True

    def extend():
        if is_frozen and not process.is_dead:
            process.pause(_FREEZE_TIME + 1)
            process.system.scheduler.after(_FREEZE_TIME, extend)

    def thaw():
        nonlocal is_frozen
        is_frozen = False

    extend()
    return thaw


class Run(Process):
    """Is one run of `vardctl`."""

    def __init__(self, machine, arguments):
        super().__init__(machine)
        self.arguments = arguments
        self.lines = []
        self.status = None
        """The exit status, which stays None if it is killed."""
        self.locks = []
        self.script = None
        """The task of its shell command."""

    @property
    def output(self):
        return "\n".join(self.lines)

    def kill(self):
        super().kill()
        if self.script:
            self.script.cancel()
        for file in self.locks:
            if not file.closed:
                fcntl.flock(file, fcntl.LOCK_UN)


class Terminal:
    """Starts runs on the operator's machine, and holds the first one that reaches `held_step`."""

    def __init__(self, world, release):
        self.machine = Machine(world.system, "vardctl", "127.0.8.1")
        self.runs = []
        self.held_step = None
        self.is_holding = False
        self.scripts = {}
        """Maps a shell command to the coroutine function that stands in for it."""
        self.on_exit = lambda run: None
        self._world = world
        self._release = release
        self._shell = System.running
        self._replace_system(world.patch)
        self._add_steps(world.patch)

    @property
    def running(self):
        return [run for run in self.runs if not run.is_dead]

    def start(self, *arguments):
        run = Run(self.machine, arguments)
        self.runs.append(run)
        self._world.system.trace("operator", " ".join(("vardctl", *arguments)))

        def main():
            run.status = self._release.module("_vardctl.main")._run(list(arguments))
            self._world.system.trace("vardctl", f"exits with {run.status}")
            self.on_exit(run)
            run.kill()

        run.call_soon(lambda: threads.Thread(main).start())
        return run

    async def reach(self, step):
        if step == self.held_step:
            self.held_step = None
            self.is_holding = True
            while self.is_holding:  # noqa: ASYNC110
                await asyncio.sleep(0.02)

    def _replace_system(self, patch):
        module = self._release.module
        clock = SimpleNamespace(
            monotonic=lambda: System.running.time(),
            sleep=lambda seconds: threads.run_blocking(asyncio.sleep(seconds)),
        )
        without_signals = SimpleNamespace(current_thread=object, main_thread=threading.main_thread)
        patch.setenv("XDG_CONFIG_HOME", str(self._world.root))
        patch.setattr(asyncio, "run", threads.run_blocking)
        patch.setattr(module("client.runtime.sync"), "wait_for", _wait_for)
        patch.setattr(module("_vardctl.output.console"), "write", self._write)
        for name in ("standby_queries", "standby_takeover"):
            patch.setattr(module(f"{_COMMANDS}.{name}"), "time", clock)
        for name in ("standby_takeover", "hand_back"):
            patch.setattr(module(f"{_COMMANDS}.{name}"), "threading", without_signals)
            patch.setattr(module(f"{_COMMANDS}.{name}"), "StopCommand", self._new_command)
        locking = SimpleNamespace(**vars(fcntl) | {"flock": _flock})
        patch.setattr(module("_standby.hand_back.journal"), "fcntl", locking)

    def _add_steps(self, patch):
        """Makes a step of each query to a standby, and of each change of a fence."""
        module = self._release.module
        send_query = module(f"{_COMMANDS}.standby_queries").send_query
        connection_class = module("_standby.source").SourceConnection
        set_fence = connection_class.set_fence

        def send_query_in_steps(session, query):
            threads.run_blocking(self.reach(f"before-{query.action}"))
            status = send_query(session, query)
            threads.run_blocking(self.reach(f"after-{query.action}"))
            return status

        async def set_fence_in_steps(connection, action, fence):
            name = "fence" if action == AlarmAction.ACTIVATE else "removal"
            if isinstance(System.running, Run):
                await self.reach(f"before-{name}")
            await set_fence(connection, action, fence)
            if isinstance(System.running, Run):
                await self.reach(f"after-{name}")

        for name in ("standby", "standby_queries", "standby_takeover"):
            patch.setattr(module(f"{_COMMANDS}.{name}"), "send_query", send_query_in_steps)
        patch.setattr(connection_class, "set_fence", set_fence_in_steps)

    def _write(self, text, *, end, err):
        if not System.running.is_dead:
            System.running.lines.append(text)
            self._world.system.trace("vardctl", text)

    def _new_command(self, text):
        return _ShellCommand(lambda: self._world.spawn(self.scripts[text](), self._shell))


def _wait_for(coroutine, undo=None):
    return threads.run_blocking(coroutine)


def _flock(file, operation):
    fcntl.flock(file, operation)
    System.running.locks.append(file)


class _ShellCommand(contextlib.AbstractContextManager):
    """Stands in for `StopCommand`. It goes on while `vardctl` is paused, and ends with that."""

    def __init__(self, spawn):
        self.has_started = False
        self._spawn = spawn
        self._run = System.running

    def __exit__(self, *_):
        self.end()

    def start(self):
        self.has_started = True
        self._run.script = self._spawn()

    def wait(self, seconds):
        if seconds and not self._run.script.done():
            threads.run_blocking(asyncio.sleep(seconds))
        return self._run.script.result() if self._run.script.done() else None

    def release(self):
        """The command leaves nothing in the background."""

    def end(self):
        if self._run.script:
            self._run.script.cancel()

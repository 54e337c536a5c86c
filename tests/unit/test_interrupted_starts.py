"""A signal ends a command cleanly during its start, and changes nothing once it has finished."""

import asyncio
import signal
import subprocess
import sys

import pytest

from tests.harness.tiers import first_in_smoke
from vard_http._server.process import Stopped, stop_signal, unless_stopped

INTERRUPT_DURING_IMPORT = """
import signal, sys

class Interrupter:
    def find_spec(self, name, path=None, target=None):
        if name == {module!r}:
            signal.raise_signal({number})

sys.meta_path.insert(0, Interrupter())
from vard_http.__main__ import {command}
sys.exit({command}())
"""

INTERRUPT_DURING_EXIT = """
import os, signal, sys

class Interrupter:
    def __del__(self, kill=os.kill, pid=os.getpid(), number=signal.SIGINT):
        kill(pid, number)

deleted_at_exit = Interrupter()
from vard_http.__main__ import {command}
sys.exit({command}())
"""


@pytest.mark.ci
@pytest.mark.parametrize(
    ("command", "argument", "module"),
    [
        ("main", "--version", "vard_http._server"),
        ("main", "dev", "vard_http._cli.dev.cli"),
        ("ctl", "--version", "vard_http.client.errors"),
    ],
)
def test_ctrl_c_during_import_leaves_no_traceback(command: str, argument: str, module: str) -> None:
    code = INTERRUPT_DURING_IMPORT.format(command=command, module=module, number=signal.SIGINT)
    ended = subprocess.run([sys.executable, "-c", code, argument], capture_output=True)
    assert ended.stderr == b""
    assert ended.returncode == -signal.SIGINT


@pytest.mark.ci
@pytest.mark.parametrize(
    ("command", "arguments", "status"),
    [("main", ["move", "--unknown"], 2), ("ctl", ["--unknown"], 1)],
)
def test_ctrl_c_during_the_exit_leaves_the_status(command, arguments, status):
    code = INTERRUPT_DURING_EXIT.format(command=command)
    ended = subprocess.run([sys.executable, "-c", code, *arguments], capture_output=True)
    assert b"-unknown" in ended.stderr
    assert ended.returncode == status


@pytest.mark.parametrize("number", first_in_smoke([signal.SIGTERM, signal.SIGINT]))
@pytest.mark.parametrize(
    ("command", "argument", "module", "is_server"),
    [
        ("main", "--version", "vard_http._cli.main", True),
        ("main", "gateway", "vard_http._server.gateway", True),
        ("main", "backup", "vard_http._cli.main", False),
        ("main", "restore", "vard_http._cli.backup", False),
        ("ctl", "--version", "vard_http._vardctl.main", False),
    ],
)
def test_pid_1_does_not_lose_an_early_signal(command, argument, module, is_server, number):
    as_pid_1 = ["env", "unshare", "--map-root-user", "--pid", "--fork"]
    if subprocess.run([*as_pid_1, "true"], capture_output=True).returncode:
        pytest.skip("this user cannot create a PID namespace")
    code = INTERRUPT_DURING_IMPORT.format(command=command, module=module, number=number)
    ended = subprocess.run([*as_pid_1, sys.executable, "-c", code, argument], capture_output=True)
    assert ended.stdout + ended.stderr == b""
    assert ended.returncode == (0 if is_server else 128 + number)


def test_a_signal_between_two_steps_of_the_start_is_not_lost():
    async def start():
        first_step = stop_signal()
        signal.raise_signal(signal.SIGTERM)
        await first_step
        await unless_stopped(asyncio.sleep(0))

    with pytest.raises(Stopped):
        asyncio.run(start())

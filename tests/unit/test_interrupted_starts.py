"""This test checks that Ctrl-C ends a command cleanly, even while it is still being imported."""

from __future__ import annotations

import signal
import subprocess
import sys

import pytest

INTERRUPT_DURING_IMPORT = """
import signal, sys

class Interrupter:
    def find_spec(self, name, path=None, target=None):
        if name == {module!r}:
            signal.raise_signal(signal.SIGINT)

sys.meta_path.insert(0, Interrupter())
from vard_http.__main__ import {command}
{command}()
"""


@pytest.mark.parametrize(
    ("command", "argument", "module"),
    [
        ("main", "--version", "vard_http.client"),
        ("main", "dev", "vard_http.dev.cli"),
        ("ctl", "--version", "vard_http.client"),
    ],
)
def test_ctrl_c_during_import_leaves_no_traceback(command: str, argument: str, module: str) -> None:
    code = INTERRUPT_DURING_IMPORT.format(command=command, module=module)
    ended = subprocess.run([sys.executable, "-c", code, argument], capture_output=True)
    assert ended.stderr == b""
    assert ended.returncode == -signal.SIGINT

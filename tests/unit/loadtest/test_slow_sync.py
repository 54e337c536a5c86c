"""The wrapper that delays the syncs of a process."""

import math
import platform
import subprocess
import sys

import pytest

from loadtest import slow_sync
from tests.harness.timeouts import TIMEOUT_SECONDS

pytestmark = pytest.mark.skipif(
    (sys.platform, platform.machine()) != ("linux", "x86_64"), reason="needs Linux on x86-64"
)

PROGRAM = """
import os, time
with open("file", "w") as file:
    print("syncing", flush=True)
    started = time.monotonic()
    os.{call}(file)
    print(time.monotonic() - started)
"""


def start(directory, call, milliseconds):
    slow_sync.set_delay(directory / "ms", milliseconds)
    program = [sys.executable, "-c", PROGRAM.format(call=call)]
    command = [*slow_sync.wrapper(directory / "ms"), *program]
    # Without a buffer, reading one line leaves the next to `communicate`.
    process = subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, bufsize=0)
    assert process.stdout.readline() == b"syncing\n"
    return process


@pytest.mark.parametrize("call", ["fsync", "fdatasync"])
def test_a_sync_takes_at_least_the_delay(tmp_path, call):
    output, _ = start(tmp_path, call, 120).communicate(timeout=TIMEOUT_SECONDS)

    assert float(output) >= 0.12


def test_a_hanging_sync_ends_when_the_delay_is_removed(tmp_path):
    process = start(tmp_path, "fsync", math.inf)
    with pytest.raises(subprocess.TimeoutExpired):
        process.wait(0.3)

    slow_sync.set_delay(tmp_path / "ms", 0)

    process.communicate(timeout=TIMEOUT_SECONDS)
    assert process.returncode == 0

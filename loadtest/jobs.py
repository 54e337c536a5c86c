"""Runs a command to its end, and measures what it has used."""

import os
import subprocess
import time
from contextlib import suppress
from tempfile import TemporaryFile
from typing import NamedTuple

from loadtest import procfs
from loadtest.cluster import clean_environment
from loadtest.processes import die_with
from loadtest.servers import Server

_POLL_SECONDS = 0.01


class JobFailed(RuntimeError):
    """A command has ended with an error. The message includes the end of its output."""


class Usage(NamedTuple):
    seconds: float
    cpu_seconds: float
    peak_mib: float


def run_job(program: Server, *arguments: object) -> Usage:
    """Runs the program with these arguments. Raises JobFailed."""
    command = [*program.command, *map(str, arguments)]
    began = time.monotonic()
    cpu_before = _children_cpu_seconds()
    peak_mib = 0.0
    with (
        TemporaryFile() as output,
        subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            cwd="/",  # In a checkout, `python -m vard_http` of a release would run the checkout.
            env={**clean_environment(), **program.environment},
            preexec_fn=die_with(os.getpid()),
        ) as process,
    ):
        # The peak that `wait4` reports would begin with the size of this process.
        while process.poll() is None:
            with suppress(OSError, KeyError):  # The process has just ended.
                peak_mib = procfs.peak_mib(process.pid)
            time.sleep(_POLL_SECONDS)
        if process.returncode:
            output.seek(0)
            raise JobFailed(f"{arguments}: {output.read()[-300:].decode(errors='replace')}")
    return Usage(time.monotonic() - began, _children_cpu_seconds() - cpu_before, peak_mib)


def _children_cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system

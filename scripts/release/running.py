"""Runs the parts that have no result yet."""

import contextlib
import os
import re
import signal
import subprocess
import time
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from functools import partial
from itertools import groupby
from pathlib import Path
from threading import Event
from typing import Final

from scripts.release.model import Part, Step
from scripts.release.results import Checkout, Result

CLEANUP_SECONDS: Final = 60.0
"""An interrupted part has this long to stop its servers and remove its files."""

POLL_INTERVAL_SECONDS: Final = 0.05

CONCURRENT_STEPS: Final = 2

MAKE_VARIABLES: Final = frozenset(
    ("FLAGS", "MAKEFLAGS", "MAKELEVEL", "MAKEOVERRIDES", "MFLAGS", "PYTHONS", "SEEDS", "STATEMENTS")
)
"""Inherited from `make verify-release FLAGS=...`, these would change what a part checks."""


def run_steps(
    checkout: Checkout, steps: Sequence[Step], stop: Event, *, deadline: float, retry: bool
) -> None:
    """Runs the steps, and starts no part after `deadline`, which is a monotonic time.

    Setting `stop` also ends the parts that are running.
    """
    run = partial(_run_step, checkout, stop=stop, deadline=deadline, retry=retry)
    for shares_machine, group in groupby(steps, key=lambda step: step.shares_machine):
        with ThreadPoolExecutor(CONCURRENT_STEPS if shares_machine else 1) as pool:
            futures = [pool.submit(run, step) for step in group]
            _wait_interruptibly(futures)
        for future in futures:
            future.result()  # This raises a step's exception.


def _wait_interruptibly(futures: Sequence[Future[None]]) -> None:
    """Waits for all futures, and lets signal handlers run meanwhile.

    Python runs handlers only in the main thread. A signal that the kernel delivers to another
    thread does not wake it, so a wait without a timeout would postpone the handler until its end.
    """
    while wait(futures, POLL_INTERVAL_SECONDS).not_done:
        pass


def _run_step(checkout: Checkout, step: Step, *, stop: Event, deadline: float, retry: bool) -> None:
    for part, results in checkout.valid_results(step).items():
        is_due = not results or (retry and not results[-1].passed)
        if not is_due or part.missing():
            continue
        commit = checkout.head()
        if stop.is_set() or time.monotonic() >= deadline or checkout.changes_since(commit, step):
            return
        _run_part(checkout, step, part, commit, stop)


def _run_part(checkout: Checkout, step: Step, part: Part, commit: str, stop: Event) -> None:
    name = "-".join(re.findall(r"\w+", part.command))[:100]
    log = checkout.directory / commit[:8] / f"{name}.log"
    log.parent.mkdir(parents=True, exist_ok=True)
    shown_log = str(log.relative_to(checkout.root))
    _print_progress(step, f"{part.command} >{shown_log}")
    started = time.monotonic()
    passed = _execute(part.command, checkout.root, log, stop) == 0
    if stop.is_set():
        _print_progress(step, "interrupted; the next run begins with this part")
        return
    seconds = round(time.monotonic() - started, 1)
    if changed := checkout.changes_since(commit, step):
        _print_progress(step, f"not recorded, because files have changed: {', '.join(changed)}")
        return
    checkout.record(Result(part.command, commit, passed, seconds, shown_log))
    _print_progress(step, f"{'passed' if passed else 'FAILED'} after {seconds:.0f} s")


def _print_progress(step: Step, text: str) -> None:
    """Prints a line with one write, so that concurrent steps do not mix their lines."""
    print(f"{step.name}: {text}\n", end="", flush=True)


def _execute(command: str, directory: Path, log: Path, stop: Event) -> int:
    """Returns the exit status. The log is appended to, so that a retry keeps the failure."""
    environment = {name: value for name, value in os.environ.items() if name not in MAKE_VARIABLES}
    with log.open("ab") as output:
        process = subprocess.Popen(
            command,
            shell=True,
            cwd=directory,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    while process.poll() is None and not stop.is_set():
        time.sleep(POLL_INTERVAL_SECONDS)
    if stop.is_set():
        _stop_group(process)
    return process.wait()


def _stop_group(process: subprocess.Popen[bytes]) -> None:
    """Interrupts a part as Ctrl-C would, and kills what is left after CLEANUP_SECONDS."""
    deadline = time.monotonic() + CLEANUP_SECONDS
    with contextlib.suppress(ProcessLookupError):  # The whole group has ended.
        os.killpg(process.pid, signal.SIGINT)
        while time.monotonic() < deadline:
            process.poll()  # A zombie would still count as a member of the group.
            os.killpg(process.pid, 0)
            time.sleep(POLL_INTERVAL_SECONDS)
        os.killpg(process.pid, signal.SIGKILL)

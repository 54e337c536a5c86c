"""Sets up the world of one seed, and reports its outcome."""

import contextlib
import os
import tempfile
from functools import partial
from pathlib import Path

import pytest

from tests.simulation.budgets import choose_budgets
from tests.simulation.failure import build_failure
from tests.simulation.members.choices import Choices
from tests.simulation.members.host import log_event
from tests.simulation.members.invariants import Undetectable
from tests.simulation.members.world import World
from tests.simulation.result import RunResult
from tests.simulation.system.process import Machine, Process, System
from tests.simulation.system.seams import simulated_system
from vard_http import raft
from vard_http.backup.continuous import backlog, shipper
from vard_http.replica import start
from vard_http.standby import local, verification
from vard_http.util.logger import Logger

NAME = "members"

SECONDS_PER_STEP = 0.01
"""The default of 1,000 steps is long enough for several repairs."""

TRACE_LINES = 150

_MEMORY_DISK = "/dev/shm" if os.path.isdir("/dev/shm") else None


def _choose_settings(patch, choices):
    """No flag sets these."""
    size = choices.append_bytes
    settings = partial(raft.Settings, max_append_bytes=size, max_inflight_bytes=4 * size)
    patch.setattr(raft, "Settings", settings)
    settings = partial(start.ReplicaSettings, catch_up_entries=choices.catch_up_entries)
    patch.setattr(start, "ReplicaSettings", settings)
    if choices.counts_as_large:
        patch.setattr(verification, "MAX_HASHED_BYTES", 0)
        patch.setattr(verification, "_PAGE_KEYS", 5)
        patch.setattr(verification, "COMPARISON_INTERVAL_SECONDS", 0)
        patch.setattr(local, "ENTRY_BYTES", 3000)
        patch.setattr(shipper, "SEGMENT_BYTES", 2000)
        patch.setattr(shipper, "AUDIT_INTERVAL_SECONDS", 3)
        patch.setattr(backlog, "MAX_BACKLOG_BYTES", 100_000)


@contextlib.contextmanager
def simulated_world(profile, seed, schedule):
    """Yields the world, and a function that runs a coroutine on the clients' machine."""
    choices = Choices(profile, seed)
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=_MEMORY_DISK)))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        patch.setattr(Logger, "_log", log_event)
        system = stack.enter_context(simulated_system(seed))
        choose_budgets(patch, seed, choices.budget_percent / 100)
        _choose_settings(patch, choices)
        System.running = clients = Process(Machine(system, "clients", "127.0.9.1"))
        world = World(system, choices, schedule, root, patch)
        yield world, lambda job: system.run(clients.create_task(job))


def run_members(profile, seed, steps, schedule, *, full_trace=False):
    """Raises SimulationFailed with the end of the trace, or with all of it."""
    with simulated_world(profile, seed, schedule) as (world, run):
        system = world.system

        def trace():
            lines = system.lines if full_trace else system.lines[-TRACE_LINES:]
            return "\n".join(lines).replace(str(world.root), "")

        try:
            run(world.run(steps * SECONDS_PER_STEP))
        except Undetectable:
            world.count("ended at a documented limit")
        except Exception as error:
            raise build_failure(trace(), error, profile, seed, steps) from error
        counts = system.counts
        counts["key expired"] = world.monitor.reference.expired
        return RunResult(
            system.scheduler.steps,
            system.scheduler.now // 1000,
            len(world.invariants.leaders),
            len(world.invariants.entries),
            counts["write acknowledged"],
            counts["ledger read"],
            counts,
            trace() if full_trace else "",
        )

"""Sets up the world of one seed, and reports its outcome."""

import contextlib
import os
import tempfile
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import prometheus_client
import pytest

from tests.simulated.simulator.budgets import choose_budgets
from tests.simulated.simulator.failure import build_failure, report_failure
from tests.simulated.simulator.members.backup_endings import AUDIT_SECONDS
from tests.simulated.simulator.members.choices import Choices
from tests.simulated.simulator.members.host import log_event
from tests.simulated.simulator.members.invariants import Undetectable
from tests.simulated.simulator.members.oracle import old_limits
from tests.simulated.simulator.members.script import run_cases
from tests.simulated.simulator.members.standby import SMALL_MESSAGE_BYTES
from tests.simulated.simulator.members.world import World
from tests.simulated.simulator.result import RunResult
from tests.simulated.simulator.schedule import Schedule
from tests.simulated.simulator.system.process import Machine, Process, System
from tests.simulated.simulator.system.seams import simulated_system
from vard_http._config.model import MAX_REQUEST_BYTES
from vard_http._statemachine import members
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH
from vard_http._statemachine.mvcc.log.sliced_txn import KIND_TXN

NAME = "members"

SECONDS_PER_STEP = 0.01
"""The default of 1,000 steps is long enough for several repairs."""

EVENTS_PER_STEP = 800
"""A run with more has a member that spins. Most need under a tenth of that."""

MAX_CASE_EVENTS = 1000 * EVENTS_PER_STEP
"""A scripted case may by default take as many events as a random run."""

TRACE_LINES = 150

MAX_SAMPLES = 4
"""A metric with more is left out of /metrics."""

SCRATCH = "/dev/shm" if os.path.isdir("/dev/shm") else None

_SMALL_BUFFERS = {
    "_standby.spool._BLOCK_BYTES": 100,
    "_standby.snapshot._WRITE_BYTES": 100,
    "_standby.source.MAX_MESSAGE_BYTES": SMALL_MESSAGE_BYTES,
    "_standby.backlog._BUFFERED_REVISIONS": 2,
    "_standby.reconciler.CONCURRENT_CALLS": 2,
    "_standby.events.ENTRY_BYTES": 1000,
    "_standby.local.ENTRY_BYTES": 1000,
    "_backup.continuous.segment._CHUNK_BYTES": 300,
    "_backup.continuous.shipper.AUDIT_INTERVAL_SECONDS": AUDIT_SECONDS,
    "_backup.locations.transfer.BLOCK_BYTES": 500,
    "_server.backups.CHECK_INTERVAL_SECONDS": AUDIT_SECONDS,
}

_COUNTS_AS_LARGE = {
    "_standby.verification.MAX_HASHED_BYTES": 0,
    "_standby.verification._PAGE_KEYS": 5,
    "_standby.verification.COMPARISON_INTERVAL_SECONDS": 0,
    "_standby.local.ENTRY_BYTES": 3000,
    "_backup.continuous.shipper.SEGMENT_BYTES": 2000,
    "_backup.continuous.shipper.AUDIT_INTERVAL_SECONDS": 3,
    "_backup.continuous.backlog.MAX_BACKLOG_BYTES": 100_000,
}


def _choose_settings(patch, choices, release):
    """No flag sets these."""
    raft = release.module("raft")
    start = release.module("_replica.start")
    size = choices.append_bytes
    settings = partial(
        raft.Settings,
        max_append_bytes=size,
        max_inflight_bytes=4 * size,
        max_unstable_bytes=choices.unstable_bytes,
    )
    patch.setattr(raft, "Settings", settings)
    settings = partial(start.ReplicaSettings, catch_up_entries=choices.catch_up_entries)
    patch.setattr(start, "ReplicaSettings", settings)
    events = release.module("_statemachine.v2.event_history")
    patch.setattr(events, "MAX_HISTORY_EVENTS", choices.v2_events)
    retention = release.module("_statemachine.mvcc.keys.retention")
    patch.setattr(retention, "REVISION_CHECK_INTERVAL_SECONDS", 1)
    if choices.fragment_bytes:
        overhead = choices.fragment_bytes - MAX_REQUEST_BYTES
        patch.setattr(release.module("_api.v3.services.watch"), "GRPC_OVERHEAD_BYTES", overhead)
    if choices.small_buffers:
        _set_constants(patch, release, _SMALL_BUFFERS)
    if choices.counts_as_large:
        _set_constants(patch, release, _COUNTS_AS_LARGE)


def _set_constants(patch, release, values):
    for name, value in values.items():
        patch.setattr(release.path(name), value)


def _propose_old_kinds(patch):
    """As with a member record of 0.6, each write has an entry of its own, and a Txn has limits."""
    attributes = members.attributes

    def old_attributes(name, urls, kinds, *others):
        return attributes(name, urls, set(kinds) - {KIND_BATCH, KIND_TXN}, *others)

    patch.setattr(members, "attributes", old_attributes)
    for name in ("MAX_KEYS", "MAX_VALUE_BYTES"):
        limit = getattr(old_limits, name)
        patch.setattr(f"vard_http._statemachine.mvcc.log.old_limits.{name}", limit)


def _shorten_metrics(patch):
    """Clients read only single values. The text of the others takes longer than 20 requests."""
    generate = prometheus_client.generate_latest

    def generate_short_families(collector):
        short = [each for each in collector.collect() if len(each.samples) <= MAX_SAMPLES]
        return generate(SimpleNamespace(collect=lambda: short))

    patch.setattr(prometheus_client, "generate_latest", generate_short_families)


@contextlib.contextmanager
def simulated_world(profile, seed, schedule, releases=None):
    """Yields the world, and a function that runs a coroutine on the clients' machine.

    `releases` replaces those that the profile lets the members run.
    """
    choices = Choices(profile, seed)
    choices.releases = releases or choices.releases
    with contextlib.ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=SCRATCH)))
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        system = stack.enter_context(simulated_system(seed, choices.releases))
        for release in choices.releases:
            patch.setattr(release.module("_util.logger").Logger, "_log", log_event)
            choose_budgets(patch, seed, choices.budget_percent / 100, release, choices.budgets)
            _choose_settings(patch, choices, release)
        if choices.old_kinds:
            _propose_old_kinds(patch)
        System.running = clients = Process(Machine(system, "clients", "127.0.9.1"))
        world = World(system, choices, schedule, root, patch)
        yield world, lambda job: system.run(clients.create_task(job))


def run_members(profile, seed, steps, schedule, *, full_trace=False):
    """Raises SimulationFailed with the end of the trace, or with all of it."""
    with simulated_world(profile, seed, schedule) as (world, run):
        _shorten_metrics(world.patch)
        world.system.max_steps = EVENTS_PER_STEP * max(steps, 1000)
        cases = world.choices.cases
        try:
            run(run_cases(world, cases) if cases else world.run(steps * SECONDS_PER_STEP))
        except Undetectable:
            world.count("ended at a documented limit")
        except Exception as error:
            raise build_failure(_trace(world, full_trace), error, profile, seed, steps) from error
        return _result(world, full_trace)


def play_case(case, seed, *, max_events=MAX_CASE_EVENTS, full_trace=False):
    """Plays one scripted case in a new world, and returns its RunResult.

    Raises SimulationFailed with the trace if the case fails, or takes more than `max_events`.
    """
    with simulated_world(case.profile, seed, Schedule()) as (world, run):
        _shorten_metrics(world.patch)
        world.system.max_steps = max_events
        try:
            run(run_cases(world, [case]))
        except Exception as error:
            how = f"the case {case.name} with the profile {case.profile} and the seed {seed}"
            raise report_failure(_trace(world, full_trace), error, how) from error
        return _result(world, full_trace)


def _trace(world, is_full):
    lines = world.system.lines if is_full else world.system.lines[-TRACE_LINES:]
    return "\n".join(lines).replace(str(world.root), "")


def _result(world, has_trace):
    system = world.system
    counts = system.counts
    return RunResult(
        system.scheduler.steps,
        system.scheduler.now // 1000,
        len(world.invariants.leaders),
        len(world.invariants.entries),
        counts["write acknowledged"],
        counts["ledger read"],
        counts,
        _trace(world, is_full=True) if has_trace else "",
    )

"""Runs one seed: a period with faults, a period of recovery, and the final checks."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager

import pytest
import structlog

from tests.simulation.budgets import choose_budgets
from tests.simulation.durability import require
from tests.simulation.failure import build_failure
from tests.simulation.nodes.nemesis import MILLISECOND
from tests.simulation.nodes.profiles import choose_profile
from tests.simulation.nodes.world import World
from tests.simulation.result import RunResult
from tests.simulation.schedule import Schedule
from vard_http.util.randomness import rng

SETTLE_ELECTION_TIMEOUTS = 40
TRACE_LENGTH = 80


def run_replicas(
    profile: str,
    seed: int,
    milliseconds: int,
    schedule: Schedule,
    *,
    full_trace: bool = False,
    make: type[World] = World,
) -> RunResult:
    """Simulates `milliseconds` with faults, then lets the cluster recover.

    Raises SimulationFailed with the end of the trace, or with all of it if `full_trace` is true.
    """
    rng.seed(seed)
    with _suppress_logs(), pytest.MonkeyPatch.context() as patch:
        choose_budgets(patch, seed)
        world = make(
            seed, choose_profile(profile, seed), schedule, None if full_trace else TRACE_LENGTH
        )
        try:
            world.start()
            world.run_until(world.profile.warm_up * MILLISECOND)
            world.run_with_faults(milliseconds)
            world.end_faults()
            settle(world)
            world.finish()
        except Exception as error:
            raise build_failure(world.format_trace(), error, profile, seed, milliseconds) from error
        finally:
            world.close()
    schedule.counts["key expired"] = world.reference.expired
    return RunResult(
        world.scheduler.steps,
        world.scheduler.now // MILLISECOND,
        world.checker.elections,
        world.checker.last_committed,
        world.clients.completed,
        world.clients.reads,
        schedule.counts,
        world.format_trace() if full_trace else "",
    )


def settle(world: World) -> None:
    """Requires that the members converge and serve all requests and watchers in bounded time."""
    timeout = world.settings.raft.election_timeout * MILLISECOND
    deadline = world.scheduler.now + SETTLE_ELECTION_TIMEOUTS * timeout
    received = 0
    while not (world.has_converged() and not world.clients.open and _watchers_are_complete(world)):
        require(world.scheduler.now < deadline, "liveness", _describe_progress(world))
        world.run_until(world.scheduler.now + timeout // 4)
        # With tiny budgets, a snapshot has hundreds of chunks.
        chunks = sum(host.disk.image.received_chunks for host in world.hosts.values())
        if chunks > received:
            received = chunks
            deadline = world.scheduler.now + SETTLE_ELECTION_TIMEOUTS * timeout


def _watchers_are_complete(world: World) -> bool:
    return all(watcher.is_complete for watcher in world.watchers)


def _describe_progress(world: World) -> str:
    seen = [watcher.seen for watcher in world.watchers]
    return (
        f"after {SETTLE_ELECTION_TIMEOUTS} election timeouts:"
        f" converged {world.has_converged()}, requests"
        f" {[request.description for request in world.clients.open]}, watchers have seen {seen} of"
        f" {len(world.reference.events)} events"
    )


@contextmanager
def _suppress_logs() -> Iterator[None]:
    """Suppresses the log output of the simulated members."""
    previous = structlog.get_config()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.CRITICAL))
    try:
        yield
    finally:
        structlog.configure(**previous)

"""Plays one situation: a prelude, two minutes of lasting faults, and the checks."""

import asyncio
from functools import partial

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.liveness import situation as situations
from tests.simulated.simulator.members.liveness.faults import LastingFaults, play_prelude
from tests.simulated.simulator.members.liveness.observer import (
    FLOOD_BACKLOG_BYTES,
    FLOOD_VALUE_BYTES,
    Observer,
)
from tests.simulated.simulator.members.liveness.properties import Properties
from tests.simulated.simulator.members.run import play_case
from tests.simulated.simulator.members.script import Case, attempt, until
from vard_http._protobuf.messages import LeaseGrantRequest, PutRequest
from vard_http._statemachine.mvcc.log import batches

NAME = "liveness"
ENUMERATED = f"{NAME}:enumerated"

SITUATION_SECONDS = 120
LEASE_ID = 7
LEASE_TTL_SECONDS = 15
FORCE_SECONDS = 30
"""A forced member first gives the others ten seconds."""

_CHOICES = (
    "kill,budget_percent=0,skew_percent=0,slice_ms=0,election_ms=1000,pre_vote=1,auto_rejoin=0,"
    f"downtime_ms=500,history_bytes=0,append_bytes={FLOOD_VALUE_BYTES}"
)
"""The seed still chooses how often snapshots are taken, and how many entries they leave."""

_HEARTBEATS_MS = (100, 200, 200)
"""The default, and the longest interval that is allowed. With that, reports are older."""

_UNRELATED_INTERVALS = (
    "_replica.maintenance.free_space.CHECK_INTERVAL_SECONDS",
    "_replica.maintenance.indexing.CHECK_INTERVAL_SECONDS",
    "_history.erasure.POLL_SECONDS",
    "_api.common.accounting.recorder.TICK_INTERVAL_SECONDS",
)
"""These jobs would only poll, which takes processor time."""


def case_of(situation):
    """Returns the scripted case that plays `situation`."""
    profile = f"members:size={situation.size},{_CHOICES}"
    if situation.having(situations.FLOOD):
        profile += ",snapshot_count=100000"
        profile += f",unstable_bytes={FLOOD_BACKLOG_BYTES}"
    return Case(f"{NAME}:{situation}", partial(_play, situation), profile)


def situation_of(profile, seed):
    """Returns the situation that a profile names, or that it chooses by the seed."""
    if profile == NAME:
        return situations.sampled(seed)
    if profile == ENUMERATED:
        return situations.enumerated()[seed % len(situations.enumerated())]
    return situations.parse(profile.partition(":")[2])


def run_liveness(profile, seed, *, full_trace=False):
    """Returns a RunResult. Raises SimulationFailed."""
    return play_case(case_of(situation_of(profile, seed)), seed, full_trace=full_trace)


async def _play(situation, script):
    world = script.world
    world.end_monitoring()  # It would take most of the time, and the other runs check safety.
    world.patch.setattr(batches, "MAX_BYTES", FLOOD_VALUE_BYTES)
    for name in _UNRELATED_INTERVALS:
        world.patch.setattr(f"vard_http.{name}", 10)
    await _begin(script)
    roles = [script.leader, *script.shuffled(*script.followers)]
    hosts = dict(zip(situation.members, roles, strict=True))
    names = " ".join(f"{member}={host.name}" for member, host in hosts.items())
    world.system.trace("all", f"{situation} begins, with {names}")

    observer = Observer(world, hosts)
    faults = LastingFaults(world, script.rng, situation, hosts, observer.record_failure)
    faults.start()
    observer.start(flooded=situation.having(situations.FLOOD))
    await asyncio.sleep(SITUATION_SECONDS)
    observer.stop()
    faults.stop_repeating()

    Properties(situation, observer, faults.sync_seconds, SITUATION_SECONDS).check()
    if situation.has_working_majority:
        leases = hosts[observer.leader].replica.mvcc.leases
        require(leases.get(LEASE_ID) is None, "it_settles", "a lease has outlived its TTL")
    if situation.working and not _could_have_quorum(situation):
        await _force(script, observer, hosts, script.rng.choice(sorted(situation.working)))


async def _begin(script):
    """Starts the cluster, disturbs it while clients write, and grants a lease."""
    world = script.world
    heartbeat_ms = script.rng.choice(_HEARTBEATS_MS)
    for host in script.hosts:
        host.flags["heartbeat-interval"] = heartbeat_ms
    script.site.start()
    await script.until_settled()
    clients = Observer(world, {host.name: host for host in script.hosts})
    clients.start(flooded=())
    await play_prelude(world, script.rng)
    clients.stop()

    async def has_lease():
        await script.until_settled()
        request = LeaseGrantRequest(TTL=LEASE_TTL_SECONDS, ID=LEASE_ID)
        await attempt(world.api.call(script.leader, "Lease/LeaseGrant", request))
        return script.site.leaders and script.leader.replica.mvcc.leases.get(LEASE_ID)

    await until(has_lease)


def _could_have_quorum(situation):
    return situation.is_majority(set(situation.members) - situation.having("down", "hung"))


async def _force(script, observer, hosts, member):
    """Follows the manual after the loss of a majority, without stopping the other members."""
    script.world.system.trace("operator", f"forces {member}")
    operator = script.world.operator
    operator.has_forked = True
    forcing = script.world.spawn(operator.force(script.site, hosts[member]))
    await until(
        partial(observer.put, member, PutRequest(b"forced")),
        "a_forced_member_serves",
        seconds=FORCE_SECONDS,
        describe=lambda: f"{member} takes no writes",
        poll_seconds=0.5,
    )
    await forcing
    script.world.count("forced member")

"""Cases that end with a promotion, and what must hold after it."""

import asyncio
from unittest import mock

from msgspec.structs import replace

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import PASSWORD
from tests.simulated.simulator.members.oracle.standby import differences
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.members.site import Site
from tests.simulated.simulator.members.standby import link
from tests.simulated.simulator.members.standby.copying import long_txn
from tests.simulated.simulator.members.standby.drill import PATIENCE_SECONDS, alarm, call
from tests.simulated.simulator.members.standby.promotion import conclude, retire
from tests.simulated.simulator.members.standby.queries import ask, copied_writes
from vard_http._protobuf import messages as pb
from vard_http._standby import supervision
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.state import Phase

_TAKEOVER_PORT = 2479


async def promote(drill):
    """The world's final checks then require the short lease to expire."""
    world = drill.world
    world.patch.setattr(supervision, "OLD_SOURCE_POLL_SECONDS", 0.2)
    lease = await drill.send(pb.LeaseGrantRequest(3))
    await drill.send(pb.PutRequest(b"expires", lease=lease.ID))
    world.fenced_at = world.v3.source
    await drill.fence()
    require(not _listening(drill), "one_cluster_serves", "the standby has the source's address")
    retire(drill.source)
    status = await drill.ask("finish", source_isolated=drill.rng.random() < 0.3)
    conclude(world, status["state"], world.ledger.acknowledged_before(float("inf")))
    await _check_promoted(drill)
    if len(drill.standby.hosts) == 1:
        await _fail_back(drill)


async def force(drill):
    """Clients may have seen revisions that the standby knows of, and has staged a part of."""
    world = drill.world
    copied = await copied_writes(drill.standby)
    with link.delaying(pb.LeaseTimeToLiveRequest):
        await drill.send(long_txn(drill.rng, await drill.grant(), leased=1))
        for _ in range(3):
            await drill.write(0)
        await drill.until_status("status_is_true", source_revision=drill.state.latest.number)
        world.is_forcing_standby = True
        retire(drill.source)
    status = await drill.ask("force", bump_revision=1)
    conclude(world, status["state"], copied)
    await _check_promoted(drill)
    await _follow_promoted(drill, Site(world, "t", "127.0.3", 1, {}))


def _listening(drill):
    ports = drill.world.system.network.ports
    return [host for host in drill.standby.hosts if (host.address, _TAKEOVER_PORT) in ports]


async def _check_promoted(drill):
    await until(lambda: _listening(drill) == drill.standby.hosts, seconds=PATIENCE_SECONDS)
    await call(drill.standby, pb.PutRequest(b"promoted"))
    store = drill.leader.replica.mvcc
    revision = store.revisions.revision
    following = replace(store.standby, phase=Phase.FOLLOWING, serial=store.standby.serial + 1)
    await drill.require_no_effect(
        commands.Append(revision, 0, [commands.Change(b"late", revision + 1, version=1)]),
        commands.SetState(following),
    )
    await drill.require_refusal("abort", "pause", "resume")
    for action in ("fence", "finish", "force"):
        status = await drill.ask(action)
        require(status["state"] == "promoted" and status["healthy"], "status_is_true", status)


async def _fail_back(drill):
    """The old source comes back by mistake, and then as the standby of the promoted cluster."""
    old = drill.source
    (host,) = old.hosts
    old.is_retired = False
    await drill.start(old)
    await drill.until_status("status_is_true", old_source=host.client_url, healthy=False)
    old.stop()
    await _follow_promoted(drill, old)


async def _follow_promoted(drill, site):
    """After a forced promotion, the hash covers the row of its raised revision."""
    world = drill.world
    (host,) = site.hosts
    follow(site, drill.standby)
    await drill.start(site)
    await call(drill.standby, pb.PutRequest(b"followed"))
    with mock.patch.object(world, "source", drill.standby):
        await until(
            lambda: not differences(world, host.replica),
            "the_standby_is_exact",
            seconds=PATIENCE_SECONDS,
        )
    await drill.until_status("status_is_true", healthy=True)
    status = await ask(world, site, "hash")
    require(status["healthy"], "the_standby_keeps_following", status)
    retire(site)


def follow(site, source):
    for host in site.hosts:
        host.flags["standby-of"] = source.any_host().client_url
        host.flags["standby-user"] = f"root:{PASSWORD}"


async def follow_by_mistake(drill):
    """A cluster with data must not become a standby, even if somebody else has fenced it."""
    (host,) = drill.source.hosts
    other = Site(drill.world, "t", "127.0.3", 1, {})
    await drill.start(other)
    for is_fenced in (False, True):
        if is_fenced:
            await drill.send(alarm("ACTIVATE", pb.AlarmType.CORRUPT, 1))
        host.stop()
        # The refusal ends one of the member's tasks, which would count as a crash.
        with mock.patch.dict(host.flags), mock.patch.object(host, "check_tasks"):
            follow(drill.source, other)
            host.start()
            await asyncio.sleep(0.3)
            require(is_fenced or not host.is_serving, "histories_never_mix", "it has started")
            host.stop()
        await drill.start(drill.source)
        require(not host.replica.is_standby, "histories_never_mix", "the source is a standby")
    other.stop()
    await drill.send(alarm("DEACTIVATE", pb.AlarmType.CORRUPT, 1))
    await drill.until_equal()

"""Cases that need three members in the source, or in the standby."""

import asyncio
import contextlib
import json
from unittest import mock

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.members.site import Site
from tests.simulated.simulator.members.standby import link
from tests.simulated.simulator.members.standby.accounts import add_users
from tests.simulated.simulator.members.standby.drill import PATIENCE_SECONDS
from tests.simulated.simulator.members.standby.link import CLIENT_PORT, DROPPED, PEER_PORT, REFUSED
from tests.simulated.simulator.system.clock import SECOND
from vard_http._dial.http import HttpClient, Request
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._standby.local import LocalCopy
from vard_http._statemachine.mvcc.standby.state import Phase

_ELECTION_SECONDS = 15


def _followers(site):
    return [host for host in site.hosts if host.is_serving and host not in site.leaders]


async def _followed(drill):
    url = (await drill.until_following())["source"]
    return next(host for host in drill.source.hosts if host.client_url == url)


@contextlib.asynccontextmanager
async def other_cluster_at(world, host):
    """As if the machine had been reinstalled, and had founded a cluster of its own.

    It takes another peer port, because a member that its former peers call founds no cluster.
    """
    host.stop()
    subnet = host.address.rpartition(".")[0]
    site = Site(world, "x", subnet, 0, {})
    while (other := site.new_host()).address != host.address:
        continue
    other.directory = other.flags["data-dir"] = world.root / "reinstalled"
    other.flags["initial-cluster-token"] = "reinstalled"
    other.peer_url = f"http://{other.address}:2390"
    other.flags["listen-peer-urls"] = other.flags["initial-advertise-peer-urls"] = other.peer_url
    site.hosts.append(other)
    site.configure("new")
    site.start()
    await site.until_serving()
    yield site
    other.set_disk({})


async def _after_election(attempt):
    """The world's own retries would take long to report one that never succeeds."""
    for _ in range(2 * _ELECTION_SECONDS):
        with contextlib.suppress(Failed):
            return await attempt()
        await asyncio.sleep(0.5)
    return await attempt()


async def reinstall_followed_member(drill):
    """That is no reason to stop following, but its clients would outlive a takeover."""
    host = await _followed(drill)
    others = (each for each in drill.source.hosts if each is not host)
    refusing = {(each.address, CLIENT_PORT): REFUSED for each in others}
    async with other_cluster_at(drill.world, host):
        with link.redirecting(drill.standby.hosts, refusing):
            await asyncio.sleep(0.5)
        await _after_election(lambda: drill.send(pb.PutRequest(b"elected")))
        await drill.until_equal()
        await drill.require_refusal("fence")
    await drill.start(drill.source)


async def hide_members(drill):
    """A member that is silent may be running, and so may a majority that refuses."""
    followed = await _followed(drill)
    others = [host for host in drill.source.hosts if host is not followed]
    silent = {(others[0].address, CLIENT_PORT): DROPPED}
    refusing = {(host.address, CLIENT_PORT): REFUSED for host in others}
    with link.short_timeouts():
        for destinations in (silent, refusing):
            with link.redirecting(drill.standby.hosts, destinations):
                await drill.require_refusal("fence")


async def spare_member(drill):
    """It was down at the fence, and then is the only one that runs."""
    followed = await _followed(drill)
    spared = next(host for host in _followers(drill.source) if host is not followed)
    spared.stop()
    await drill.fence()
    drill.source.stop()
    spared.start()
    await until(lambda: spared.replica, seconds=PATIENCE_SECONDS)
    with link.short_timeouts():
        await drill.require_no_promotion()
        await drill.require_no_promotion(source_isolated=True)
        await drill.require_refusal("force", "abort")
        await drill.fence()  # A stop that has cost the source its quorum may be completed.
        silent = {(spared.address, CLIENT_PORT): DROPPED, (spared.address, PEER_PORT): REFUSED}
        with link.redirecting(drill.standby.hosts, silent):
            await drill.require_no_promotion()
    await drill.start(drill.source)
    await _after_election(lambda: drill.ask("abort"))
    await drill.until_aborted(_ELECTION_SECONDS)


async def lose_writes(drill):
    """A member that is behind prevents a takeover. If no other can be seen, the standby stops."""
    followed = await _followed(drill)
    others = [host for host in drill.source.hosts if host is not followed]
    with link.lowering_revision(others[:1]):
        await drill.require_refusal("fence")
    refusing = {(host.address, CLIENT_PORT): REFUSED for host in others}
    for members, destinations in (([followed], refusing), (drill.source.hosts, {})):
        with drill.unobserved():
            with (
                link.lowering_revision(members),
                link.redirecting(drill.standby.hosts, destinations),
            ):
                await drill.until_status("histories_never_mix", state="stopped")
            await drill.ask("resume")
        await drill.until_following()


SOURCE_FUNCTIONS = (lose_writes, reinstall_followed_member, hide_members, spare_member)


async def lose_follower(drill):
    """Nobody would serve its address, or could remove the fence if it led."""
    host = drill.rng.choice(_followers(drill.standby))
    host.stop()
    await drill.require_refusal("fence")
    urls = host.flags.pop("standby-of")
    with drill.unobserved():  # The member may have to learn its role from the log.
        await drill.start(drill.standby)
        await drill.require_refusal("fence")
        host.stop()
    host.flags["standby-of"] = urls
    await drill.write(3)
    await drill.start(drill.standby)
    await drill.compare_values()


async def _replace_leader(drill):
    old = drill.leader
    old.stop()
    await until(lambda: drill.standby.leaders, seconds=_ELECTION_SECONDS)
    await drill.start(drill.standby)


async def lose_leader_when_drained(drill):
    """The next one keeps the fence, and checks it."""
    await drill.fence()
    await _replace_leader(drill)
    await drill.until_drained()
    await drill.disarm()
    await drill.until_aborted()


async def pause_leader_before_fence(drill):
    """Its successor aborts the takeover, and it returns without a link to that successor."""
    old = drill.leader
    others = _followers(drill.standby)
    transition = LocalCopy.transition

    async def transition_and_pause(local, **change):
        await transition(local, **change)
        old.process.pause(4 * SECOND)

    with mock.patch.object(LocalCopy, "transition", transition_and_pause):
        asking = drill.world.spawn(drill.try_to("fence", host=old))
        await until(lambda: old.process.paused_until > drill.world.system.scheduler.now)
    with drill.blocked(links_between([old], others)):
        await until(lambda: drill.leader is not old, seconds=_ELECTION_SECONDS)
        await _after_election(lambda: drill.ask("abort", host=drill.leader))
        await until(lambda: drill.leader.replica.mvcc.standby.phase is Phase.FOLLOWING)

        def has_stepped_down():
            require(not drill.fences, "aborts_take_effect", "the old leader has raised its fence")
            return not old.replica.is_leader

        await until(has_stepped_down, seconds=_ELECTION_SECONDS, poll_seconds=0.02)
    await until(lambda: old.replica.leader, seconds=_ELECTION_SECONDS)
    await asking
    await drill.until_aborted()


async def _ask_each_member(drill):
    return [await drill.ask("status", host=host) for host in drill.standby.hosts]


async def lose_leader_and_source(drill):
    """Each member reports the lag, although no leader has seen the source since."""
    with link.cut_off(drill.world, drill.source.hosts):
        await drill.write(0)
        await asyncio.sleep(0.6)  # The first leader still reports no lag.
        for _ in range(2):
            await _ask_each_member(drill)
            await _replace_leader(drill)
        for status in await _ask_each_member(drill):
            require(not status["healthy"], "status_is_true", status)
    await drill.until_equal(_ELECTION_SECONDS)


async def ask_without_permission(drill):
    """Neither a client without a login nor a query that no member has sent may act."""
    await add_users(drill)
    await drill.send(admin.AuthEnableRequest())
    await drill.until_equal()
    pause = {"action": "pause"}
    leader = drill.leader
    follower = drill.rng.choice(_followers(drill.standby))
    forwarded = {
        "cluster": leader.replica.cluster_id,
        "query": pause,
        "sender": follower.replica.me,
        "nonce": "invented",
    }
    async with contextlib.aclosing(HttpClient(None)) as client:
        for url, body in (
            (leader.client_url, pause),
            (follower.client_url, pause),
            (leader.peer_url, forwarded),
        ):
            headers = [("Content-Type", "application/json")]
            request = Request("POST", url, "/vard/standby", headers, json.dumps(body).encode())
            with contextlib.closing(await client.send(request)) as response:
                require(response.status in (401, 403), "permissions_hold", (url, response.status))
    await drill.send(admin.AuthDisableRequest())
    await drill.until_equal()


STANDBY_FUNCTIONS = (
    ask_without_permission,
    lose_follower,
    lose_leader_when_drained,
    pause_leader_before_fence,
    lose_leader_and_source,
)

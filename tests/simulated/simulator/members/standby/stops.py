"""Cases in which a source looks more or less stopped, and nothing may be promoted."""

import asyncio
from unittest import mock

from msgspec.structs import replace

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.standby import link
from tests.simulated.simulator.members.standby.link import CLIENT_PORT, DROPPED, PEER_PORT, REFUSED
from tests.simulated.simulator.system.clock import SECOND
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._standby import probing, takeover
from vard_http._standby.fence_watch import MAX_GAP_SECONDS
from vard_http._standby.messages import UNWATCHED
from vard_http._standby.source import Source

_FORWARDER = ("127.0.7.1", CLIENT_PORT)


def _firewall(drill, **ports):
    numbers = {"client": CLIENT_PORT, "peer": PEER_PORT}
    destinations = {
        (host.address, numbers[name]): destination
        for host in drill.source.hosts
        for name, destination in ports.items()
    }
    return link.redirecting(drill.standby.hosts, destinations)


async def _require_no_promotion_at_all(drill):
    await drill.require_no_promotion()
    await drill.require_no_promotion(source_isolated=True)
    await drill.require_refusal("force", "check-force")


async def keep_running(drill):
    await drill.require_refusal("force")
    await drill.fence()
    await _require_no_promotion_at_all(drill)
    with _firewall(drill, client=REFUSED):
        await _require_no_promotion_at_all(drill)
        drill.source.any_host().process.pause(3 * SECOND // 2)  # Only its port is open.
        await drill.require_no_promotion()
    await asyncio.sleep(0.5)
    with mock.patch.object(probing, "_PEER_TIMEOUT_SECONDS", 0.1), link.short_timeouts():
        with _firewall(drill, client=REFUSED, peer=DROPPED):
            await drill.require_no_promotion()
        with (
            _firewall(drill, client=DROPPED, peer=REFUSED),
            mock.patch.object(takeover, "SHUTDOWN_SECONDS", 0),
        ):
            await drill.require_no_promotion()
        with link.cut_off(drill.world, drill.source.hosts):
            await asyncio.sleep(MAX_GAP_SECONDS)
            await drill.require_refusal("fence")  # It must not vouch for a fence it cannot see.
    await asyncio.sleep(0.5)
    await drill.abort()


async def hide_peer_ports(drill):
    """Closed client ports then count only after a time, and without an interruption."""
    with (
        _firewall(drill, peer=REFUSED),
        mock.patch.object(takeover, "SHUTDOWN_SECONDS", 0.4),
    ):
        await drill.fence()
        for interrupt in (drill.require_no_promotion, drill.fence, drill.abort):
            with _firewall(drill, client=REFUSED):
                await drill.require_no_promotion()
                await drill.require_no_promotion()
            await asyncio.sleep(0.45)
            await interrupt()
        await drill.fence()
        with _firewall(drill, client=REFUSED):
            await drill.require_no_promotion()
        await drill.abort()


async def _restart_standby(drill, urls):
    drill.standby.stop()
    for host in drill.standby.hosts:
        host.flags["standby-of"] = urls
    await drill.start(drill.standby)
    await drill.until_following()


async def forward_port(drill):
    """A forwarded port may close while its member runs."""
    (host,) = drill.source.hosts
    forwarded = {_FORWARDER: (host.address, CLIENT_PORT), (host.address, CLIENT_PORT): REFUSED}
    with link.redirecting(drill.standby.hosts, forwarded):
        await _restart_standby(drill, "http://{}:{}".format(*_FORWARDER))
        await drill.require_refusal("fence")
        with _firewall(drill, peer=REFUSED):
            await drill.require_refusal("fence", source_direct=True)
        await drill.fence(source_direct=True)
        with link.redirecting(drill.standby.hosts, {_FORWARDER: REFUSED}):
            await drill.require_no_promotion()
        await drill.abort()
    await _restart_standby(drill, host.client_url)


async def stop_when_drained(drill):
    """An abort would now leave no cluster that serves, even after the deadline."""
    await drill.fence(wait_seconds=0.3, source_isolated=True)
    drill.source.stop()
    await drill.require_refusal("abort", "finish", wait_seconds=0.3)
    await drill.ask("check-force")
    await drill.require_refusal("force", bump_revision=(1 << 63) - 1)
    await asyncio.sleep(1.2)
    await drill.fence(wait_seconds=0.3)
    drill.standby.stop()
    await drill.start(drill.standby)
    await asyncio.sleep(0.7)
    await drill.require_refusal("fence", "finish", "abort", wait_seconds=0.3, source_isolated=True)
    await drill.start(drill.source)
    await drill.until_aborted()


async def _require_watched_stop(drill):
    drill.source.stop()
    await asyncio.sleep(2 * MAX_GAP_SECONDS)
    status = await drill.ask("status")
    require(UNWATCHED not in status["problem"], "intact_fences_hold", status)
    await drill.start(drill.source)
    await drill.abort()


async def stop_without_responding(drill):
    """A member with a slow disk closes its port, but leaves a request open until it exits."""
    await drill.fence()
    await asyncio.sleep(0.3)
    with link.delaying(pb.StatusRequest) as request:
        await request.begun()
        await _require_watched_stop(drill)


async def stop_before_showing_fence(drill):
    """The drain and the stop can both fall between two requests for a member's Status."""
    with link.altering(pb.StatusResponse, lambda status: replace(status, errors=())):
        await drill.fence()
        await _require_watched_stop(drill)


async def change_at_other_address(drill):
    """A stopping etcd may accept a request at one address after it has closed another."""
    with mock.patch.object(Source, "has_one_address", return_value=False):
        await drill.fence()
        await asyncio.sleep(0.3)
    with _firewall(drill, client=REFUSED), link.refusing_calls():
        await asyncio.sleep(2 * MAX_GAP_SECONDS)
        await drill.send(admin.AuthRoleAddRequest("unseen"))
        drill.source.stop()
        await drill.require_no_promotion()
    await drill.start(drill.source)
    await drill.until_aborted()
    await drill.until_equal()
    await drill.fence(accept_accounts=True)
    await drill.abort()


async def stop_before_drain(drill):
    """The source may have writes that the standby lacks."""
    with link.delaying_fence() as raising:
        await drill.ask("fence", wait_seconds=0.5)
        await raising.begun()
        drill.source.stop()
    await drill.require_no_promotion()
    await drill.until_status("aborts_take_effect", state="aborting")
    await drill.require_no_promotion()
    await drill.start(drill.source)
    await drill.until_aborted()


async def stop_after_write(drill):
    """The standby knows of a write past the fence, but has neither copied it nor checked again."""
    revision = drill.state.latest.number + 1

    def drop_later(response):
        return response if response.header.revision <= revision else None

    with link.altering(pb.WatchResponse, drop_later):
        await drill.write(0)
        await drill.fence()
        with link.delaying(admin.AuthStatusRequest) as check:
            await check.begun()
            await drill.disarm()
            await drill.write(0)
            await drill.until_status("status_is_true", source_revision=revision + 1)
            drill.source.stop()
            status = await drill.ask("finish")
            require(status["state"] == "aborting", "broken_fences_abort", status)
    await drill.start(drill.source)
    await drill.until_aborted()


FUNCTIONS = (
    keep_running,
    hide_peer_ports,
    forward_port,
    stop_when_drained,
    stop_without_responding,
    stop_before_showing_fence,
    change_at_other_address,
    stop_before_drain,
    stop_after_write,
)

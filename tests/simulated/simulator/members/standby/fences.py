"""Cases in which a takeover must be refused, must drain exactly, or must abort by itself."""

import asyncio
import contextlib
from unittest import mock

from msgspec.structs import replace

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import PASSWORD
from tests.simulated.simulator.members.script import until
from tests.simulated.simulator.members.standby import link
from tests.simulated.simulator.members.standby.accounts import add_users, new_password
from tests.simulated.simulator.members.standby.drill import PATIENCE_SECONDS, alarm, call
from tests.simulated.simulator.system.clock import SECOND
from vard_http._api.v2.backend import MemberBackend
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.messages import AlarmType
from vard_http._standby import fence, reconciler

LONG_FENCE_SECONDS = 1.2
"""Each of a standby's polls runs in this time, and none may end an intact fence."""

_OTHER_ID = 0x1234_0001
"""As the ID of a CORRUPT alarm, it is the first fence of another standby."""

_V2_KEY = "/v2/keys/left-behind"


@contextlib.asynccontextmanager
async def _raised(site, kind):
    await call(site, alarm("ACTIVATE", kind, _OTHER_ID))
    yield
    await call(site, alarm("DEACTIVATE", kind, _OTHER_ID))


@contextlib.asynccontextmanager
async def _v2_key(drill):
    """Writes a key as through a member that runs 0.14 or lags, which ignores the fence."""
    with mock.patch.object(MemberBackend, "_is_fenced_against", return_value=False):
        await drill.world.api.request(drill.source.any_host(), "PUT", _V2_KEY, "value=")
    yield
    await drill.world.api.request(drill.source.any_host(), "DELETE", _V2_KEY)


async def refuse_alarms(drill):
    async with _raised(drill.source, AlarmType.CORRUPT):
        await drill.require_refusal("fence")
        require(drill.fences == {_OTHER_ID}, "intact_fences_hold", "another standby's is removed")
    async with _raised(drill.standby, AlarmType.CORRUPT):
        await drill.require_refusal("fence")
        await drill.until_status("status_is_true", 0, healthy=False)
    async with drill.paused():
        await drill.require_refusal("check", "prepare", "fence", "verify")
        await drill.until_status("status_is_true", 0, state="paused", healthy=False)
    await drill.until_following()


async def keep_v2_keys(drill):
    """A standby does not copy them, so only the operator may give them up."""
    async with _v2_key(drill):
        await drill.require_refusal("fence", discard_v2=False)
    await drill.fence(discard_v2=False)
    async with _v2_key(drill):
        await drill.until_aborted()


async def only_check(drill):
    for action in ("check", "prepare", "finish"):
        status = await drill.ask(action)
        require(status["state"] == "following", "dry_runs_change_nothing", status)


async def change_before_fence(drill):
    """All of this arrives after the last check, while the standby's disk is slow."""
    await add_users(drill)
    again = await drill.grant()
    ended = await drill.grant()
    await drill.ask("prepare")
    await drill.send(new_password())
    with (
        mock.patch.object(reconciler, "_RECHECKED_LEASES", 0),
        mock.patch.object(drill.leader, "write_times", (SECOND // 200,)),
    ):
        with link.delaying_fence() as raising:
            await drill.ask("fence")
            await raising.begun()
            await drill.grant_again(again)
            await drill.grant()
            await drill.send(pb.LeaseRevokeRequest(ended))
            for _ in range(6):
                await drill.write(1)
            await drill.compact()
        await drill.until_drained()
    async with _v2_key(drill):
        await asyncio.sleep(LONG_FENCE_SECONDS)
    await drill.require_refusal("pause", "verify", "hash")
    await drill.ask("resume")
    await drill.fence()  # The operator repeats the command.
    await drill.abort()


async def prepare_many_leases(drill):
    """Their TTLs are not read again under the fence. A preparation counts for only one fence."""
    with (
        mock.patch.object(reconciler, "_RECHECKED_LEASES", 0),
        mock.patch.object(fence, "CONCURRENT_CALLS", 0),
    ):
        for actions in (("prepare",), ()):
            lease = await drill.grant()
            await drill.until_equal()
            await drill.grant_again(lease)
            for action in actions:
                await drill.ask(action)
            await drill.fence()
            await drill.abort()


async def remove_fence(drill):
    """An old fence that arrives after its abort must go too."""
    await drill.fence()
    (raised,) = drill.fences
    await drill.send(alarm("DEACTIVATE", AlarmType.CORRUPT, raised))
    await drill.until_aborted()
    await drill.send(alarm("ACTIVATE", AlarmType.CORRUPT, raised))
    await until(lambda: not drill.fences, "aborts_take_effect", seconds=PATIENCE_SECONDS)


async def write_past_fence(drill):
    """The fence is back before the standby looks."""
    await drill.fence()
    (raised,) = drill.fences
    drill.leader.process.pause(SECOND // 10)
    await drill.send(
        alarm("DEACTIVATE", AlarmType.CORRUPT, raised),
        pb.PutRequest(b"past the fence"),
        alarm("ACTIVATE", AlarmType.CORRUPT, raised),
    )
    await drill.until_aborted()


async def raise_alarm_in_drain(drill):
    """The source must not count as drained for even a moment."""
    drained = asyncio.ensure_future(
        drill.world.moments.until("the source is fenced and drained", seconds=10)
    )
    with link.delaying_fence() as raising:
        await drill.ask("fence")
        await raising.begun()
        await drill.send(alarm("ACTIVATE", AlarmType.CORRUPT, _OTHER_ID))
    await drill.until_status("broken_fences_abort", state="following")
    require(not drained.done() and drill.fences == {_OTHER_ID}, "broken_fences_abort", drill.fences)
    drained.cancel()
    await drill.send(alarm("DEACTIVATE", AlarmType.CORRUPT, _OTHER_ID))
    await drill.until_following()


async def add_member_under_fence(drill):
    """Nobody would wait for it to stop. No remedy may remove it meanwhile."""
    await drill.fence()
    with mock.patch.object(drill.world.operator, "is_busy", new=True):
        added = await drill.send(
            admin.MemberAddRequest([f"http://{link.UNUSED_ADDRESS}:2380"], True)
        )
        await drill.until_aborted()
        await drill.send(admin.MemberRemoveRequest(added.member.ID))


async def _require_acceptance(drill):
    await drill.until_aborted()
    await drill.require_refusal("fence", accept_accounts=False)


async def change_accounts_under_fence(drill):
    await add_users(drill)
    await drill.fence()
    await drill.send(drill.rng.choice((new_password(), admin.AuthEnableRequest())))
    await _require_acceptance(drill)
    await drill.fence()
    with link.delaying(admin.AuthStatusRequest) as check:  # So only the abort can notice it.
        await check.begun()
        await drill.send(new_password())
        await drill.ask("abort")
        await _require_acceptance(drill)
    await drill.send(admin.AuthDisableRequest())
    await drill.until_equal()


async def fence_etcd_3_4(drill):
    """Without /metrics, only a snapshot shows a new password."""
    await add_users(drill)
    with link.like_etcd_3_4(has_metrics=False):
        with link.delaying_fence() as raising:
            await drill.ask("fence")
            await raising.begun()
            await drill.send(new_password())
        await drill.until_status("broken_fences_abort", state="following")
        await drill.fence()
        await drill.send(
            admin.AuthUserAddRequest(f"late-{drill.state.accounts.revision}", PASSWORD)
        )
        await drill.until_status("broken_fences_abort", state="following")
    await drill.until_equal()


async def disagree_in_drain(drill):
    """The source has a key that its watch has omitted, or keys whose lease it does not list."""
    await drill.send(pb.PutRequest(b"leased", lease=await drill.grant()))
    await drill.until_equal()
    for response_type, alter in (
        (pb.RangeResponse, lambda read: replace(read, count=read.count + 1)),
        (pb.LeaseLeasesResponse, lambda listed: replace(listed, leases=())),
    ):
        with link.altering(response_type, alter):
            await drill.ask("fence")
            await drill.until_status("broken_fences_abort", state="following")
        await drill.until_aborted()


async def repeat_on_broken_fence(drill):
    """The standby's own check is slow, so the repeated command has to notice."""
    await drill.fence()
    with link.delaying(admin.AuthStatusRequest) as check:
        await check.begun()
        await drill.disarm()
        status = await drill.try_to("fence")
        require(not status or status["state"] != "drained", "broken_fences_abort", status)
    await drill.until_aborted()


async def abort_before_fence(drill):
    """Otherwise `vardctl` would go on to stop the source."""
    with link.delaying_removal() as last_check:
        refusal = drill.world.spawn(drill.require_refusal("fence"))
        await last_check.begun()
        await drill.ask("abort")
    await refusal
    with link.delaying_fence() as raising:
        await drill.ask("fence")
        await raising.begun()
        await drill.ask("abort")
        await asyncio.sleep(0.1)
        await drill.require_refusal("fence", "check")
    await drill.until_aborted()


async def pass_deadline(drill):
    """A repeated command extends it."""
    await drill.fence(wait_seconds=0.5)
    await drill.fence(wait_seconds=1.2)
    await asyncio.sleep(0.9)
    await drill.until_status("intact_fences_hold", 0, state="drained")
    await drill.until_aborted(seconds=1.5)


async def refuse_doubtful_source(drill):
    """NOSPACE would break etcd's fence, and a proxy hides the members that have to stop."""
    with link.filling_quota():
        await drill.require_refusal("fence")
    with link.altering(pb.MemberListResponse, lambda listed: replace(listed, members=())):
        await drill.require_refusal("fence")
    await drill.until_following()


async def lock_standby_out(drill):
    """It can then no longer check its fence."""
    await add_users(drill)
    await drill.send(admin.AuthEnableRequest())
    await drill.until_equal()
    await drill.fence()
    await drill.send(admin.AuthUserChangePasswordRequest("root", "other"))
    await drill.until_status("broken_fences_abort", state="aborting")
    login = admin.AuthenticateRequest("root", "other")
    host = drill.source.any_host()
    session = await drill.world.api.call(host, "Auth/Authenticate", login, user="")
    drill.source.tokens["root"] = session.token
    await drill.send(new_password("root"))
    await _require_acceptance(drill)
    await drill.send(admin.AuthDisableRequest())
    await drill.until_equal()


async def fall_behind_in_drain(drill):
    """A snapshot would take too long for the source to wait."""
    with link.altering(pb.WatchResponse, lambda _: None), link.delaying_fence() as raising:
        await drill.ask("fence")
        await raising.begun()
        for _ in range(3):
            await drill.write(0)
        await drill.compact()
    drill.standby.stop()
    await drill.start(drill.standby)
    await drill.until_aborted()


FUNCTIONS = (
    refuse_doubtful_source,
    lock_standby_out,
    fall_behind_in_drain,
    refuse_alarms,
    keep_v2_keys,
    only_check,
    change_before_fence,
    prepare_many_leases,
    remove_fence,
    write_past_fence,
    raise_alarm_in_drain,
    add_member_under_fence,
    change_accounts_under_fence,
    fence_etcd_3_4,
    disagree_in_drain,
    repeat_on_broken_fence,
    abort_before_fence,
    pass_deadline,
)

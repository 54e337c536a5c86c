"""Runs all checks before a takeover. The dry run is this and nothing else."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from vard_http._dial.grpc import CallFailed
from vard_http._protobuf.messages import AlarmAction
from vard_http._replica import peer_calls
from vard_http._standby import preconditions
from vard_http._standby.differences import compare_settings, learn_settings
from vard_http._standby.errors import Refused
from vard_http._standby.fence import fence_id
from vard_http._standby.local import LocalCopy
from vard_http._standby.member_settings import SETTINGS, MemberSettings, SettingsQuery
from vard_http._standby.messages import Query
from vard_http._standby.phases import Plan
from vard_http._standby.reconciler import Reconciler
from vard_http._standby.routes import Routes, find_routes
from vard_http._standby.source import ALL_KEYS, Source, SourceConnection
from vard_http._standby.tasks import all_of, now

_ROUND_TRIPS: Final = 25
"""The drain and the promotion take about this many calls, one after another."""

_SNAPSHOT_BYTES_PER_SECOND: Final = 20 << 20

_COUNTED_KEYS_PER_SECOND: Final = 2_000_000
"""This is not measured on the source, whose writes would wait for its index meanwhile."""

_NEEDS_SIGKILL: Final = (
    "stop the source with SIGKILL: it may have several client addresses, so the standby cannot"
    " watch a graceful stop, and may then refuse the promotion"
)


class Assessment(NamedTuple):
    plan: Plan
    warnings: list[str]
    drain_seconds: float


async def assess(
    local: LocalCopy, connection: SourceConnection, query: Query, own: MemberSettings | None
) -> Assessment:
    """Checks that a takeover is safe, and returns its plan, warnings and estimated pause.

    Raises Refused. The leader's settings are `own`, since it may not reach its own peer URL.
    """
    source = connection.source
    settings = await all_of(
        _settings_of(local, member_id, own) for member_id in local.replica.cluster.members
    )
    await preconditions.check_alarms(connection)
    members = await preconditions.list_members(connection)
    routes = await find_routes(source, members, local.peer_urls)
    await _check_members(local, connection, routes, query)
    if routes.may_have_several_addresses and not (routes.sees_peer_ports or query.source_isolated):
        raise Refused(
            "the source may have several client addresses, so only its peer ports can show that it"
            " has stopped: open them to the standby, or give --source-isolated and use SIGKILL"
        )
    candidates = routes.fence_urls(trusts_all=query.source_direct)
    plan = Plan(
        source_members=members,
        fence_urls=await _test_removal(local, source, candidates),
        stop_urls=() if query.source_isolated else routes.stop_urls(),
        live_urls=tuple(probe.url for probe in routes.probes if probe.responds),
        sees_peer_ports=routes.sees_peer_ports,
        discards_v2=query.discard_v2,
        wait_ns=query.wait_ns,
    )
    warnings = compare_settings(await learn_settings(local, connection, settings), settings)
    if routes.may_have_several_addresses:
        warnings.append(_NEEDS_SIGKILL)
    return Assessment(plan, warnings, await _estimate_drain(local, connection))


async def _settings_of(
    local: LocalCopy, member_id: int, own: MemberSettings | None
) -> MemberSettings:
    if own and member_id == local.replica.me:
        return own
    name = local.replica.cluster.members[member_id].name or f"{member_id:x}"
    try:
        settings = await local.replica.calls.call(member_id, SETTINGS, SettingsQuery())
    except peer_calls.CallFailed:
        raise Refused(
            f"the standby's member {name} does not respond, so nobody would serve its"
            " --takeover-client-urls: start it, or remove it"
        ) from None
    if not settings.knows_source:
        raise Refused(f"as the leader, {name} could not remove the fence: give it --standby-of")
    return settings


async def _check_members(
    local: LocalCopy, connection: SourceConnection, routes: Routes, query: Query
) -> None:
    source = connection.source
    source_id = local.state.source_id
    others = [each.url for each in routes.probes if each.cluster_id not in (0, source_id)]
    for probe in routes.probes:
        is_own = probe.cluster_id == local.replica.cluster_id
        if probe.url in others and probe.url in source.urls and not is_own:
            raise Refused(
                f"{probe.url} is in --standby-of, but belongs to another cluster: stop that"
                " member, or add it to the source again"
            )
    reached = [each.url for each in routes.probes if each.cluster_id == source_id]
    trusted = list(filter(source.trusts, reached))
    await preconditions.check_auth(local, source, sorted({connection.url, *trusted}))
    await all_of(preconditions.check_quota(source, url) for url in trusted)
    await all_of(preconditions.check_agreement(connection, url) for url in trusted)
    if not query.discard_v2:
        urls = [each.url for each in routes.probes if each.url not in others]
        await preconditions.check_v2(source, urls, (await connection.status()).version)


async def _test_removal(local: LocalCopy, source: Source, urls: Sequence[str]) -> tuple[str, ...]:
    """Returns the URLs that accept the removal of the last fence, which no longer exists."""
    if local.is_in_takeover:
        raise Refused("another takeover has begun")
    fence = fence_id(local.replica.cluster_id, local.state.attempt)
    accepting = []
    failure = ""
    for url in filter(source.trusts, urls):
        try:
            async with source.connect(url) as connection:
                await connection.set_fence(AlarmAction.DEACTIVATE, fence)
            accepting.append(url)
        except CallFailed as error:
            failure = f"the fence could not be removed through {url}: {error}"
    if not accepting:
        raise Refused(
            failure
            or "no member of the source is reached at its own address, and a load balancer that"
            " checks /health would keep the standby from removing the fence: add a member's own"
            " URL to --standby-of, or give --source-direct if only ports are forwarded"
        )
    return tuple(accepting)


async def _estimate_drain(local: LocalCopy, connection: SourceConnection) -> float:
    started = now()
    await connection.lease_ids()
    # The drain may have to wait for a listing that is in progress.
    seconds = 2 * (now() - started) + local.progress.lag_seconds
    seconds += local.revisions.count(ALL_KEYS, ALL_KEYS) / _COUNTED_KEYS_PER_SECOND
    started = now()
    await connection.alarms()
    seconds += _ROUND_TRIPS * (now() - started)
    if await Reconciler(local, connection).has_same_accounts() is None:
        seconds += (await connection.status()).dbSize / _SNAPSHOT_BYTES_PER_SECOND
    return seconds

"""What must hold before the source is fenced. Each check raises Refused, and changes nothing."""

from collections.abc import Sequence
from http import HTTPStatus
from typing import Final

from vard_http._dial.grpc import CallFailed
from vard_http._protobuf.messages import AlarmType
from vard_http._standby.differences import version_numbers
from vard_http._standby.errors import Refused
from vard_http._standby.headroom import MAX_QUOTA_USAGE
from vard_http._standby.local import LocalCopy
from vard_http._standby.messages import NOT_UPGRADED, AbortReason
from vard_http._standby.source import Source, SourceConnection
from vard_http._standby.tasks import all_of
from vard_http._statemachine.mvcc.standby.state import SourceMember

MAX_LAG_SECONDS: Final = 5.0

_REPLACE_ETCD: Final = (
    "replace the program etcd by vard-http instead, which keeps all data (docs/guides/migration.md)"
)

_ALARM_NAMES: Final = {alarm.value: alarm.name for alarm in AlarmType}


def check_upgraded(local: LocalCopy) -> None:
    if not local.is_upgraded:
        raise Refused(NOT_UPGRADED)


def check_accounts(local: LocalCopy) -> None:
    """Raises Refused if the source's accounts may have changed during the last, aborted takeover.

    What anybody could change under the last fence has been copied since.
    """
    reason = AbortReason(local.state.abort_reason)
    if reason.has_changed_accounts:
        raise Refused(
            f"the last takeover was aborted: {reason}; check the source's users, roles and"
            " passwords, undo what you did not change, and then give --accept-accounts"
        )


def check_following(local: LocalCopy) -> None:
    if local.state.is_paused:
        raise Refused("the standby is paused: run `vardctl standby resume`")
    if problem := local.state.stop_reason or local.progress.problem:
        raise Refused("; ".join(map(str, filter(None, (problem, local.progress.obstacle)))))


def check_standby(local: LocalCopy, quota_bytes: int) -> None:
    check_following(local)
    if local.progress.lag_seconds > MAX_LAG_SECONDS:
        raise Refused(f"the standby is {local.progress.lag_seconds:.0f} s behind")
    if local.store.alarms.raised:
        raise Refused("the standby has an alarm: see `vardctl alarm list`")
    size = local.store.size
    if local.replica.settings.recovers_from_quota:
        size -= local.store.revisions.obsolete.readable_bytes
    if quota_bytes and size > MAX_QUOTA_USAGE * quota_bytes:
        raise Refused("the standby is close to its quota: raise its --quota-backend-bytes")


async def check_alarms(connection: SourceConnection) -> None:
    if names := {_ALARM_NAMES.get(kind, str(kind)) for kind, _ in await connection.alarms()}:
        raise Refused(f"the source has the alarm {' and '.join(sorted(names))}: clear it first")


async def list_members(connection: SourceConnection) -> tuple[SourceMember, ...]:
    if members := await connection.members():
        return members
    raise Refused(
        f"{connection.url} is a gRPC proxy, which hides the source's members: list their own URLs"
        " in --standby-of instead"
    )


async def check_quota(source: Source, url: str) -> None:
    async with source.connect(url) as connection:
        status = await connection.status()
        quota = await connection.alarm_bytes()
    if quota and 0 < MAX_QUOTA_USAGE * quota < status.dbSize:
        raise Refused(
            f"{url} is close to its quota, and a NOSPACE alarm would break the fence: compact and"
            " defragment the source"
        )


async def check_agreement(followed: SourceConnection, url: str) -> None:
    """Raises Refused if the member at `url` and the followed one disagree about the revision.

    Bugs of etcd can leave a member without some writes, and it may be the followed one.
    """
    before = (await followed.header()).revision
    try:
        async with followed.source.connect(url) as connection:
            revision = (await connection.header()).revision
            await list_members(connection)
    except CallFailed:
        return  # Neither a learner nor a member that is cut off serves such a read.
    after = (await followed.header()).revision
    if not before <= revision <= after:
        raise Refused(
            f"the source's members have different data: {url} is at revision {revision}, and"
            f" {followed.url} at {after}; replace the damaged member first"
        )


async def opens_under_fence(local: LocalCopy, source: Source, urls: Sequence[str]) -> bool:
    """Returns whether a fence would switch off the source's authentication.

    Before 3.6, a CORRUPT alarm replaces the part of etcd that checks permissions.
    """

    async def is_affected(url: str) -> bool:
        async with source.connect(url) as connection:
            return version_numbers((await connection.status()).version) < (3, 6)

    if not local.store.auth.enabled or any(await all_of(map(source.is_vard_http, urls))):
        return False
    return any(await all_of(map(is_affected, urls)))


async def check_auth(local: LocalCopy, source: Source, urls: Sequence[str]) -> None:
    if await opens_under_fence(local, source, urls):
        raise Refused(
            "the source has authentication, but while it is fenced, etcd before 3.6 lets anybody"
            f" make itself root: {_REPLACE_ETCD}"
        )


async def _is_etcd_with_v2(source: Source, url: str) -> bool:
    status, _ = await source.try_get(url, "/v2/keys/")
    return status not in (None, HTTPStatus.NOT_FOUND) and not await source.is_vard_http(url)


async def check_v2(source: Source, urls: Sequence[str], version: str = "") -> None:
    """Raises Refused if the source has v2 keys, may have some, or is an etcd that accepts some.

    etcd 3.6 has no v2. vard_http may claim that version, but has no port for gRPC alone.
    """
    if any(await all_of(_is_etcd_with_v2(source, url) for url in urls)):
        raise Refused(
            "the source serves v2, whose keys a standby does not follow, and whose writes the fence"
            f" does not stop: {_REPLACE_ETCD}, or give --discard-v2 to lose all v2 keys"
        )
    found = await all_of(source.has_v2_keys(url) for url in urls)
    if any(found):
        raise Refused(
            "the source has v2 keys, which a standby does not follow: delete them, or give"
            " --discard-v2 to lose them"
        )
    if False in found:
        return
    replies = await all_of(source.try_get(url, "/version") for url in urls)
    if version_numbers(version) < (3, 6) or any(status == HTTPStatus.OK for status, _ in replies):
        raise Refused(
            "the source's v2 keys, or its hidden ones, cannot be listed: give --discard-v2 if it"
            " has none"
        )

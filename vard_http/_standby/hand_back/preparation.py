"""What precedes the fence. It changes nothing, and raises Refused, CALL_ERRORS and OSError."""

import math
import os
import shutil
import tempfile
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, NamedTuple

from vard_http._protobuf import administration as admin
from vard_http._protobuf.fences import NONCE_BITS, hand_back_fence
from vard_http._standby.errors import Refused
from vard_http._standby.hand_back.decision import Endpoint, Side
from vard_http._standby.hand_back.journal import Journal, Record
from vard_http._standby.hand_back.members import Members, save_with_fingerprint
from vard_http._standby.headroom import MAX_QUOTA_USAGE
from vard_http._standby.source import Source, SourceConnection
from vard_http._standby.tasks import all_of, now
from vard_http._util.formatting import format_size
from vard_http._util.randomness import secure_rng
from vard_http.client._member_version import MEMBER_TOO_OLD

_ETCD_BYTES_PER_SECOND: Final = 50 << 20
"""etcd restores, indexes and hashes a snapshot at about this rate."""

_ETCD_ELECTION_SECONDS: Final = 2.0


class Preparation(NamedTuple):
    record: Record
    warnings: list[str]


class Estimate(NamedTuple):
    snapshot_bytes: int
    snapshot_seconds: float
    quota_bytes: int | None
    """Is that of the old cluster: negative if it has none, and None if it is unknown."""

    @property
    def min_quota_bytes(self) -> int:
        """Returns the least quota with which etcd has room for writes."""
        return math.ceil(self.snapshot_bytes / MAX_QUOTA_USAGE)

    @property
    def pause_seconds(self) -> float:
        etcd_seconds = _ETCD_ELECTION_SECONDS + self.snapshot_bytes / _ETCD_BYTES_PER_SECOND
        return self.snapshot_seconds + etcd_seconds


async def prepare(source: Source, etcd_urls: Sequence[str], snapshot: Path) -> Preparation:
    found = await Members(source).survey()
    first = _find_cluster(found)
    _check_alarms(first)
    if outdated := Journal(snapshot).find_unfinished(first.cluster_id):
        # Once the cluster has stopped, a repetition of that one would release etcd on old data.
        raise Refused(
            f"{outdated} is outdated, because its fence was removed: delete it, its journal, and"
            " all that was copied or restored from it"
        )
    members = Members(source, first.cluster_id)
    # Those that serve come first, and of those the members' own URLs: the fence fails /health.
    advertised = {url for member in first.members for url in member.client_urls}
    found.sort(key=lambda endpoint: (bool(endpoint.error), endpoint.url not in advertised))
    old_urls = tuple(
        endpoint.url
        for endpoint in found
        if endpoint.side is Side.OLD or endpoint.url in source.urls
    )
    for endpoint in (
        found + await Members(replace(source, urls=etcd_urls), first.cluster_id).survey()
    ):
        is_other = endpoint.side is Side.ETCD or endpoint.cluster_id not in (0, first.cluster_id)
        if is_other and endpoint.url in (*source.urls, *etcd_urls):
            raise Refused(f"another cluster runs at {endpoint.url}: stop it first")
    async with members.connect(old_urls[0], Side.OLD) as connection:
        # Like the snapshot, this needs the root role.
        await connection.call(
            "Auth/UserList", admin.AuthUserListRequest(), admin.AuthUserListResponse
        )
        _check_file(snapshot, (await connection.status()).dbSizeInUse)
        await _check_upgraded(connection)
    has_v2_keys = await _may_have_v2_keys(source, found)
    warnings = [
        f"{endpoint.url} does not respond ({endpoint.error}), so its stop cannot be seen"
        for endpoint in found
        if endpoint.side is Side.NOBODY and endpoint.url in advertised
    ]
    record = Record(
        fence=hand_back_fence(secure_rng.getrandbits(NONCE_BITS)),
        old_id=first.cluster_id,
        old_urls=old_urls,
        etcd_urls=tuple(etcd_urls) or old_urls,
        has_strict_fence=True,
        discards_v2=has_v2_keys,
        has_v2_keys=has_v2_keys,
    )
    return Preparation(record, warnings)


def _find_cluster(found: Sequence[Endpoint]) -> Endpoint:
    for endpoint in found:
        if endpoint.side is Side.OLD and not endpoint.error:
            return endpoint
    for endpoint in found:
        if endpoint.fences:
            raise Refused(
                f"etcd at {endpoint.url} has the fence of a hand-back, but this FILE has no"
                " journal. Do not disarm it: if that hand-back was undone, its data is outdated."
                " Give the right FILE, or stop etcd and start the old cluster"
            )
    reasons = (
        f"{endpoint.url}: {'it is not vard_http' if endpoint.side is Side.ETCD else endpoint.error}"
        for endpoint in found
    )
    raise Refused(
        "--endpoints must name a cluster of vard_http that serves, which a standby does only after"
        f" its promotion ({'; '.join(reasons)})"
    )


def _check_alarms(member: Endpoint) -> None:
    if member.fences:
        raise Refused(
            "another hand-back has fenced the cluster: repeat it with its FILE; if its journal is"
            " lost and etcd has accepted no write, stop etcd, delete its data and the snapshot, and"
            " run `vardctl alarm disarm`"
        )
    if member.alarms:
        raise Refused(
            "the cluster has an alarm, which etcd would get too: see `vardctl alarm list`"
        )


async def _check_upgraded(connection: SourceConnection) -> None:
    status = await connection.source.standby_status(connection.url)
    if status is None:
        raise Refused(
            f"{connection.url} does not say which versions the members run: if v2 has"
            " authentication enabled, --user must be root there too"
        )
    if not status.has_strict_fences:
        # Such a member lets `etcdctl alarm disarm` remove the fence, so writes could be lost.
        raise Refused(MEMBER_TOO_OLD)


async def _may_have_v2_keys(source: Source, found: Sequence[Endpoint]) -> bool:
    """Returns whether a member lists v2 keys, or all refuse to list them."""
    urls = [each.url for each in found if each.side is Side.OLD and not each.error]
    listed = await all_of(map(source.has_v2_keys, urls))
    return any(listed) or False not in listed


def _check_file(snapshot: Path, size: int) -> None:
    if snapshot.exists() or snapshot.is_symlink():
        raise Refused(f"{snapshot} exists: delete it, or give another FILE")
    if shutil.disk_usage(snapshot.parent).free < size:
        raise Refused(f"{snapshot} needs at least {format_size(size)} of free space")


async def estimate(source: Source, record: Record, scratch: Path) -> Estimate:
    """Measures and times a snapshot, while the cluster accepts writes."""
    started = now()
    with tempfile.TemporaryFile(dir=scratch) as file:
        async with Members(source).connect(record.old_urls[0], Side.OLD) as connection:
            await save_with_fingerprint(connection, file, scratch)
            seconds = now() - started
            quota_bytes = await connection.quota_bytes()
        return Estimate(os.fstat(file.fileno()).st_size, seconds, quota_bytes)


def check_quota(found: Estimate, etcd_quota_bytes: int | None) -> None:
    """Refuses a snapshot that would fill etcd's quota, which by default is the old cluster's.

    etcd does not run yet, so it cannot be asked. Its pages can make the same data twice as large.
    """
    quota = etcd_quota_bytes or found.quota_bytes
    if quota and 0 < quota < found.min_quota_bytes:
        origin = "--to-quota-bytes" if etcd_quota_bytes else "this cluster's quota"
        raise Refused(
            f"the data takes {format_size(found.snapshot_bytes)} in etcd, which would raise NOSPACE"
            f" with {origin} of {format_size(quota)}: configure etcd with"
            f" --quota-backend-bytes={found.min_quota_bytes} or more, and give that number as"
            " --to-quota-bytes"
        )


async def require_no_vard(source: Source, snapshot: Path) -> None:
    """Raises Refused if a vard_http accepts writes at the source's URLs.

    The journal of an earlier hand-back must not pass for the success of another.
    """
    for endpoint in await Members(source).survey():
        if endpoint.side is Side.OLD and endpoint.accepts_writes:
            raise Refused(
                f"{snapshot} is of a finished hand-back, but vard_http accepts writes at"
                f" {endpoint.url}: to move that cluster, give another FILE"
            )

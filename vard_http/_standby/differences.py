"""Finds what the source's clients would notice after a takeover, and names the setting.

etcd has no API for its settings, so most are learned from how it treats a harmless request.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Final

from vard_http._dial.grpc import CallFailed, Code
from vard_http._protobuf import messages as pb
from vard_http._standby.local import LocalCopy
from vard_http._standby.member_settings import MemberSettings
from vard_http._standby.source import ALL_KEYS, SourceConnection, uses_tls

_GRPC_OVERHEAD_BYTES: Final = 512 << 10
"""etcd accepts a message that exceeds --max-request-bytes by this much, unless it is a write."""

_MAX_PROBED_BYTES: Final = 16 << 20
_MAX_PROBED_OPERATIONS: Final = 100_000

_KUBERNETES_COMPACTION_KEY: Final = b"compact_rev_key"
"""kube-apiserver writes this key when it compacts."""


@dataclass(frozen=True, kw_only=True)
class SourceSettings:
    """Holds what is known about the source's settings.

    None is unknown. The two limits are lower bounds.
    """

    version: tuple[int, ...]
    has_auth: bool = False
    uses_jwt: bool = False
    serves_v2: bool | None = None
    requires_client_cert: bool | None = None
    may_compact_itself: bool = False
    quota_bytes: int | None = None
    max_request_bytes: int = 0
    max_txn_ops: int = 0


async def learn_settings(
    local: LocalCopy, connection: SourceConnection, members: Sequence[MemberSettings]
) -> SourceSettings:
    flags = await connection.source.flags(connection.url)
    v2_status, _ = await connection.source.try_get(connection.url, "/v2/keys/")
    is_kubernetes = local.revisions.get_live(_KUBERNETES_COMPACTION_KEY) is not None
    sizes = {each.max_request_bytes + 1 for each in members}
    counts = {each.max_txn_ops + 1 for each in members}
    return SourceSettings(
        version=version_numbers((await connection.status()).version),
        has_auth=local.store.auth.enabled,
        uses_jwt=connection.has_jwt,
        serves_v2=None if v2_status is None else v2_status != HTTPStatus.NOT_FOUND,
        requires_client_cert=await _requires_client_cert(connection),
        may_compact_itself=flags.get("auto-compaction-retention", "0") != "0"
        or (local.revisions.compacted > 0 and not is_kubernetes),
        quota_bytes=await connection.quota_bytes(),
        max_request_bytes=max(
            [size for size in sizes if await _accepts_bytes(connection, size)], default=0
        ),
        max_txn_ops=max(
            [count for count in counts if await _accepts_operations(connection, count)], default=0
        ),
    )


def compare_settings(source: SourceSettings, members: Sequence[MemberSettings]) -> list[str]:
    """Returns warnings."""
    affected: dict[str, list[str]] = {}
    for member in members:
        for text in _differences(source, member):
            affected.setdefault(text, []).append(member.name)
    warnings = [f"{text} on {', '.join(names)}" for text, names in affected.items()]
    unaddressed = [each.name for each in members if not each.takeover_client_urls]
    if 0 < len(unaddressed) < len(members):
        warnings.append(
            "only some members take over an address of the source: check --takeover-client-urls"
            f" on {', '.join(unaddressed)}"
        )
    return warnings


def _differences(source: SourceSettings, own: MemberSettings) -> Iterator[str]:
    if own.serves_v2 and not (source.serves_v2 or source.has_auth):
        yield "anonymous clients will be able to write through v2: set --enable-v2=false"
    if source.serves_v2 and not own.serves_v2:
        yield "the source serves v2, and its v2 clients will fail: set --enable-v2"
    if source.max_request_bytes > own.max_request_bytes:
        limit = own.max_request_bytes
        yield f"the source accepts requests of more than {limit} bytes: raise --max-request-bytes"
    if source.max_txn_ops > own.max_txn_ops:
        limit = own.max_txn_ops
        yield f"the source accepts Txns of more than {limit} operations: raise --max-txn-ops"
    if source.version > version_numbers(own.version):
        version = ".".join(map(str, source.version))
        yield f"the reported version will fall to {own.version}: set --claim-version={version}"
    quota = source.quota_bytes
    if quota and own.quota_bytes > 0 and not 0 < quota <= own.quota_bytes:
        yield f"the source has a larger quota: set --quota-backend-bytes={quota}"
    if source.may_compact_itself and not own.compacts_itself:
        yield "the source is compacted; unless a client does that, set --auto-compaction-retention"
    if source.requires_client_cert and not own.requires_client_cert:
        yield "clients will no longer need a certificate: set --client-cert-auth"
    if source.requires_client_cert is False and own.requires_client_cert:
        yield "clients will need a certificate: check --client-cert-auth and --trusted-ca-file"
    if source.uses_jwt and not own.uses_jwt:
        yield "the source's JWTs will be rejected: give the same --auth-token"


def version_numbers(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"[0-9]+", version)[:3]))


async def _requires_client_cert(connection: SourceConnection) -> bool:
    source = connection.source
    if not (uses_tls(connection.url) and source.tls.cert):
        return False
    unidentified = replace(source.anonymous(), tls=replace(source.tls, cert=None, key=None))
    with suppress(CallFailed):
        async with unidentified.connect(connection.url) as other:
            await other.echo()
        return False
    return True


async def _accepts_bytes(connection: SourceConnection, size: int) -> bool:
    if size > _MAX_PROBED_BYTES:
        return False
    # Status ignores the fields of another message.
    padded = pb.PutRequest(value=bytes(size + _GRPC_OVERHEAD_BYTES))
    try:
        await connection.call("Maintenance/Status", padded, pb.StatusResponse)
    except CallFailed as error:
        if error.code != Code.RESOURCE_EXHAUSTED:
            raise
        return False
    return True


async def _accepts_operations(connection: SourceConnection, count: int) -> bool:
    if count > _MAX_PROBED_OPERATIONS:
        return False
    # Without a comparison, the failure branch is counted but never executed.
    read = pb.RequestOp(request_range=pb.RangeRequest(ALL_KEYS, serializable=True))
    try:
        await connection.call("KV/Txn", pb.TxnRequest(failure=[read] * count), pb.TxnResponse)
    except CallFailed as error:
        if error.code not in (Code.INVALID_ARGUMENT, Code.RESOURCE_EXHAUSTED):
            raise
        return False
    return True

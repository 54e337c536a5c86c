"""The messages of etcd's v3 API, one class each (v3 contract 2.2).

It covers the KV, Watch and Lease services, and member lists, status, alarms and health checks.
administration.py has the rest. Class and field names are etcd's own and appear in JSON and in error
texts. Those of writes also appear in the log (mvcc/log/batches.py). protobuf.py explains
the annotations.

Responses hold each KeyValue as encoded bytes, because it is encoded only once, when it is written.
"""

import enum
from collections.abc import Sequence
from typing import Annotated, ClassVar

from vard_http._protobuf.protobuf import UINT64, Encoded, Message


class SortOrder(enum.IntEnum):
    NONE = 0
    ASCEND = 1
    DESCEND = 2


class SortTarget(enum.IntEnum):
    KEY = 0
    VERSION = 1
    CREATE = 2
    MOD = 3
    VALUE = 4


class CompareResult(enum.IntEnum):
    EQUAL = 0
    GREATER = 1
    LESS = 2
    NOT_EQUAL = 3


class CompareTarget(enum.IntEnum):
    VERSION = 0
    CREATE = 1
    MOD = 2
    VALUE = 3
    LEASE = 4


class EventType(enum.IntEnum):
    PUT = 0
    DELETE = 1


class FilterType(enum.IntEnum):
    NOPUT = 0
    NODELETE = 1


class AlarmAction(enum.IntEnum):
    GET = 0
    ACTIVATE = 1
    DEACTIVATE = 2


class AlarmType(enum.IntEnum):
    NONE = 0
    NOSPACE = 1
    CORRUPT = 2


class ServingStatus(enum.IntEnum):
    UNKNOWN = 0
    SERVING = 1
    NOT_SERVING = 2
    SERVICE_UNKNOWN = 3


class ResponseHeader(Message):
    cluster_id: Annotated[int, 1, UINT64] = 0
    member_id: Annotated[int, 2, UINT64] = 0
    revision: Annotated[int, 3] = 0
    raft_term: Annotated[int, 4, UINT64] = 0


class Headed(Message):
    """The base class of all responses with a header. Many responses have no other field."""

    header: Annotated[ResponseHeader | None, 1] = None


class KeyValue(Message):
    key: Annotated[bytes, 1] = b""
    create_revision: Annotated[int, 2] = 0
    mod_revision: Annotated[int, 3] = 0
    version: Annotated[int, 4] = 0
    value: Annotated[bytes, 5] = b""
    lease: Annotated[int, 6] = 0


_KEY_VALUE = Encoded(KeyValue)


class Event(Message):
    type: Annotated[int, 1, EventType] = 0
    kv: Annotated[bytes | None, 2, _KEY_VALUE] = None
    prev_kv: Annotated[bytes | None, 3, _KEY_VALUE] = None


class RangeRequest(Message):
    key: Annotated[bytes, 1] = b""
    range_end: Annotated[bytes, 2] = b""
    limit: Annotated[int, 3] = 0
    revision: Annotated[int, 4] = 0
    sort_order: Annotated[int, 5, SortOrder] = 0
    sort_target: Annotated[int, 6, SortTarget] = 0
    serializable: Annotated[bool, 7] = False
    keys_only: Annotated[bool, 8] = False
    count_only: Annotated[bool, 9] = False
    min_mod_revision: Annotated[int, 10] = 0
    max_mod_revision: Annotated[int, 11] = 0
    min_create_revision: Annotated[int, 12] = 0
    max_create_revision: Annotated[int, 13] = 0


class RangeResponse(Headed):
    kvs: Annotated[Sequence[bytes], 2, _KEY_VALUE] = ()
    more: Annotated[bool, 3] = False
    count: Annotated[int, 4] = 0


class RangeStreamResponse(Message):
    range_response: Annotated[RangeResponse | None, 1] = None


class PutRequest(Message):
    key: Annotated[bytes, 1] = b""
    value: Annotated[bytes, 2] = b""
    lease: Annotated[int, 3] = 0
    prev_kv: Annotated[bool, 4] = False
    ignore_value: Annotated[bool, 5] = False
    ignore_lease: Annotated[bool, 6] = False


class PutResponse(Headed):
    prev_kv: Annotated[bytes | None, 2, _KEY_VALUE] = None


class DeleteRangeRequest(Message):
    key: Annotated[bytes, 1] = b""
    range_end: Annotated[bytes, 2] = b""
    prev_kv: Annotated[bool, 3] = False


class DeleteRangeResponse(Headed):
    deleted: Annotated[int, 2] = 0
    prev_kvs: Annotated[Sequence[bytes], 3, _KEY_VALUE] = ()


class RequestOp(Message):
    ONEOF: ClassVar[frozenset[str]] = frozenset(
        {"request_range", "request_put", "request_delete_range", "request_txn"}
    )

    request_range: Annotated[RangeRequest | None, 1] = None
    request_put: Annotated[PutRequest | None, 2] = None
    request_delete_range: Annotated[DeleteRangeRequest | None, 3] = None
    request_txn: Annotated[TxnRequest | None, 4] = None


class ResponseOp(Message):
    ONEOF: ClassVar[frozenset[str]] = frozenset(
        {"response_range", "response_put", "response_delete_range", "response_txn"}
    )

    response_range: Annotated[RangeResponse | None, 1] = None
    response_put: Annotated[PutResponse | None, 2] = None
    response_delete_range: Annotated[DeleteRangeResponse | None, 3] = None
    response_txn: Annotated[TxnResponse | None, 4] = None


class Compare(Message):
    ONEOF: ClassVar[frozenset[str]] = frozenset(
        {"version", "create_revision", "mod_revision", "value", "lease"}
    )

    result: Annotated[int, 1, CompareResult] = 0
    target: Annotated[int, 2, CompareTarget] = 0
    key: Annotated[bytes, 3] = b""
    version: Annotated[int | None, 4] = None
    create_revision: Annotated[int | None, 5] = None
    mod_revision: Annotated[int | None, 6] = None
    value: Annotated[bytes | None, 7] = None
    lease: Annotated[int | None, 8] = None
    range_end: Annotated[bytes, 64] = b""


class TxnRequest(Message):
    compare: Annotated[Sequence[Compare], 1] = ()
    success: Annotated[Sequence[RequestOp], 2] = ()
    failure: Annotated[Sequence[RequestOp], 3] = ()


class TxnResponse(Headed):
    succeeded: Annotated[bool, 2] = False
    responses: Annotated[Sequence[ResponseOp], 3] = ()


class CompactionRequest(Message):
    revision: Annotated[int, 1] = 0
    physical: Annotated[bool, 2] = False


class CompactionResponse(Headed): ...


class WatchCreateRequest(Message):
    key: Annotated[bytes, 1] = b""
    range_end: Annotated[bytes, 2] = b""
    start_revision: Annotated[int, 3] = 0
    progress_notify: Annotated[bool, 4] = False
    filters: Annotated[Sequence[int], 5, FilterType] = ()
    prev_kv: Annotated[bool, 6] = False
    watch_id: Annotated[int, 7] = 0
    fragment: Annotated[bool, 8] = False


class WatchCancelRequest(Message):
    watch_id: Annotated[int, 1] = 0


class WatchProgressRequest(Message):
    """Requests the revision up to which all watchers of the stream have received their events."""


class WatchRequest(Message):
    ONEOF: ClassVar[frozenset[str]] = frozenset(
        {"create_request", "cancel_request", "progress_request"}
    )

    create_request: Annotated[WatchCreateRequest | None, 1] = None
    cancel_request: Annotated[WatchCancelRequest | None, 2] = None
    progress_request: Annotated[WatchProgressRequest | None, 3] = None


class WatchResponse(Headed):
    watch_id: Annotated[int, 2] = 0
    created: Annotated[bool, 3] = False
    canceled: Annotated[bool, 4] = False
    compact_revision: Annotated[int, 5] = 0
    cancel_reason: Annotated[str, 6] = ""
    fragment: Annotated[bool, 7] = False
    events: Annotated[Sequence[bytes], 11, Encoded(Event)] = ()


class LeaseGrantRequest(Message):
    TTL: Annotated[int, 1] = 0
    ID: Annotated[int, 2] = 0


class LeaseGrantResponse(Headed):
    ID: Annotated[int, 2] = 0
    TTL: Annotated[int, 3] = 0
    error: Annotated[str, 4] = ""


class LeaseRevokeRequest(Message):
    ID: Annotated[int, 1] = 0


class LeaseRevokeResponse(Headed): ...


class LeaseKeepAliveRequest(Message):
    ID: Annotated[int, 1] = 0


class LeaseKeepAliveResponse(Headed):
    ID: Annotated[int, 2] = 0
    TTL: Annotated[int, 3] = 0


class LeaseTimeToLiveRequest(Message):
    ID: Annotated[int, 1] = 0
    keys: Annotated[bool, 2] = False


class LeaseTimeToLiveResponse(Headed):
    ID: Annotated[int, 2] = 0
    TTL: Annotated[int, 3] = 0
    grantedTTL: Annotated[int, 4] = 0
    keys: Annotated[Sequence[bytes], 5] = ()


class LeaseLeasesRequest(Message):
    """Requests the IDs of all leases."""


class LeaseStatus(Message):
    ID: Annotated[int, 1] = 0


class LeaseLeasesResponse(Headed):
    leases: Annotated[Sequence[LeaseStatus], 2] = ()


class Member(Message):
    ID: Annotated[int, 1, UINT64] = 0
    name: Annotated[str, 2] = ""
    peerURLs: Annotated[Sequence[str], 3] = ()
    clientURLs: Annotated[Sequence[str], 4] = ()
    isLearner: Annotated[bool, 5] = False


class MemberListRequest(Message):
    linearizable: Annotated[bool, 1] = False


class MemberListResponse(Headed):
    members: Annotated[Sequence[Member], 2] = ()


class StatusRequest(Message):
    """Requests a member's status."""


class DowngradeInfo(Message):
    enabled: Annotated[bool, 1] = False
    targetVersion: Annotated[str, 2] = ""


class StatusResponse(Headed):
    version: Annotated[str, 2] = ""
    dbSize: Annotated[int, 3] = 0
    leader: Annotated[int, 4, UINT64] = 0
    raftIndex: Annotated[int, 5, UINT64] = 0
    raftTerm: Annotated[int, 6, UINT64] = 0
    raftAppliedIndex: Annotated[int, 7, UINT64] = 0
    errors: Annotated[Sequence[str], 8] = ()
    dbSizeInUse: Annotated[int, 9] = 0
    isLearner: Annotated[bool, 10] = False
    storageVersion: Annotated[str, 11] = ""
    dbSizeQuota: Annotated[int, 12] = 0
    downgradeInfo: Annotated[DowngradeInfo | None, 13] = None


class AlarmRequest(Message):
    action: Annotated[int, 1, AlarmAction] = 0
    memberID: Annotated[int, 2, UINT64] = 0
    alarm: Annotated[int, 3, AlarmType] = 0


class AlarmMember(Message):
    memberID: Annotated[int, 1, UINT64] = 0
    alarm: Annotated[int, 2, AlarmType] = 0


class AlarmResponse(Headed):
    alarms: Annotated[Sequence[AlarmMember], 2] = ()


class HealthCheckRequest(Message):
    service: Annotated[str, 1] = ""


class HealthCheckResponse(Message):
    status: Annotated[int, 1, ServingStatus] = 0


class HealthListRequest(Message):
    """Requests the health of all services."""


class ServiceHealth(Message):
    """An entry of a protobuf map from the name of a service to its health."""

    key: Annotated[str, 1] = ""
    value: Annotated[HealthCheckResponse | None, 2] = None


class HealthListResponse(Message):
    statuses: Annotated[Sequence[ServiceHealth], 1] = ()

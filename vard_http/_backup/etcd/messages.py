"""The protobuf messages in etcd's files, with the fields that an import needs.

(Source: etcd, wal/walpb/record.proto, snap/snappb/snap.proto, raft/raftpb/raft.proto,
etcdserver/etcdserverpb/etcdserver.proto and raft_internal.proto, membershippb/membership.proto.)
"""

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from vard_http._protobuf import administration as pb
from vard_http._protobuf import messages as v3
from vard_http._protobuf.protobuf import UINT32, UINT64, Message

# These are the values of raftpb.EntryType.
NORMAL: Final = 0
CONFIGURATION: Final = 1


class Record(Message):
    """Mirrors walpb.Record, one record of the write-ahead log."""

    kind: Annotated[int, 1] = 0
    crc: Annotated[int, 2, UINT32] = 0
    data: Annotated[bytes, 3] = b""


class WalMetadata(Message):
    """Mirrors walpb.Metadata, which identifies the member that wrote the log."""

    node: Annotated[int, 1, UINT64] = 0
    cluster: Annotated[int, 2, UINT64] = 0


class Position(msgspec.Struct, frozen=True, order=True):
    """Identifies an entry of etcd's log."""

    index: int
    term: int


class WalSnapshot(Message):
    """Mirrors walpb.Snapshot, the log position of a snapshot."""

    index: Annotated[int, 1, UINT64] = 0
    term: Annotated[int, 2, UINT64] = 0


class EtcdHardState(Message):
    """Mirrors raftpb.HardState."""

    term: Annotated[int, 1, UINT64] = 0
    vote: Annotated[int, 2, UINT64] = 0
    commit: Annotated[int, 3, UINT64] = 0


class EtcdEntry(Message):
    """Mirrors raftpb.Entry."""

    kind: Annotated[int, 1] = 0
    term: Annotated[int, 2, UINT64] = 0
    index: Annotated[int, 3, UINT64] = 0
    data: Annotated[bytes, 4] = b""


class SnapshotFile(Message):
    """Mirrors snappb.Snapshot, which holds a raftpb.Snapshot and its CRC-32C."""

    crc: Annotated[int, 1, UINT32] = 0
    data: Annotated[bytes, 2] = b""


class ConfState(Message):
    """Mirrors raftpb.ConfState."""

    learners: Annotated[Sequence[int], 2, UINT64] = ()


class SnapshotMetadata(Message):
    """Mirrors raftpb.SnapshotMetadata."""

    configuration: Annotated[bytes, 1] = b""
    index: Annotated[int, 2, UINT64] = 0
    term: Annotated[int, 3, UINT64] = 0


class EtcdSnapshot(Message):
    """Mirrors raftpb.Snapshot."""

    data: Annotated[bytes, 1] = b""
    metadata: Annotated[bytes, 2] = b""


class EtcdRequest(Message):
    """Mirrors etcdserverpb.Request, a v2 request. Only a SYNC has a `time`.

    The unused fields are listed because etcd always writes them, and known ones decode faster.
    """

    id: Annotated[int, 1, UINT64] = 0
    method: Annotated[bytes, 2] = b""
    path: Annotated[bytes, 3] = b""
    value: Annotated[bytes, 4] = b""
    directory: Annotated[bool, 5] = False
    prev_value: Annotated[bytes, 6] = b""
    prev_index: Annotated[int, 7, UINT64] = 0
    prev_exist: Annotated[bool | None, 8] = None
    expires: Annotated[int, 9] = 0
    wait: Annotated[bool, 10] = False
    since: Annotated[int, 11, UINT64] = 0
    recursive: Annotated[bool, 12] = False
    sorted: Annotated[bool, 13] = False
    quorum: Annotated[bool, 14] = False
    time: Annotated[int, 15] = 0
    refresh: Annotated[bool, 17] = False


class VersionSet(Message):
    """Mirrors membershippb.ClusterVersionSetRequest."""

    version: Annotated[bytes, 1] = b""


class Attributes(Message):
    """Mirrors membershippb.Attributes."""

    name: Annotated[bytes, 1] = b""
    client_urls: Annotated[Sequence[bytes], 2] = ()


class AttributesSet(Message):
    """Mirrors membershippb.ClusterMemberAttrSetRequest."""

    member: Annotated[int, 1, UINT64] = 0
    attributes: Annotated[bytes, 2] = b""


class Header(Message):
    """Mirrors etcdserverpb.RequestHeader, which names the user that sent the request."""

    id: Annotated[int, 1, UINT64] = 0
    username: Annotated[str, 2] = ""
    auth_revision: Annotated[int, 3, UINT64] = 0


class LeaseCheckpoint(Message):
    """Mirrors etcdserverpb.LeaseCheckpoint."""

    lease: Annotated[int, 1] = 0
    seconds: Annotated[int, 2] = 0


class LeaseCheckpoints(Message):
    """Mirrors etcdserverpb.LeaseCheckpointRequest."""

    checkpoints: Annotated[Sequence[LeaseCheckpoint], 1] = ()


class InternalRequest(Message):
    """Mirrors etcdserverpb.InternalRaftRequest, without the read-only requests."""

    v2: Annotated[EtcdRequest | None, 2] = None
    put: Annotated[v3.PutRequest | None, 4] = None
    delete_range: Annotated[v3.DeleteRangeRequest | None, 5] = None
    txn: Annotated[v3.TxnRequest | None, 6] = None
    compaction: Annotated[v3.CompactionRequest | None, 7] = None
    lease_grant: Annotated[v3.LeaseGrantRequest | None, 8] = None
    lease_revoke: Annotated[v3.LeaseRevokeRequest | None, 9] = None
    alarm: Annotated[v3.AlarmRequest | None, 10] = None
    lease_checkpoint: Annotated[LeaseCheckpoints | None, 11] = None
    header: Annotated[Header | None, 100] = None
    auth_enable: Annotated[pb.AuthEnableRequest | None, 1000] = None
    auth_disable: Annotated[pb.AuthDisableRequest | None, 1011] = None
    user_add: Annotated[pb.AuthUserAddRequest | None, 1100] = None
    user_delete: Annotated[pb.AuthUserDeleteRequest | None, 1101] = None
    user_password: Annotated[pb.AuthUserChangePasswordRequest | None, 1103] = None
    user_grant: Annotated[pb.AuthUserGrantRoleRequest | None, 1104] = None
    user_revoke: Annotated[pb.AuthUserRevokeRoleRequest | None, 1105] = None
    role_add: Annotated[pb.AuthRoleAddRequest | None, 1200] = None
    role_delete: Annotated[pb.AuthRoleDeleteRequest | None, 1201] = None
    role_grant: Annotated[pb.AuthRoleGrantPermissionRequest | None, 1203] = None
    role_revoke: Annotated[pb.AuthRoleRevokePermissionRequest | None, 1204] = None
    version_set: Annotated[VersionSet | None, 1300] = None
    attributes_set: Annotated[AttributesSet | None, 1301] = None

    def write(self) -> Message | None:
        """Returns the contained request if it changes the v3 store, and otherwise None."""
        requests = (
            getattr(self, name) for name in self.__struct_fields__ if name not in _NO_WRITES
        )
        return next((request for request in requests if request is not None), None)


_NO_WRITES: Final = ("v2", "lease_checkpoint", "header", "version_set", "attributes_set")


class ConfChange(Message):
    """Mirrors raftpb.ConfChange. The context is JSON.

    A client's change has an `id`, unlike those of a first or forced start.
    """

    id: Annotated[int, 1, UINT64] = 0
    kind: Annotated[int, 2] = 0
    member: Annotated[int, 3, UINT64] = 0
    context: Annotated[bytes, 4] = b""

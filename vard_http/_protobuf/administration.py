"""The messages of the Cluster, Maintenance, Auth, Lock and Election services.

messages.py has the others. A message inherits from another only to share its fields; `Headed` is
the base of those whose first field is the response header. The number in an annotation is the
protobuf field number (see protobuf.py).
"""

import enum
from collections.abc import Sequence
from typing import Annotated

from vard_http._protobuf.messages import _KEY_VALUE, Member
from vard_http._protobuf.messages import Headed as Headed
from vard_http._protobuf.protobuf import UINT32, UINT64, Message


class PermissionType(enum.IntEnum):
    READ = 0
    WRITE = 1
    READWRITE = 2


class DowngradeAction(enum.IntEnum):
    VALIDATE = 0
    ENABLE = 1
    CANCEL = 2


# Cluster.


class MembersResponse(Headed):
    members: Annotated[Sequence[Member], 2] = ()


class MemberAddRequest(Message):
    peerURLs: Annotated[Sequence[str], 1] = ()
    isLearner: Annotated[bool, 2] = False


class MemberAddResponse(Headed):
    member: Annotated[Member | None, 2] = None
    members: Annotated[Sequence[Member], 3] = ()


class MemberRemoveRequest(Message):
    ID: Annotated[int, 1, UINT64] = 0


class MemberPromoteRequest(MemberRemoveRequest): ...


class MemberUpdateRequest(MemberRemoveRequest):
    peerURLs: Annotated[Sequence[str], 2] = ()


# Maintenance.


class DefragmentRequest(Message): ...


class HashRequest(Message): ...


class HashResponse(Headed):
    hash: Annotated[int, 2, UINT32] = 0


class HashKVRequest(Message):
    revision: Annotated[int, 1] = 0


class HashKVResponse(HashResponse):
    compact_revision: Annotated[int, 3] = 0
    hash_revision: Annotated[int, 4] = 0


class SnapshotRequest(Message): ...


class SnapshotResponse(Headed):
    remaining_bytes: Annotated[int, 2, UINT64] = 0
    blob: Annotated[bytes, 3] = b""
    version: Annotated[str, 4] = ""


class MoveLeaderRequest(Message):
    targetID: Annotated[int, 1, UINT64] = 0


class DowngradeRequest(Message):
    action: Annotated[int, 1, DowngradeAction] = 0
    version: Annotated[str, 2] = ""


class StoredLease(Message):
    """Holds a lease in the form in which etcd stores it."""

    ID: Annotated[int, 1] = 0
    TTL: Annotated[int, 2] = 0
    RemainingTTL: Annotated[int, 3] = 0


# Auth. User and Role are the forms in which etcd stores users and roles.


class UserAddOptions(Message):
    no_password: Annotated[bool, 1] = False


class Permission(Message):
    permType: Annotated[int, 1, PermissionType] = 0
    key: Annotated[bytes, 2] = b""
    range_end: Annotated[bytes, 3] = b""


class User(Message):
    name: Annotated[str, 1] = ""
    password: Annotated[bytes, 2] = b""
    roles: Annotated[Sequence[str], 3] = ()
    options: Annotated[UserAddOptions | None, 4] = None


class Role(Message):
    name: Annotated[str, 1] = ""
    keyPermission: Annotated[Sequence[Permission], 2] = ()


class _WithName(Message):
    """The base class of the requests whose first field is `name`."""

    name: Annotated[str, 1] = ""


class _WithRole(Message):
    """The base class of the requests whose first field is `role`."""

    role: Annotated[str, 1] = ""


class AuthEnableRequest(Message): ...


class AuthDisableRequest(Message): ...


class AuthStatusRequest(Message): ...


class AuthStatusResponse(Headed):
    enabled: Annotated[bool, 2] = False
    authRevision: Annotated[int, 3, UINT64] = 0


class AuthenticateRequest(_WithName):
    password: Annotated[str, 2] = ""


class AuthenticateResponse(Headed):
    token: Annotated[str, 2] = ""


class Session(_WithName):
    """Replicates a login to all members. The client's password matched `hashedPassword`."""

    token: Annotated[str, 2] = ""
    hashedPassword: Annotated[bytes, 3] = b""


class AuthUserAddRequest(_WithName):
    password: Annotated[str, 2] = ""
    options: Annotated[UserAddOptions | None, 3] = None
    hashedPassword: Annotated[str, 4] = ""


class AuthUserGetRequest(_WithName): ...


class AuthUserGetResponse(Headed):
    roles: Annotated[Sequence[str], 2] = ()


class AuthUserListRequest(Message): ...


class AuthUserListResponse(Headed):
    users: Annotated[Sequence[str], 2] = ()


class AuthUserDeleteRequest(_WithName): ...


class AuthUserChangePasswordRequest(_WithName):
    password: Annotated[str, 2] = ""
    hashedPassword: Annotated[str, 3] = ""


class AuthUserGrantRoleRequest(Message):
    user: Annotated[str, 1] = ""
    role: Annotated[str, 2] = ""


class AuthUserRevokeRoleRequest(_WithName):
    role: Annotated[str, 2] = ""


class AuthRoleAddRequest(_WithName): ...


class AuthRoleGetRequest(_WithRole): ...


class AuthRoleGetResponse(Headed):
    perm: Annotated[Sequence[Permission], 2] = ()


class AuthRoleListRequest(Message): ...


class AuthRoleListResponse(Headed):
    roles: Annotated[Sequence[str], 2] = ()


class AuthRoleDeleteRequest(_WithRole): ...


class AuthRoleGrantPermissionRequest(_WithName):
    perm: Annotated[Permission | None, 2] = None


class AuthRoleRevokePermissionRequest(_WithRole):
    key: Annotated[bytes, 2] = b""
    range_end: Annotated[bytes, 3] = b""


# Lock and Election.


class LockRequest(Message):
    name: Annotated[bytes, 1] = b""
    lease: Annotated[int, 2] = 0


class LockResponse(Headed):
    key: Annotated[bytes, 2] = b""


class UnlockRequest(Message):
    key: Annotated[bytes, 1] = b""


class LeaderKey(Message):
    name: Annotated[bytes, 1] = b""
    key: Annotated[bytes, 2] = b""
    rev: Annotated[int, 3] = 0
    lease: Annotated[int, 4] = 0


class CampaignRequest(LockRequest):
    value: Annotated[bytes, 3] = b""


class CampaignResponse(Headed):
    leader: Annotated[LeaderKey | None, 2] = None


class LeaderRequest(Message):
    name: Annotated[bytes, 1] = b""


class LeaderResponse(Headed):
    kv: Annotated[bytes | None, 2, _KEY_VALUE] = None


class ResignRequest(Message):
    leader: Annotated[LeaderKey | None, 1] = None


class ProclaimRequest(ResignRequest):
    value: Annotated[bytes, 2] = b""

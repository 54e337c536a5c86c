"""The gRPC method behind each path of the JSON gateway. A test compares them with the server's."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import Message


class Method(NamedTuple):
    path: str
    request_type: type[Message]
    response_type: type[Message]
    streams: bool = False


METHODS: Final[Mapping[str, Method]] = {
    "kv/range": Method("/etcdserverpb.KV/Range", pb.RangeRequest, pb.RangeResponse),
    "kv/put": Method("/etcdserverpb.KV/Put", pb.PutRequest, pb.PutResponse),
    "kv/deleterange": Method(
        "/etcdserverpb.KV/DeleteRange", pb.DeleteRangeRequest, pb.DeleteRangeResponse
    ),
    "kv/txn": Method("/etcdserverpb.KV/Txn", pb.TxnRequest, pb.TxnResponse),
    "kv/compaction": Method(
        "/etcdserverpb.KV/Compact", pb.CompactionRequest, pb.CompactionResponse
    ),
    "watch": Method("/etcdserverpb.Watch/Watch", pb.WatchRequest, pb.WatchResponse, streams=True),
    "lease/grant": Method(
        "/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest, pb.LeaseGrantResponse
    ),
    "lease/revoke": Method(
        "/etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeRequest, pb.LeaseRevokeResponse
    ),
    "kv/lease/revoke": Method(
        "/etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeRequest, pb.LeaseRevokeResponse
    ),
    "lease/keepalive": Method(
        "/etcdserverpb.Lease/LeaseKeepAlive",
        pb.LeaseKeepAliveRequest,
        pb.LeaseKeepAliveResponse,
        streams=True,
    ),
    "lease/timetolive": Method(
        "/etcdserverpb.Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest, pb.LeaseTimeToLiveResponse
    ),
    "kv/lease/timetolive": Method(
        "/etcdserverpb.Lease/LeaseTimeToLive", pb.LeaseTimeToLiveRequest, pb.LeaseTimeToLiveResponse
    ),
    "lease/leases": Method(
        "/etcdserverpb.Lease/LeaseLeases", pb.LeaseLeasesRequest, pb.LeaseLeasesResponse
    ),
    "kv/lease/leases": Method(
        "/etcdserverpb.Lease/LeaseLeases", pb.LeaseLeasesRequest, pb.LeaseLeasesResponse
    ),
    "lock/lock": Method("/v3lockpb.Lock/Lock", admin.LockRequest, admin.LockResponse),
    "lock/unlock": Method("/v3lockpb.Lock/Unlock", admin.UnlockRequest, pb.Headed),
    "election/campaign": Method(
        "/v3electionpb.Election/Campaign", admin.CampaignRequest, admin.CampaignResponse
    ),
    "election/proclaim": Method(
        "/v3electionpb.Election/Proclaim", admin.ProclaimRequest, pb.Headed
    ),
    "election/resign": Method("/v3electionpb.Election/Resign", admin.ResignRequest, pb.Headed),
    "election/leader": Method(
        "/v3electionpb.Election/Leader", admin.LeaderRequest, admin.LeaderResponse
    ),
    "election/observe": Method(
        "/v3electionpb.Election/Observe", admin.LeaderRequest, admin.LeaderResponse, streams=True
    ),
    "auth/enable": Method("/etcdserverpb.Auth/AuthEnable", admin.AuthEnableRequest, pb.Headed),
    "auth/disable": Method("/etcdserverpb.Auth/AuthDisable", admin.AuthDisableRequest, pb.Headed),
    "auth/user/delete": Method(
        "/etcdserverpb.Auth/UserDelete", admin.AuthUserDeleteRequest, pb.Headed
    ),
    "auth/user/grant": Method(
        "/etcdserverpb.Auth/UserGrantRole", admin.AuthUserGrantRoleRequest, pb.Headed
    ),
    "auth/user/revoke": Method(
        "/etcdserverpb.Auth/UserRevokeRole", admin.AuthUserRevokeRoleRequest, pb.Headed
    ),
    "auth/role/add": Method("/etcdserverpb.Auth/RoleAdd", admin.AuthRoleAddRequest, pb.Headed),
    "auth/role/delete": Method(
        "/etcdserverpb.Auth/RoleDelete", admin.AuthRoleDeleteRequest, pb.Headed
    ),
    "auth/role/revoke": Method(
        "/etcdserverpb.Auth/RoleRevokePermission", admin.AuthRoleRevokePermissionRequest, pb.Headed
    ),
    "auth/status": Method(
        "/etcdserverpb.Auth/AuthStatus", admin.AuthStatusRequest, admin.AuthStatusResponse
    ),
    "auth/user/get": Method(
        "/etcdserverpb.Auth/UserGet", admin.AuthUserGetRequest, admin.AuthUserGetResponse
    ),
    "auth/user/list": Method(
        "/etcdserverpb.Auth/UserList", admin.AuthUserListRequest, admin.AuthUserListResponse
    ),
    "auth/role/get": Method(
        "/etcdserverpb.Auth/RoleGet", admin.AuthRoleGetRequest, admin.AuthRoleGetResponse
    ),
    "auth/role/list": Method(
        "/etcdserverpb.Auth/RoleList", admin.AuthRoleListRequest, admin.AuthRoleListResponse
    ),
    "auth/role/grant": Method(
        "/etcdserverpb.Auth/RoleGrantPermission", admin.AuthRoleGrantPermissionRequest, pb.Headed
    ),
    "auth/user/add": Method("/etcdserverpb.Auth/UserAdd", admin.AuthUserAddRequest, pb.Headed),
    "auth/user/changepw": Method(
        "/etcdserverpb.Auth/UserChangePassword", admin.AuthUserChangePasswordRequest, pb.Headed
    ),
    "auth/authenticate": Method(
        "/etcdserverpb.Auth/Authenticate", admin.AuthenticateRequest, admin.AuthenticateResponse
    ),
    "cluster/member/list": Method(
        "/etcdserverpb.Cluster/MemberList", pb.MemberListRequest, pb.MemberListResponse
    ),
    "cluster/member/add": Method(
        "/etcdserverpb.Cluster/MemberAdd", admin.MemberAddRequest, admin.MemberAddResponse
    ),
    "cluster/member/remove": Method(
        "/etcdserverpb.Cluster/MemberRemove", admin.MemberRemoveRequest, admin.MembersResponse
    ),
    "cluster/member/update": Method(
        "/etcdserverpb.Cluster/MemberUpdate", admin.MemberUpdateRequest, admin.MembersResponse
    ),
    "cluster/member/promote": Method(
        "/etcdserverpb.Cluster/MemberPromote", admin.MemberPromoteRequest, admin.MembersResponse
    ),
    "maintenance/alarm": Method(
        "/etcdserverpb.Maintenance/Alarm", pb.AlarmRequest, pb.AlarmResponse
    ),
    "maintenance/status": Method(
        "/etcdserverpb.Maintenance/Status", pb.StatusRequest, pb.StatusResponse
    ),
    "maintenance/downgrade": Method(
        "/etcdserverpb.Maintenance/Downgrade", admin.DowngradeRequest, pb.Headed
    ),
    "maintenance/transfer-leadership": Method(
        "/etcdserverpb.Maintenance/MoveLeader", admin.MoveLeaderRequest, pb.Headed
    ),
    "maintenance/defragment": Method(
        "/etcdserverpb.Maintenance/Defragment", admin.DefragmentRequest, pb.Headed
    ),
    "maintenance/hash": Method(
        "/etcdserverpb.Maintenance/Hash", admin.HashRequest, admin.HashResponse
    ),
    "maintenance/hashkv": Method(
        "/etcdserverpb.Maintenance/HashKV", admin.HashKVRequest, admin.HashKVResponse
    ),
    "maintenance/snapshot": Method(
        "/etcdserverpb.Maintenance/Snapshot",
        admin.SnapshotRequest,
        admin.SnapshotResponse,
        streams=True,
    ),
}

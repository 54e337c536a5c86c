"""Constants of 0.7.0 and 0.8.0 on which nothing depends any more."""

from typing import Final

from vard_http._base.pb import administration
from vard_http._member.statemachine.mvcc.errors import UNAVAILABLE, Status

ACCEPTED: Final = (
    b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: vard-raft/1\r\n\r\n"
)
AT_REST: Final = 0
AUTH_READ_REQUESTS: Final = [
    administration.AuthStatusRequest,
    administration.AuthUserGetRequest,
    administration.AuthUserListRequest,
    administration.AuthRoleGetRequest,
    administration.AuthRoleListRequest,
]
DOWNLOAD_BASE_SECONDS: Final = 600.0
GROUPED_WATCHERS_PER_SEND: Final = 16
HASH_VALID_SECONDS: Final = 60.0
IDLE_SECONDS: Final = 1.0
IN_USE: Final = 1
LEADER_CHANGED: Final = Status(UNAVAILABLE, "etcdserver: leader changed")
LEARNER_METHODS: Final = (
    b"/etcdserverpb.KV/RangeStream",
    b"/etcdserverpb.Maintenance/Status",
    b"/grpc.health.v1.Health/Check",
    b"/grpc.health.v1.Health/List",
    b"/grpc.health.v1.Health/Watch",
)
MAX_GROUP_BYTES: Final = 64 << 10
MAX_HELD_BACK_SECONDS: Final = 120.0
MAX_TOKENS_PER_USER: Final = 16_384
MAX_UNREAD_REPLY_BYTES: Final = 1 << 20
MAX_WATCHED_BACKLOG: Final = 50_000
MAX_WATCHER_MEMORY_BYTES: Final = 256 << 20
REPLACE_MEMBER_ADVICE: Final = (
    "remove the member from the cluster and add it again with an empty data directory"
)
SNAPSHOT_STALL_TIMEOUT_SECONDS: Final = 60.0
STALL_THRESHOLD_SECONDS: Final = 0.1
TYPE_META: Final = 1
WRITE_BATCH_BYTES: Final = 1 << 20
WRITE_CHUNK_BYTES: Final = 1 << 16

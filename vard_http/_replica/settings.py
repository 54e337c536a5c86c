"""The settings of a replica, which `start` derives from the configuration."""

from typing import Final

import msgspec

from vard_http import ETCD_VERSION
from vard_http._config.claim import Claim, claim_of
from vard_http._util.memory_limit import USUAL_IDLE_BYTES

CATCH_UP_ENTRIES: Final = 5000
"""As in etcd, this many entries before a snapshot stay in the log for followers that lag."""

DEFAULT_LEADER_PRIORITY: Final = 1

_BASE_REQUEST_TIMEOUT_SECONDS: Final = 5.0


class ReplicaSettings(msgspec.Struct, frozen=True):
    """Holds the options of one member. All times are in seconds."""

    name: str
    client_urls: tuple[str, ...]
    snapshot_count: int
    election_timeout: float
    strict_reconfig_check: bool = True
    max_learners: int = 1
    quota_bytes: int = 0
    data_dir: str = "."
    claimed_version: str = ETCD_VERSION
    """The member reports this etcd version to clients."""
    catch_up_entries: int = CATCH_UP_ENTRIES
    slow_apply: float = 0.1
    """An entry counts as slow in the metrics if applying it takes longer than this."""
    auto_disarm_nospace: bool = False
    compacted_read_timeout: float = 120.0
    """A read that blocks a compaction for longer than this is aborted."""
    download_timeout: float = 600.0
    starts_as_standby: bool = False
    serves_v2: bool = True
    unauthenticated_api: str = "none"
    recovers_from_quota: bool = False
    memory_limit_bytes: int = 0
    """The limit at the start, or 0 if the process has none."""
    idle_bytes: int = USUAL_IDLE_BYTES
    """The size of the process before it loaded the data."""
    leader_priority: int = DEFAULT_LEADER_PRIORITY
    replaces_slow_leader: bool = True
    follows_cgroup: bool = False
    """True if the operator has given no memory limit, so that the cgroup's applies."""

    @property
    def claim(self) -> Claim:
        """Returns the behaviours of the claimed version."""
        return claim_of(self.claimed_version)

    @property
    def request_timeout(self) -> float:
        """Returns how long a proposal or a linearizable read may take (v2 contract 11)."""
        return _BASE_REQUEST_TIMEOUT_SECONDS + 2 * self.election_timeout

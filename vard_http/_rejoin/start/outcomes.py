"""The results of `decide_start`. _rejoin/messages.py has each cause's text and remedy."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto


class Cause(Enum):
    UNDECIDED = auto()
    """The caller has to find out more: a fact is None, or a peer was not asked or is slow."""

    # Without data
    RESTORE_UNFINISHED = auto()
    BESIDE_ETCDS_COPY = auto()
    ALREADY_BOOTSTRAPPED = auto()
    FOUNDER_REMOVED = auto()
    PEER_HAS_DATA = auto()
    NOT_FOUNDED_YET = auto()
    FOUNDERS_SILENT = auto()
    FOUNDERS_DIFFER = auto()
    UNLISTED_MEMBER = auto()
    BACKUPS = auto()
    BACKUPS_OF_PEER = auto()
    NOT_RESTORED_YET = auto()
    NO_PEERS = auto()
    LEADER_SILENT = auto()
    ELECTION = auto()
    QUORUM_LOST = auto()
    ALL_DATA_LOST = auto()
    NOT_ADDED = auto()
    LEADER_DOES_NOT_REPAIR = auto()
    OLD_ID_LISTED = auto()
    DUPLICATE = auto()
    PEERS_HAVE_ETCD_DATA = auto()

    # With etcd's files
    ETCD_MEMBERS_MISSING = auto()
    ETCD_COMPARING = auto()
    ETCD_DISPUTE = auto()
    ETCD_COPY_NOT_FORCED = auto()
    ETCD_SEPARATE_STORE = auto()
    ETCD_LOGS_IN_DOUBT = auto()
    ETCD_NOT_IMPORTED_YET = auto()
    ETCD_SUPERSEDED = auto()
    REMOVED_FROM_ETCD = auto()

    # Why --force-new-cluster is ignored
    FLAG_LEFT_SET = auto()
    CLUSTER_WORKS = auto()
    OTHERS_AHEAD = auto()
    OTHERS_TOO_OLD = auto()

    # With data that only an operator may give up
    OTHER_MEMBER = auto()
    OTHER_INCARNATION = auto()
    SUPERSEDED = auto()
    DIVERGED = auto()
    FOUNDED_AGAIN = auto()
    RESTORED_BESIDE_CLUSTER = auto()
    RESTORED_ALONE = auto()

    # With data it is a warning, and without data a reason to wait
    PEER_TOO_OLD = auto()

    # Warnings of a member without a leader
    ADDRESSES_DIFFER = auto()
    LEARNER_VOTES = auto()


class Proof(Enum):
    """Shows that a member has forgotten votes or entries."""

    NEW_DIRECTORY = auto()
    OTHER_FIRST_RUN = auto()
    LOG_TOO_SHORT = auto()
    REPLACED = auto()
    STORED_VERDICT = auto()


@dataclass(frozen=True)
class Reason:
    cause: Cause
    peers: tuple[str, ...] = ()
    """The URLs of those that it is about."""


@dataclass(frozen=True)
class Wait(Reason):
    """Tells the member to take no part, and ask again."""


@dataclass(frozen=True)
class Exit(Reason):
    """Tells the member to stop with an error, and keep the directory as it is."""

    is_final: bool = False
    """Later starts must exit too, even if the `peers` are down by then."""


@dataclass(frozen=True)
class Outdated:
    """Tells the member to never take part under this ID again.

    --auto-rejoin continues as without data.
    """

    proof: Proof
    survivor: str = ""
    """If the others have no quorum without this member, the URL of the one to force."""


@dataclass(frozen=True)
class Resume:
    warnings: tuple[Reason, ...] = ()


@dataclass(frozen=True)
class Force:
    """Tells the member to remove all other members, and begin a new incarnation."""


@dataclass(frozen=True)
class JoinByFlags:
    """Tells the member to join the cluster that --initial-cluster describes.

    etcd's checks and messages apply.
    """


@dataclass(frozen=True)
class Bootstrap:
    """Tells the member to found a cluster, empty or from --initial-restore."""


@dataclass(frozen=True)
class Join:
    """Tells the member to set any old files aside, and start empty under a never used ID."""

    cluster_id: str
    member_id: str


@dataclass(frozen=True)
class Replace:
    """Tells the member to set any old files aside, and ask the leader to replace `member_id`."""

    member_id: str


@dataclass(frozen=True)
class ImportEtcd:
    """Tells the member to import etcd's files. `origin` is that of `Report`."""

    origin: Mapping[str, str]
    left_out: Mapping[str, str] = field(default_factory=dict)
    """Says by the names of members why their files did not count."""


@dataclass(frozen=True)
class AwaitCopy:
    """Tells the member to start empty under its ID in etcd, since another one has imported."""

    origin: Mapping[str, str]


Outcome = (
    Resume
    | Force
    | JoinByFlags
    | Bootstrap
    | Join
    | Replace
    | ImportEtcd
    | AwaitCopy
    | Wait
    | Outdated
    | Exit
)

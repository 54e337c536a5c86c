"""What a member knows at its start, apart from the peers' reports. None means unknown."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from vard_http._rejoin.report import EntryDigest, EtcdLog, ListedMember, NoReport, Report
from vard_http.raft.incarnation import Incarnation, IncarnationClaim


@dataclass(frozen=True, kw_only=True)
class Flags:
    name: str = ""
    data_dir: str = ""
    peer_urls: tuple[str, ...] = ()
    has_default_peer_urls: bool = False
    """If so, they say nothing about a member with data, which needs no `initial-*` flag."""
    initial_cluster: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    auto_rejoin: bool = False
    auto_resize: bool = False
    force_new_cluster: bool = False
    restorer: str = ""
    """With --initial-restore, the name of the member that restores."""
    backup_dir: str = ""


class NewerBackup(NamedTuple):
    """Describes a backup that a new cluster would leave behind.

    --backup-dir may have a later state of this cluster than the one that it would start with.
    """

    time: str
    restore_arguments: tuple[str, ...]


class BackupsUnknown(NamedTuple):
    reason: str


class NoNewerBackup(NamedTuple):
    pass


Backups = NewerBackup | BackupsUnknown | NoNewerBackup


@dataclass(frozen=True, kw_only=True)
class NoData:
    """Describes a member whose directory is empty, or whose files are damaged or outdated."""

    new_cluster_id: str | None
    """The cluster that it may found, unless its flags or old files show that one exists."""
    own_urls: Collection[tuple[str, ...]]
    """The listed peer URLs that resolve to this member's."""
    founder_id: str = ""
    """Its ID in the cluster that its flags describe."""
    is_joiner: bool = False
    """It has never had data, and has --initial-cluster-state=existing."""
    has_unfinished_restore: bool = False
    """A restore has begun in its directory, and --initial-restore will not repeat it."""
    etcds_copy: str = ""
    """The path of etcd's old files, if the flags would found a cluster beside them."""
    incarnation: Incarnation | None = None
    """That of the old files."""
    backups: Backups = field(default_factory=NoNewerBackup)
    is_dialed: bool | None = None
    """A member with data tries to connect, even if --initial-cluster does not list it."""
    trusts_minority: bool = False
    """It has never had data, and has waited for the silent members."""


@dataclass(frozen=True, kw_only=True)
class EtcdData:
    """Describes a member that has never had data of its own, and finds etcd's in `directory`."""

    log: EtcdLog
    directory: str = ""


@dataclass(frozen=True, kw_only=True)
class Stored:
    """Says whose data the directory has, according to the whole log."""

    cluster_id: str
    member_id: str
    claim: IncarnationClaim
    members: Sequence[ListedMember]

    @property
    def owner(self) -> ListedMember | None:
        """Returns the member whose directory this is, unless its log does not list it."""
        return next((member for member in self.members if member.id == self.member_id), None)

    def is_related(self, report: Report) -> bool:
        return report.cluster_id == self.cluster_id and not self.claim.conflicts_with(report.claim)


@dataclass(frozen=True, kw_only=True)
class DataToForce(Stored):
    """Describes a member that has data and is started with --force-new-cluster."""

    was_flag_set: bool
    """The previous start had the flag too."""
    last_entry: tuple[int, int] = (0, 0)
    """The term and the index at which its log ends."""
    has_waited: bool = False
    at_own_url: Report | NoReport | None = None
    """This process has bound its peer port, but does not serve it yet. So it would time out."""


@dataclass(frozen=True, kw_only=True)
class LogFacts:
    last_entry: tuple[int, int]
    """Its term and index, read after the reports have arrived."""
    committed: tuple[int, int] = (0, 0)
    """The term and index of a committed entry, read before the peers were asked."""
    digests: Mapping[int, EntryDigest] = field(default_factory=dict)
    """Its own entries at the indexes of the reports' `committed`, unless they are compacted."""
    has_conflict: bool = False
    """Raft has met a leader that contradicts a committed entry."""


@dataclass(frozen=True, kw_only=True)
class Data(Stored):
    """Describes a member whose directory is loaded.

    The member asks again whenever its log stands still.
    """

    log: LogFacts
    is_new: bool = False
    """It has never heard of an election."""
    is_restored: bool = False
    """This process has started on a restored directory that had never been used."""
    is_from_etcd: bool = False
    """Its members were etcd's, whatever the flags say."""
    has_started_raft: bool = False
    is_serving: bool = False
    callers: Collection[Incarnation] = ()
    """Has the incarnation of each member that has called it under its own IDs, and was rejected."""
    superseded_by: Incarnation | None = None
    """This and the next two are what an earlier process has found out about the same files."""
    was_outdated: bool = False
    had_diverged: bool = False


Local = NoData | EtcdData | DataToForce | Data

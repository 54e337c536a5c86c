"""What members tell each other about their data. These messages are a format between versions."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from typing import Annotated, Final

import msgspec

from vard_http.raft.incarnation import IncarnationClaim

PATH: Final = b"/vard/rejoin"

BOOTSTRAP_TERM: Final = 1
"""The initial entries have this term, in which no leader is ever elected."""

MAX_COMPARED_ENTRIES: Final = 16

Id = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{1,16}$")]
"""The ID of a member or a cluster, in hexadecimal."""


class Query(msgspec.Struct, frozen=True):
    """Asks for a Report."""

    confirm: bool = False
    """A leader confirms its leadership with a quorum before it responds."""
    replace: Id | None = None
    """The sender has lost the data of this member, and asks the leader for a successor."""
    token: int = 0
    """The sender's `Report.token`, by which the leader recognizes it at that member's URL."""
    compare: Annotated[tuple[int, ...], msgspec.Meta(max_length=MAX_COMPARED_ENTRIES)] = ()
    """The indexes for `Report.committed`."""


class EntryDigest(msgspec.Struct, frozen=True):
    index: int
    term: int
    checksum: int


class ListedMember(msgspec.Struct, frozen=True):
    id: Id
    peer_urls: tuple[str, ...]
    has_published: bool
    acknowledged: int = 0
    """It had this committed entry on disk. Only a present or former leader knows one."""
    first_run: int = 0
    is_voter: bool = True
    """According to Raft's latest configuration, which decides what a quorum is."""
    is_learner: bool = False
    """According to the member list."""
    name: str = ""

    @property
    def has_taken_part(self) -> bool:
        return self.has_published or self.acknowledged > 0


class Comparison(msgspec.Struct, frozen=True):
    """Holds what the owner of one directory of etcd has found out, given another's EtcdLog."""

    has_committed_entries: bool | None
    """Its log contains the other's committed entries. None means that it begins after them."""
    keys: str
    """A digest of its v3 keys at the revisions that both databases have, or "" without any."""


class EtcdLog(msgspec.Struct, frozen=True, kw_only=True):
    """Describes etcd's files on a member that has no data of its own yet."""

    cluster_id: Id
    member_id: Id
    name: str
    last_entry: tuple[int, int]
    """The term and the index at which the log ends, committed or not."""
    committed: tuple[int, int] = (0, 0)
    """The term and the index of the last entry that it knew to be committed."""
    last_request: EntryDigest | None = None
    """The last of the committed entries that is not empty, and so is unique to this history."""
    revision: int
    compacted: int = 0
    members: tuple[ListedMember, ...]
    """This and `removed` are as of `last_entry`."""
    removed: frozenset[Id] = frozenset()
    fingerprint: str
    doubt: str = ""
    """Why the files may differ from what the member has acknowledged or served."""
    is_copy: bool = False
    """`etcdctl backup` has written the files."""
    is_marked_corrupt: bool = False
    comparisons: Mapping[str, Comparison] = {}
    """By the fingerprints of the other members' files."""

    @property
    def voters(self) -> set[str]:
        return {member.id for member in self.members if member.is_voter}

    @property
    def lists_itself(self) -> bool:
        return any(member.id == self.member_id for member in self.members)

    @property
    def is_usable(self) -> bool:
        """Returns whether a cluster could begin with this log, and its member as the leader."""
        return not self.doubt and self.member_id in self.voters

    def expects(self, member_id: str) -> bool:
        """Returns whether a member's files count. A learner may never have been started."""
        listed = (member for member in self.members if member.id == member_id)
        return any(member.is_voter or member.has_published for member in listed)

    def others(self, member_id: str) -> list[ListedMember]:
        return [member for member in self.members if member.id != member_id and member.peer_urls]


class Report(msgspec.Struct, frozen=True):
    """Holds one member's view of its cluster."""

    cluster_id: Id
    """A member without data names the cluster that its flags describe."""
    is_pristine: bool
    """Its log has no entry of any leader, and it does not know that it ever had one."""
    members: tuple[ListedMember, ...] = ()
    removed: frozenset[Id] = frozenset()
    is_leader: bool = False
    is_confirmed: bool = False
    """It led a quorum after the query had arrived, so `members` is up to date."""
    replaces_members: bool = False
    """It runs with --auto-rejoin."""
    rejection: str = ""
    """Why it has not done what `Query.replace` asked for."""
    is_duplicate: bool = False
    """The member of `Query.replace` runs with its data, so the sender is another machine."""
    member_id: Id | None = None
    last_entry: tuple[int, int] = (0, 0)
    """The term and the index at which its log ends."""
    claim: IncarnationClaim = IncarnationClaim()
    token: int = 0
    """A random number, from a member without data."""
    term: int = 0
    committed: tuple[EntryDigest, ...] = ()
    """Its last committed entry, and those of `Query.compare` before it."""
    has_force_flag: bool = False
    """It runs with --force-new-cluster, which its next start would therefore ignore."""
    waits_for_backups: bool = False
    """It founds no cluster, because its --backup-dir may have a state of this one."""
    cannot_store: bool = False
    """Its disk is full, or has not completed a write for an election timeout."""
    cannot_commit: bool = False
    """It leads, but no quorum has stored its latest write in time."""
    stored_entry: tuple[int, int] | None = None
    """The term and the index of the last entry on its disk."""
    version: str = ""
    """Its release, if it has a directory."""
    etcd_log: EtcdLog | None = None
    """It waits to start on these files of etcd."""
    origin: Mapping[str, str] = {}
    """If its data is from etcd, this has the fingerprint of each member's files at that time."""
    is_joiner: bool = False
    """It has never had data, and has --initial-cluster-state=existing."""

    @property
    def has_had_data(self) -> bool:
        """Returns whether the reporting member has data, or may have had some."""
        return not (self.is_pristine or self.is_joiner)

    @property
    def has_directory(self) -> bool:
        """Returns whether the reporting member has a data directory in use.

        A member that has just joined lists nobody, but has its ID.
        """
        return self.member_id is not None

    def acknowledged_by(self, member_id: str) -> int:
        return next((each.acknowledged for each in self.members if each.id == member_id), 0)


class Silence(Enum):
    REFUSED = auto()
    TIMED_OUT = auto()
    TOO_OLD = auto()
    """It has responded, but its release cannot be in a cluster with this one."""
    OTHER = auto()


@dataclass(frozen=True)
class NoReport:
    """Says why a peer has sent no report."""

    text: str
    cause: Silence = Silence.OTHER

    def __str__(self) -> str:
        return self.text


Reports = Mapping[str, Report | NoReport]
"""By peer URL, for each member that was asked."""


def responses(reports: Reports) -> dict[str, Report]:
    return {url: report for url, report in reports.items() if isinstance(report, Report)}


def too_old_peers(reports: Reports) -> tuple[str, ...]:
    return tuple(
        url
        for url, report in reports.items()
        if isinstance(report, NoReport) and report.cause is Silence.TOO_OLD
    )


def are_quorum(members: Iterable[ListedMember], ids: Collection[str | None]) -> bool:
    voters = {member.id for member in members if member.is_voter}
    return 2 * len(voters.intersection(ids)) > len(voters)

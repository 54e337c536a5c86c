"""What members tell each other about their data. These messages are a format between versions."""

from collections.abc import Mapping
from typing import Annotated, Final

import msgspec

from vard_http.raft.history import HistoryClaim

PATH: Final = b"/vard/rejoin"

BOOTSTRAP_TERM: Final = 1
"""The initial entries have this term, in which no leader is ever elected."""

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


class ListedMember(msgspec.Struct, frozen=True):
    id: Id
    peer_urls: tuple[str, ...]
    has_published: bool
    acknowledged: int = 0
    """It had this committed entry on disk. Only a present or former leader knows one."""
    first_run: int = 0
    is_voter: bool = True
    """According to Raft's latest configuration, which decides what a quorum is."""

    @property
    def has_taken_part(self) -> bool:
        return self.has_published or self.acknowledged > 0


class Report(msgspec.Struct, frozen=True):
    """One member's view of its cluster."""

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
    claim: HistoryClaim = HistoryClaim()
    token: int = 0
    """A random number, from a member without data."""


Reports = Mapping[str, Report | str]
"""By peer URL, for each other member: its report, or why there is none."""

"""Tells apart two logs that have the same cluster ID and the same member IDs.

Raft takes entries with the same index and term to be equal. That holds only within one
*incarnation*: what a cluster commits after it was created, restored or forced. Its other IDs derive
from flags and data, and repeat if those do. So each incarnation has a random ID. Both structs are
formats.
"""

from typing import Literal

import msgspec

from vard_http.raft.messages import Number


class Incarnation(msgspec.Struct, frozen=True):
    id: Number
    time_ns: Number
    """When the ID was drawn. It only helps an operator to recognize the incarnation."""
    origin: Literal["created", "restored", "forced", "continued"]
    """A continued incarnation has entries from before its ID, usually of an earlier version."""
    index: Number = 0
    """The entry that has introduced the ID, or 0 within that entry."""


class IncarnationClaim(msgspec.Struct, frozen=True, omit_defaults=True):
    """Holds what a member knows about the incarnation of its data.

    The default conflicts with no other claim.
    """

    incarnation: Incarnation | None = msgspec.field(default=None, name="history")
    committed_without_id: Number = 0
    """Without `incarnation`: the log is committed up to here, and has no ID so far."""
    predates_ids: bool = False
    """Without `incarnation`: a version that has no such IDs has taken part in the log."""
    first_run: Number = 0
    """A random number, if the process has started on a directory that had never taken part."""

    def conflicts_with(self, other: IncarnationClaim) -> bool:
        """Returns whether the two claims prove that their data is of different incarnations.

        A member that merely lags has no conflict, however old its claim is.
        """
        return self._excludes(other.incarnation) or other._excludes(self.incarnation)

    def _excludes(self, incarnation: Incarnation | None) -> bool:
        if incarnation is None:
            return False
        if self.incarnation is not None:
            return self.incarnation.id != incarnation.id
        if self.predates_ids and incarnation.origin != "continued":
            return True
        return 0 < incarnation.index <= self.committed_without_id

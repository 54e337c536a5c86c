"""Lets the leader record in the log how much time leases have left.

The next leader then gives a lease the time of its checkpoint instead of its full TTL. These rules
keep that from ending a lease early:

- A checkpoint is rounded up, and only the leader that measured it appends it, in the same term.
- A keepalive is not acknowledged while its lease may have a checkpoint, in the store or in an entry
  that could still be committed. The leader first clears the checkpoint with a later entry.
- A checkpoint is not appended behind a grant that reuses the ID of its lease.

Every leader clears checkpoints, even one that is not configured to write any.
"""

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from vard_http._api.v3.leases.unapplied_leases import UnappliedLeaseChanges
from vard_http._replica import ServerReplica
from vard_http._statemachine import ApplierCommand, UnsupportedByCluster
from vard_http._statemachine.mvcc.lease.checkpoints import (
    KIND_CHECKPOINTS,
    Checkpoint,
    encode_checkpoints,
)
from vard_http._statemachine.mvcc.lease.lease_expiry import Deadlines
from vard_http._statemachine.mvcc.lease.leases import Lease

CHECKPOINT_INTERVAL_NANOSECONDS: Final = 2_000_000_000
"""The leader proposes at most one entry of checkpoints in this much time on the lease clock."""

MAX_LEASES_PER_ENTRY: Final = 1000
"""One entry covers this many leases. If there are more, they are visited in rotation."""

MAX_RENEWAL_GAP_SECONDS: Final = 300
"""A lease that has been renewed gets no checkpoint until half of its TTL or this much has passed.

Clients renew after a third of the TTL, so their keepalives need no entry to clear a checkpoint.
"""


class LeaseCheckpointer:
    """Writes and clears checkpoints during one term in which this member is the leader."""

    def __init__(
        self, replica: ServerReplica, deadlines: Deadlines, unapplied: UnappliedLeaseChanges
    ) -> None:
        """Prepares to write checkpoints in the current term.

        The entries of all earlier terms must have been applied.
        """
        self._replica = replica
        self._term = replica.term
        self._leases = replica.mvcc.leases
        self._deadlines = deadlines
        self._unapplied = unapplied
        self._next_write = 0
        self._unvisited: list[int] = []
        self._renewed: set[int] = set()
        self._checkpointed = {lease.id for lease in self._leases if lease.checkpoint}
        """These leases have a checkpoint, or one that was proposed and may yet be applied."""
        self._clearing: set[int] = set()
        """The checkpoints of these leases are being cleared. They get no new one meanwhile."""
        self._unproposed_clears: list[int] = []

    def forget(self, lease: Lease) -> None:
        """Drops a revoked lease."""
        self._renewed.discard(lease.id)
        self._checkpointed.discard(lease.id)

    # Writing checkpoints.

    def write_due(self, now: int) -> None:
        """Proposes checkpoints if the interval has passed. `now` is the lease clock's time."""
        if now < self._next_write:
            return
        self._next_write = now + CHECKPOINT_INTERVAL_NANOSECONDS
        remaining = (
            (lease, self._deadlines.remaining_rounded_up(lease, now)) for lease in self._visit()
        )
        due = [(lease, seconds) for lease, seconds in remaining if self._is_due(lease, seconds)]
        checkpoints = [Checkpoint(lease.id, seconds) for lease, seconds in due]

        def ids_are_not_reused() -> bool:
            return not any(self._is_id_reused(lease) for lease, _ in due)

        # A failure needs no retry, because the next visit finds the same leases due.
        if due and self._propose(checkpoints, lambda _: None, ids_are_not_reused):
            self._checkpointed.update(checkpoint.lease for checkpoint in checkpoints)

    def _visit(self) -> list[Lease]:
        """Returns the next leases of the rotation."""
        if not self._unvisited:
            self._unvisited = [lease.id for lease in self._leases]
        ids = self._unvisited[-MAX_LEASES_PER_ENTRY:]
        del self._unvisited[-MAX_LEASES_PER_ENTRY:]
        return [lease for lease in map(self._leases.get, ids) if lease is not None]

    def _is_due(self, lease: Lease, seconds: int) -> bool:
        if lease.id in self._clearing or not 0 < seconds < (lease.checkpoint or lease.ttl):
            return False
        gap = min(lease.ttl / 2, MAX_RENEWAL_GAP_SECONDS)
        return lease.id not in self._renewed or lease.ttl - seconds >= gap

    def _is_id_reused(self, lease: Lease) -> bool:
        current = self._leases.get(lease.id)
        return (current is not None and current is not lease) or self._unapplied.grants(lease.id)

    # Clearing checkpoints.

    def confirm_renewal(self, lease: Lease) -> bool:
        """Returns whether a renewal may be acknowledged. If not, it clears the checkpoint."""
        self._renewed.add(lease.id)
        if lease.id not in self._checkpointed:
            return True
        if lease.id not in self._clearing:
            self._clearing.add(lease.id)
            self._unproposed_clears.append(lease.id)
            if len(self._unproposed_clears) == 1:
                # The keepalives of one batch share their entries.
                asyncio.get_running_loop().call_soon(self._propose_clears)
        return False

    def _propose_clears(self) -> None:
        ids = self._unproposed_clears
        self._unproposed_clears = []
        for start in range(0, len(ids), MAX_LEASES_PER_ENTRY):
            self._clear(ids[start : start + MAX_LEASES_PER_ENTRY])

    def _clear(self, ids: Sequence[int]) -> None:
        """Proposes to clear checkpoints. If that fails, the next keepalive tries again."""

        def done(outcome: object) -> None:
            self._clearing.difference_update(ids)
            if not isinstance(outcome, Exception):
                self._checkpointed.difference_update(ids)

        if not self._propose([Checkpoint(lease_id, 0) for lease_id in ids], done):
            self._clearing.difference_update(ids)

    def _propose(
        self,
        checkpoints: Sequence[Checkpoint],
        done: Callable[[object], None],
        valid: Callable[[], bool] | None = None,
    ) -> bool:
        """Proposes an entry in this term. Returns False if it has ended, or a member is too old."""
        if self._replica.term != self._term:
            return False
        command = ApplierCommand(KIND_CHECKPOINTS, encode_checkpoints(checkpoints))
        try:
            self._replica.proposals.propose_as_leader(command, done, valid)
        except UnsupportedByCluster:
            return False
        return True

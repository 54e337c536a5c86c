"""Mutants that make the lessor decide without a quorum, outside its term, or on stale state."""

import pytest

from tests.simulated.verification.mutation.faults.editing import edit
from vard_http._api.v3.leases import lessor
from vard_http._api.v3.leases.lease_checkpoints import LeaseCheckpointer
from vard_http._api.v3.leases.lessor import Lessor
from vard_http._api.v3.leases.unapplied_leases import UnappliedLeaseChanges
from vard_http._replica.requests.proposals import Proposals
from vard_http._statemachine.mvcc.lease.lease_expiry import Deadlines


def age_leases_during_a_stall(patch: pytest.MonkeyPatch) -> None:
    """Time in which the leader could not take renewals counts against leases."""
    patch.setattr(lessor, "MAX_CLOCK_STEP_SECONDS", 1e6)


def revoke_after_a_pause(patch: pytest.MonkeyPatch) -> None:
    """A leader expires leases by its own clock alone, and forwards that to its successor."""
    age_leases_during_a_stall(patch)

    def check(self):
        if (term := self._current_term()) is None:
            self._schedule_check()
        else:
            now = term.clock.read(self._monotonic_ns())
            self._decide(term, now, self._compaction_due(), True)

    def forward(self, command, done, valid=None):
        self.propose(command, done)

    patch.setattr(Lessor, "_check", check)
    patch.setattr(Proposals, "propose_as_leader", forward)


def renew_without_a_quorum(patch: pytest.MonkeyPatch) -> None:
    """A member that believes it leads confirms keepalives without checking with a quorum."""

    def resolve(self, requests, done):
        term = self._current_term()
        done(None if term is None else self._resolve_all(term, requests))

    patch.setattr(Lessor, "resolve", resolve)


def overlook_unapplied_revocations(patch: pytest.MonkeyPatch) -> None:
    """The leader renews a lease whose revocation is in its log but not applied yet."""
    patch.setattr(UnappliedLeaseChanges, "revokes", lambda self, lease: False)


def renew_only_after_the_apply(patch: pytest.MonkeyPatch) -> None:
    """The leader takes no renewals while it applies a long entry."""
    original = Lessor._current_term
    patch.setattr(
        Lessor,
        "_current_term",
        lambda self: original(self) if self._replica.is_ready_leader else None,
    )


def renew_in_a_later_term(patch: pytest.MonkeyPatch) -> None:
    """A deposed leader acknowledges a renewal once its successor has confirmed a quorum."""
    edit(patch, Lessor._confirm, " and self._current_term() is term", "")


def keep_the_deadlines_of_an_earlier_term(patch: pytest.MonkeyPatch) -> None:
    """A member that soon leads again overlooks the renewals of the term in between."""
    edit(
        patch,
        Lessor._current_term,
        "role == (term.number, term.is_standby)",
        "replica.is_standby == term.is_standby",
    )


def give_no_ttl_at_an_election(patch: pytest.MonkeyPatch) -> None:
    """A new leader gives a lease without a checkpoint only the extension, and not its TTL."""
    edit(patch, Deadlines.__init__, "(lease.checkpoint or lease.ttl)", "lease.checkpoint")


def forward_an_expiry(patch: pytest.MonkeyPatch) -> None:
    """An expiry that was decided during a transfer is forwarded to the next leader."""
    edit(
        patch,
        Lessor._expire,
        "propose_as_leader(command, done, still_expired)",
        "propose(command, done)",
    )


def renew_without_clearing_the_checkpoint(patch: pytest.MonkeyPatch) -> None:
    """A renewal leaves the lease's checkpoint in place, and the next leader uses it."""
    edit(patch, LeaseCheckpointer.confirm_renewal, "lease.id not in self._checkpointed", "True")


def overlook_checkpoints_of_earlier_terms(patch: pytest.MonkeyPatch) -> None:
    """A renewal clears only the checkpoints that this leader has written."""
    edit(patch, LeaseCheckpointer.__init__, "if lease.checkpoint}", "if False}")


def renew_before_the_checkpoint_is_cleared(patch: pytest.MonkeyPatch) -> None:
    """A renewal is acknowledged before the entry that clears its checkpoint is committed."""
    edit(patch, LeaseCheckpointer.confirm_renewal, "return False", "return True")


def time_leases_before_earlier_terms_are_applied(patch: pytest.MonkeyPatch) -> None:
    """A new leader takes the leases' checkpoints from a store that lacks committed entries."""
    edit(patch, Lessor._current_term, "replica.is_ready_leader", "replica.is_leader")


def renew_after_a_timeout(patch: pytest.MonkeyPatch) -> None:
    """A quorum round that has timed out counts as a confirmation."""
    edit(patch, Lessor._confirm, "error is None and ", "")

"""Mutants that make the lessor decide without a quorum, outside its term, or on stale state."""

from __future__ import annotations

import pytest

from vard_http.replica.requests.proposals import Proposals
from vard_http.v3.leases import lessor
from vard_http.v3.leases.lessor import Lessor
from vard_http.v3.leases.unapplied_leases import UnappliedLeaseChanges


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

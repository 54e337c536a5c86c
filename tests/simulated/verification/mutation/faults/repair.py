"""Mutants of membership changes and self-repair."""

import pytest

from vard_http._rejoin.detection import LossDetector
from vard_http._rejoin.report import ListedMember
from vard_http._rejoin.start import with_data, without_data
from vard_http._rejoin.supervisor import Supervisor
from vard_http._replica.cluster import reconfiguration
from vard_http._replica.cluster.admission import Admission
from vard_http.raft import Change
from vard_http.raft.incarnation import IncarnationClaim


def rejoin_under_the_old_id(patch: pytest.MonkeyPatch) -> None:
    """A wiped member votes again, although it has forgotten its votes and entries."""
    patch.setattr(ListedMember, "has_taken_part", False)
    patch.setattr(with_data, "find_loss", lambda local, flags, report: None)


def forget_replacements_of_other_leaders(patch: pytest.MonkeyPatch) -> None:
    """Only the process that was asked for a replacement completes it."""
    asked = set()
    report = Supervisor.report
    advance = Supervisor._advance

    async def record(supervisor, query):
        if query.replace and supervisor._replica.is_leader:
            asked.add(supervisor)
        return await report(supervisor, query)

    async def advance_if_asked(supervisor, successor):
        if supervisor in asked:
            await advance(supervisor, successor)

    patch.setattr(Supervisor, "report", record)
    patch.setattr(Supervisor, "_advance", advance_if_asked)


def count_delivered_entries_as_applied(patch: pytest.MonkeyPatch) -> None:
    """As in 0.8, the leader promotes a learner that its member list does not have yet."""
    original = reconfiguration.missing_promotion

    def missing_promotion(cluster, configuration):
        unknown = [each for each in configuration.learners if each not in cluster.members]
        return Change("add", unknown[0]) if unknown else original(cluster, configuration)

    is_pending = property(
        lambda admission: admission._raft.has_change_after(admission._raft.last_delivered)
    )
    patch.setattr(Admission, "has_unapplied_change", is_pending)
    patch.setattr(reconfiguration, "missing_promotion", missing_promotion)


def join_only_under_a_leader(patch: pytest.MonkeyPatch) -> None:
    """As in 0.8, a new member waits for a quorum that needs its vote."""
    patch.setattr(without_data, "_complete_quorum", lambda voters, trusts_minority: None)


def accept_any_history(patch: pytest.MonkeyPatch) -> None:
    """As in 0.8, equal cluster IDs are taken as proof of one history."""
    patch.setattr(IncarnationClaim, "conflicts_with", lambda ours, theirs: False)


def forget_the_verdict(patch: pytest.MonkeyPatch) -> None:
    """As in 0.8, a member that was found to be stale votes again after a restart."""
    patch.setattr(LossDetector, "check_verdict", lambda detector: None)


def replace_a_member_for_any_sender(patch: pytest.MonkeyPatch) -> None:
    """As in 0.8, a second machine with a member's settings can have that member removed."""

    async def check_sender(supervisor, lost, token):
        pass

    patch.setattr(Supervisor, "_check_sender", check_sender)

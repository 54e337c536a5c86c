"""Checks that the ordinary profiles find faults of linearizable reads, as the narrow ones do."""

import pytest

from tests.simulated.simulator import server
from tests.simulated.simulator.members.focus import area_of
from tests.simulated.simulator.run import SimulationFailed, play
from tests.simulated.verification.mutation.faults import reads
from tests.simulated.verification.mutation.mutant import InjectBug
from vard_http.raft import AnyMessage, Raft
from vard_http.raft.messages import ReadIndex

SEEDS = range(40)
STEPS = 1000
"""This is the default of `python -m tests.simulated.simulator`."""

FAULTS = (
    reads.read_in_an_unconfirmed_round,
    reads.take_a_late_reply_for_the_latest_round,
    reads.take_any_requester_for_a_quorum,
    reads.postpone_no_read,
    reads.read_at_the_end_of_the_own_log,
)


@pytest.mark.parametrize("broken", FAULTS)
@pytest.mark.parametrize("profile", ["chaos", "partition", "members"])
def test_forty_seeds_find_a_stale_read(
    profile: str, broken: InjectBug, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Of `members`, it plays only the seeds about reads, because the others take minutes."""
    seeds = [seed for seed in SEEDS if profile != "members" or area_of(seed) == "reads"]
    broken(monkeypatch)
    assert first_failure(profile, seeds) in (
        "linearizable",
        "linearizable_reads",
        "acknowledged_writes_kept",
    )


def first_failure(profile: str, seeds: list[int]) -> str | None:
    """Returns the name of the first property that a seed violates, if there is one."""
    for seed in seeds:
        try:
            play(profile, seed, STEPS)
        except SimulationFailed as failure:
            return failure.name
    return None


@pytest.mark.parametrize("profile", ["chaos", "partition"])
def test_no_server_gets_a_read_request_of_a_later_term(
    profile: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This is why `read_confirmed_by_any_request` causes no stale read."""
    terms_ahead = set()

    class ObservedRaft(Raft):
        def step(self, source: int, message: AnyMessage) -> None:
            if isinstance(message, ReadIndex):
                terms_ahead.add(message.term - self.term)
            super().step(source, message)

    monkeypatch.setattr(server, "Raft", ObservedRaft)
    assert first_failure(profile, list(SEEDS)) is None
    assert min(terms_ahead) < max(terms_ahead) == 0

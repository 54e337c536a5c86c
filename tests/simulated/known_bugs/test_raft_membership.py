"""Tests of for the 2015 bug in Raft's single-server membership changes."""

import contextlib

import pytest

from tests.simulated.known_bugs.cores import Cores
from tests.simulated.verification.mutation.faults.membership import change_at_any_time
from vard_http.raft import NORMAL, Change, ChangeRejected, Configuration, Proposal, Settings

pytestmark = pytest.mark.ci

FOUR = Configuration((1, 2, 3, 4))
SETTINGS = Settings(initial_election_advance=False, pre_vote=False)


def change(cores: Cores, leader: int, wanted: Change) -> None:
    """Proposes a membership change at a leader, which may reject it."""
    with contextlib.suppress(ChangeRejected):
        cores[leader].propose_change(wanted)


def play() -> Cores:
    """Runs the schedule that exposes the bug.

    Server 1 leads and appends "add 5", which only 5 receives. Servers 3 and 4 elect 2, which tries
    to remove 1 with the help of 3. Then 4 and 5 elect 1, which commits with them.
    """
    cores = Cores((1, 2, 3, 4, 5), FOUR, SETTINGS)
    cores.campaign(1, (1, 2, 3, 4))
    change(cores, 1, Change("add", 5))
    cores.heartbeat(1)
    cores.deliver((1, 5))
    cores.campaign(2, (2, 3, 4), rounds=2)
    assert cores.leaders(2) == [2]
    # Server 2's no-op has not been replicated when it is to remove 1.
    change(cores, 2, Change("remove", 1))
    cores[2].propose([Proposal(NORMAL, b"of 2")])
    cores.deliver((2, 3))
    cores.campaign(1, (1, 4, 5))  # it notices that it has lost its quorum
    cores.campaign(1, (1, 4, 5))  # in the term in which 4 has voted for 2
    cores.campaign(1, (1, 4, 5))
    assert cores.leaders(3) == [1]
    cores[1].propose([Proposal(NORMAL, b"of 1")])
    cores.deliver((1, 4, 5))
    assert any(entry.data == b"of 1" for entry in cores.committed[1].values())
    return cores


def disagreements(cores: Cores) -> list[int]:
    """Returns the indexes at which two servers committed different entries."""
    indexes = {index for log in cores.committed.values() for index in log}
    return sorted(
        index
        for index in indexes
        if len({log[index] for log in cores.committed.values() if index in log}) > 1
    )


def test_raft_2015_two_leaders_change_members_and_their_quorums_do_not_meet() -> None:
    """D. Ongaro, "bug in single-server membership changes", raft-dev, 2015-07-10.

    Without the rule that a leader changes nothing before it has committed an entry of its own term,
    {2, 3} and {1, 4, 5} would both commit: two acknowledged histories, one of which is lost.
    """
    assert disagreements(play()) == []


def test_the_schedule_of_2015_breaks_a_core_without_the_rule(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """This shows that the test above can fail."""
    change_at_any_time(monkeypatch)
    assert disagreements(play()) != []

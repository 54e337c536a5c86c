"""What follows from observations of the nodes."""

from __future__ import annotations

import pytest

from tests.unit.dev.support import healthy_view, set_status
from vard_http.dev.view import ClusterView, Leadership, Process


@pytest.fixture
def view() -> ClusterView:
    return healthy_view()


def test_ready_is_a_leader_that_all_follow(view: ClusterView) -> None:
    assert view.ready
    assert view.leader == (1, 2)
    assert view.commit_index == 7
    set_status(view, 3, None, 2, 5)
    assert not view.ready


@pytest.mark.parametrize("process", [Process.DOWN, Process.PAUSED])
def test_who_cannot_act_leads_nobody(view: ClusterView, process: Process) -> None:
    view.nodes[1].set_process(process)
    assert view.leader is None
    assert not view.ready


def test_who_is_cut_off_leads_nobody_and_is_not_healthy(view: ClusterView) -> None:
    view.matrix.partition([1])
    assert view.leader is None
    for number in (2, 3):
        set_status(view, number, 2, 3, 8)
    assert view.healthy() == [2, 3]
    assert view.partitioned() == [1]
    view.matrix.heal([1])
    assert view.healthy() == [2, 3]  # until node 1 has heard of the new leader


def test_who_has_no_majority_left_leads_nobody(view: ClusterView) -> None:
    view.nodes[2].set_process(Process.PAUSED)
    assert view.leader == (1, 2)
    view.nodes[3].set_process(Process.DOWN)
    assert view.leader is None


def test_of_two_who_say_they_lead_the_newer_term_is_right(view: ClusterView) -> None:
    set_status(view, 3, 3, 3, 9)
    assert view.leader == (3, 3)


def test_what_a_node_said_before_it_was_ended_counts_no_more(view: ClusterView) -> None:
    view.nodes[1].set_process(Process.DOWN)
    view.nodes[1].set_process(Process.RUNNING)
    assert view.leader is None


def test_the_first_leader_follows_nobody() -> None:
    leadership = Leadership()
    assert not leadership.update(1.0, None)
    assert leadership.update(2.0, (1, 2)) == "leader node1, term 2"
    assert not leadership.update(3.0, (1, 2))


def test_a_change_tells_how_long_there_was_no_leader() -> None:
    leadership = Leadership()
    leadership.update(1.0, (1, 2))
    assert leadership.update(2.0, None) == "no leader: node1 leads no more (term 2)"
    assert not leadership.update(2.5, None)
    assert leadership.update(3.5, (2, 3)) == "leader node1 -> node2, term 3, 1.50 s without one"


def test_a_change_between_two_looks_took_no_longer_than_the_time_between_them() -> None:
    leadership = Leadership()
    leadership.update(1.0, (1, 2))
    leadership.update(2.0, (1, 2))
    assert leadership.update(2.25, (2, 3)) == "leader node1 -> node2, term 3, 0.25 s without one"


def test_the_same_leader_in_a_new_term_is_news() -> None:
    leadership = Leadership()
    leadership.update(1.0, (1, 2))
    leadership.update(2.0, None)
    assert leadership.update(3.0, (1, 4)) == "leader node1 -> node1, term 4, 1.00 s without one"

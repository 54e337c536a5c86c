"""How `vard-http dev` derives the leader and health from member statuses."""

import pytest

from tests.harness.servers.dev_support import healthy_view, set_status
from vard_http._cli.dev.view import ClusterView, Leadership, Process


@pytest.fixture
def view() -> ClusterView:
    return healthy_view()


def test_the_cluster_is_ready_when_all_nodes_follow_the_leader(view: ClusterView) -> None:
    assert view.ready
    assert view.leader == (1, 2)
    assert view.commit_index == 7
    set_status(view, 3, None, 2, 5)
    assert not view.ready


@pytest.mark.parametrize("process", [Process.DOWN, Process.PAUSED])
def test_a_down_or_paused_node_is_not_the_leader(view: ClusterView, process: Process) -> None:
    view.nodes[1].set_process(process)
    assert view.leader is None
    assert not view.ready


def test_a_partitioned_node_is_neither_leader_nor_healthy(view: ClusterView) -> None:
    view.matrix.partition([1])
    assert view.leader is None
    for number in (2, 3):
        set_status(view, number, 2, 3, 8)
    assert view.healthy() == [2, 3]
    assert view.partitioned() == [1]
    view.matrix.heal([1])
    assert view.healthy() == [2, 3]  # until node 1 has heard of the new leader


def test_a_node_without_a_majority_is_not_the_leader(view: ClusterView) -> None:
    view.nodes[2].set_process(Process.PAUSED)
    assert view.leader == (1, 2)
    view.nodes[3].set_process(Process.DOWN)
    assert view.leader is None


def test_the_leader_with_the_higher_term_wins(view: ClusterView) -> None:
    set_status(view, 3, 3, 3, 9)
    assert view.leader == (3, 3)


def test_a_restart_discards_the_reported_status(view: ClusterView) -> None:
    view.nodes[1].set_process(Process.DOWN)
    view.nodes[1].set_process(Process.RUNNING)
    assert view.leader is None


def test_the_first_leader_is_reported_without_a_predecessor() -> None:
    leadership = Leadership()
    assert not leadership.update(1.0, None)
    assert leadership.update(2.0, (1, 2)) == "leader node1, term 2"
    assert not leadership.update(3.0, (1, 2))


def test_a_change_reports_the_time_without_a_leader() -> None:
    leadership = Leadership()
    leadership.update(1.0, (1, 2))
    assert leadership.update(2.0, None) == "no leader: node1 leads no more (term 2)"
    assert not leadership.update(2.5, None)
    assert leadership.update(3.5, (2, 3)) == "leader node1 -> node2, term 3, 1.50 s without one"


def test_a_change_between_two_polls_reports_the_poll_interval() -> None:
    leadership = Leadership()
    leadership.update(1.0, (1, 2))
    leadership.update(2.0, (1, 2))
    assert leadership.update(2.25, (2, 3)) == "leader node1 -> node2, term 3, 0.25 s without one"


def test_the_same_leader_in_a_new_term_is_reported() -> None:
    leadership = Leadership()
    leadership.update(1.0, (1, 2))
    leadership.update(2.0, None)
    assert leadership.update(3.0, (1, 4)) == "leader node1 -> node1, term 4, 1.00 s without one"

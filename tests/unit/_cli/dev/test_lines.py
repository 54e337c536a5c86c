"""How `vard-http dev` formats log lines and the cluster's status."""

import pytest

from tests.harness.servers.dev_support import healthy_view, set_status
from vard_http._cli.dev.plan import Plan
from vard_http._cli.dev.view import ClusterView, Process, log_line, row, summary


@pytest.mark.parametrize(
    ("written", "text", "serious"),
    [
        (
            "2026-11-28 12:39:15.327931 I | node: leader id=ddd67b312462fd7b term=2",
            "12:39:15.327 I node: leader id=node1 term=2",
            False,
        ),
        (
            "2026-11-28 12:39:15.327931 W | transport: gone",
            "12:39:15.327 W transport: gone",
            True,
        ),
        ('{"level":"info","msg":"m"}', '{"level":"info","msg":"m"}', False),
        ('{"level":"fatal","msg":"m"}', '{"level":"fatal","msg":"m"}', True),
        ("Traceback (most recent call last):", "Traceback (most recent call last):", True),
    ],
)
def test_log_lines(written: str, text: str, serious: bool) -> None:
    assert log_line(written, {"ddd67b312462fd7b": "node1"}) == (text, serious)


@pytest.fixture
def view() -> ClusterView:
    return healthy_view()


def test_the_summary_of_a_ready_cluster(view: ClusterView) -> None:
    assert summary(view) == "ready; leader node1, term 2, commit index 7"


def test_the_summary_names_down_and_paused_nodes(view: ClusterView) -> None:
    view.nodes[3].set_process(Process.DOWN)
    assert summary(view) == ("2 of 3 healthy; leader node1, term 2, commit index 7; down: node3")
    view.nodes[2].set_process(Process.PAUSED)
    assert summary(view) == "NO LEADER; down: node3; paused: node2"


def test_the_summary_names_partitioned_nodes(view: ClusterView) -> None:
    view.matrix.partition([1])
    assert summary(view) == "NO LEADER; partitioned: node1"


def test_a_row_shows_the_role_and_the_cut_links(view: ClusterView) -> None:
    endpoint = Plan(3, 32379).endpoints[0]
    set_status(view, 1, 1, 1234, 12345678)
    assert row(view, endpoint) == (
        "node1 leader   term 1234 commit 12345678 healthy      http://127.0.0.1:32379"
    )
    view.matrix.partition([1])
    assert "cut from 2 3" in row(view, endpoint)
    view.nodes[1].set_process(Process.DOWN)
    assert row(view, endpoint).split()[:2] == ["node1", "down"]

"""Provides cluster views and port ranges for the tests of `vard-http dev`."""

import os

from vard_http._cli.dev.view import ClusterView, NodeView, Process
from vard_http._monitoring.diagnosis.metrics import RaftStatus

IDS = ("a1", "b2", "c3")


def private_base_port() -> int:
    """Returns the first of 20 ports for a test that releases its ports and binds them again.

    The range depends on the process ID, and lies between the ports that `vard-http dev` picks by
    default and those of tests/harness/servers/ports.py, so concurrent tests do not take it in
    between.
    """
    return 15_000 + os.getpid() % 250 * 20


def set_status(view: ClusterView, number: int, leader: int | None, term: int, commit: int) -> None:
    """Sets the leader, term and commit index that node `number` reports."""
    id = IDS[number - 1]
    followed = IDS[leader - 1] if leader else ""
    view.nodes[number].raft = RaftStatus(id, term, commit, commit, followed, "follower", {})


def healthy_view() -> ClusterView:
    """Returns a view of three healthy nodes, in which node 1 leads term 2."""
    view = ClusterView(dict(enumerate(map(NodeView, IDS), 1)))
    for number, node in view.nodes.items():
        node.set_process(Process.RUNNING)
        set_status(view, number, 1, 2, 8 - number)
    return view

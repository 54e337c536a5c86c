"""A cluster as `vard-http dev` sees it."""

from __future__ import annotations

from vard_http.dev.view import ClusterView, NodeView, Process
from vard_http.health.metrics import RaftStatus

IDS = ("a1", "b2", "c3")


def set_status(view: ClusterView, number: int, leader: int | None, term: int, commit: int) -> None:
    """Node `number` tells whom it follows, in what term, and what is committed."""
    id, followed = IDS[number - 1], IDS[leader - 1] if leader else ""
    view.nodes[number].raft = RaftStatus(id, term, commit, commit, followed, "follower", {})


def healthy_view() -> ClusterView:
    """Three healthy nodes; node 1 leads in term 2."""
    view = ClusterView(dict(enumerate(map(NodeView, IDS), 1)))
    for number, node in view.nodes.items():
        node.set_process(Process.RUNNING)
        set_status(view, number, 1, 2, 8 - number)
    return view

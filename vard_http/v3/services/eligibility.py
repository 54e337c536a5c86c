"""This module decides whether a member may batch Puts and use the fast path.

Both skip the checks for permissions and for learners, and both write batched log entries. They are
therefore allowed only while auth is disabled, this member is not a learner, and every member can
apply batched entries. `fastpath` lists the further conditions on an individual request.
"""

from vard_http.replica import ServerReplica
from vard_http.statemachine import Cluster
from vard_http.v3.mvcc.commands import KIND_SWAPS


class Eligibility:
    """Evaluates the rule, caching the part that changes only with the membership."""

    def __init__(self, replica: ServerReplica) -> None:
        self._replica = replica
        self._applier = replica.v3
        self._cluster: Cluster | None = None
        self._cluster_qualifies = False

    def holds(self) -> bool:
        """Returns whether batching and the fast path are allowed right now."""
        # A Cluster is immutable, so the same object means the same membership.
        if self._replica.machine.cluster is not self._cluster:
            self._examine_cluster()
        return self._cluster_qualifies and not self._applier.store.auth.enabled

    def cluster_qualifies(self) -> bool:
        """Returns whether the membership allows batching, regardless of auth."""
        if self._replica.machine.cluster is not self._cluster:
            self._examine_cluster()
        return self._cluster_qualifies

    def _examine_cluster(self) -> None:
        cluster = self._replica.machine.cluster
        self._cluster = cluster
        # A member without a name has never started, so its version is not known yet.
        started = [member for member in cluster.members.values() if member.name]
        all_support_batches = all(KIND_SWAPS in member.commands for member in started)
        me = cluster.members.get(self._replica.me)
        self._cluster_qualifies = all_support_batches and me is not None and not me.learner

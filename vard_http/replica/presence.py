"""This member among the others: it says who it is, follows who they are, and leaves."""

import asyncio
from typing import TYPE_CHECKING, Final

import structlog

from vard_http.replica.errors import DiskFull, ReplicaError

if TYPE_CHECKING:
    from vard_http.replica.replica import Replica
    from vard_http.statemachine import Machine

log = structlog.get_logger("node")

REMOVAL_GRACE_SECONDS: Final = 1.0
"""For how long a removed member still answers those who asked it before, as in etcd."""

FULL_DISK_RETRY_SECONDS: Final = 0.5


class Presence:
    """Keeps the transport in step with what the machine says of the members.

    `published` ends when the cluster has heard of this member's name and client URLs, or when
    this is the only voter and its disk is too full to record them.
    """

    def __init__(self, replica: "Replica[Machine]") -> None:
        self._replica = replica
        self._loop = asyncio.get_running_loop()
        self.published: asyncio.Future[None] = self._loop.create_future()
        self.known_cluster = replica.machine.cluster
        replica.transport.on_removed = self._on_removed

    def publish(self) -> None:
        """Tell the cluster who this is, until it has heard."""
        replica = self._replica
        settings, now = replica.settings, replica.clock.time_ns()
        command = replica.machine.publish_command(
            now, replica.me, settings.name, settings.client_urls
        )
        replica.propose(command, self._on_published)

    def _on_published(self, outcome: object) -> None:
        if isinstance(outcome, DiskFull):
            self._loop.call_later(FULL_DISK_RETRY_SECONDS, self.publish)
            # The only voter has the latest state without a write, and so can serve reads.
            replica = self._replica
            current = replica.is_leader and replica.applied >= replica.raft.commit_index
            if current and not self.published.done():
                self.published.set_result(None)
        elif isinstance(outcome, ReplicaError):
            log.warning("publishing failed", cause=str(outcome))
            self.publish()
        elif not self.published.done():
            self.published.set_result(None)

    def update_peers(self) -> None:
        """Know the peers by what the machine says of the members now."""
        replica, cluster = self._replica, self._replica.machine.cluster
        self.known_cluster = cluster
        replica.traffic.retain_members(cluster.members)
        peers = {member.id: member.peer_urls for member in cluster.members.values()}
        replica.transport.set_peers(peers, cluster.removed)
        if replica.me in cluster.removed:
            self._loop.call_later(REMOVAL_GRACE_SECONDS, self.leave)

    def _on_removed(self) -> None:
        """A peer says that this member was removed; the log may not tell it any more."""
        self._replica.reconfiguration.on_removed()
        self._loop.call_later(REMOVAL_GRACE_SECONDS, self.leave)

    def leave(self) -> None:
        """Stop as a removed member."""
        if not self._replica.finished.done():
            log.error("the member has been permanently removed from the cluster")
            log.info("the data-dir used by this member must be removed.")
            self._replica.finished.set_result(None)

"""Announces this member to the cluster and reacts to membership changes.

It publishes the member's name and client URLs through the log, updates the peer transport when the
membership changes, and shuts the member down after its removal.
"""

import asyncio
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from vard_http._replica.cluster.reconfiguration import Reconfiguration
from vard_http._replica.context import ReplicaContext
from vard_http._replica.errors import DiskFull, ReplicaError
from vard_http._replica.requests.proposals import Proposals
from vard_http._util.logger import Logger

log = Logger("node")

REMOVAL_GRACE_SECONDS: Final = 1.0
"""As in etcd, a removed member keeps running for this long to finish the requests in flight."""

FULL_DISK_RETRY_SECONDS: Final = 0.5


class Presence:
    """Publishes this member, and keeps the transport in sync with the state machine's members."""

    def __init__(
        self,
        context: ReplicaContext,
        proposals: Proposals,
        reconfiguration: Reconfiguration,
        get_applied: Callable[[], int],
    ) -> None:
        self._me = context.me
        self._settings = context.settings
        self._client_urls = context.settings.client_urls
        self._clock = context.clock
        self._raft = context.raft
        self._machine = context.machine
        self._transport = context.transport
        self._traffic = context.traffic
        self._scheduler = context.scheduler
        self._proposals = proposals
        self._reconfiguration = reconfiguration
        self._get_applied = get_applied
        self._finished = context.finished
        self._loop = asyncio.get_running_loop()
        self.published: asyncio.Future[None] = self._loop.create_future()
        """Completes when the cluster has recorded this member's name and client URLs.

        It also completes if this member is the only voter and its disk is too full to record them.
        """
        self._attempts = 0
        self.known_cluster = context.machine.cluster
        """The membership that `update_peers` saw last."""
        self._handle_removal: Callable[[], None] = self.leave

    def register_removal_handler(self, handle: Callable[[], None]) -> None:
        """Sets the function that handles a peer's report that this member was removed.

        It takes the place of `leave` if only a peer, and not the log, tells of the removal.
        """
        self._handle_removal = handle

    def publish(self) -> None:
        """Proposes this member's name and client URLs, and retries until they are applied."""
        settings = self._settings
        command = self._machine.publish_command(
            self._clock.time_ns(), self._me, settings.name, self._client_urls
        )
        self._attempts += 1
        self._proposals.propose(command, partial(self._on_published, self._attempts))

    def on_snapshot_installed(self) -> None:
        """Updates the peers, and repeats a publication that the snapshot may have covered.

        Its entry would never be applied here, so the member would serve only after a timeout.
        """
        self.update_peers()
        member = self._machine.cluster.members.get(self._me)
        if member is not None and member.has_started and not self.published.done():
            self.publish()

    def advertise(self, urls: Iterable[str]) -> None:
        """Publishes further client URLs."""
        self._client_urls = tuple(sorted({*self._client_urls, *urls}))
        self.publish()

    def _on_published(self, attempt: int, outcome: object) -> None:
        if isinstance(outcome, ReplicaError) and attempt < self._attempts:
            return
        if isinstance(outcome, DiskFull):
            self._loop.call_later(FULL_DISK_RETRY_SECONDS, self.publish)
            # The only voter has the latest state without a write, so it can serve reads.
            is_current = self._raft.is_leader and self._get_applied() >= self._raft.commit_index
            if is_current and not self.published.done():
                self.published.set_result(None)
        elif isinstance(outcome, ReplicaError):
            # A member applies nothing while it receives a snapshot, whose progress it logs.
            if self._raft.state.receiving is None:
                log.warning("publishing failed", cause=str(outcome))
            self.publish()
        elif not self.published.done():
            self.published.set_result(None)

    def update_peers(self) -> None:
        """Gives the transport the current members, and schedules the exit of a removed member."""
        cluster = self._machine.cluster
        self.known_cluster = cluster
        self._traffic.retain_members(cluster.members)
        peer_urls = {member.id: member.peer_urls for member in cluster.members.values()}
        self._transport.set_peers(peer_urls, cluster.removed)
        if self._me in cluster.removed:
            self._loop.call_later(REMOVAL_GRACE_SECONDS, self.leave)
        # The change may make a command due, such as the one that sets the cluster version.
        self._scheduler.schedule_leader_tick()

    def on_removed(self) -> None:
        """Handles a peer's report that this member was removed; the entry may never arrive here."""
        self._reconfiguration.on_removed()
        self._loop.call_later(REMOVAL_GRACE_SECONDS, self._handle_removal)

    def leave(self) -> None:
        """Logs etcd's messages for a removed member, and signals that the replica has finished."""
        if not self._finished.done():
            log.error("the member has been permanently removed from the cluster")
            log.info(
                "the data-dir used by this member must be removed.",
                advice=f"move away all of {self._settings.data_dir}; the data is not in member/",
            )
            self._finished.set_result(None)

"""`ServerReplica`, the replica of the v2 and v3 stores. start.py builds one."""

import asyncio
from functools import cached_property

from vard_http._peer import Handshake, InboundConnection
from vard_http._replica import peer_clocks
from vard_http._replica.cluster.incarnation import IncarnationGuard
from vard_http._replica.peer_calls import PeerCalls
from vard_http._replica.replica import Replica
from vard_http._replica.slices import SliceScheduler
from vard_http._statemachine import (
    Cluster,
    ServerMachine,
)
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.protection import Protection
from vard_http._statemachine.v2 import Store
from vard_http._statemachine.vard_sessions import ClientCache
from vard_http._storage.history.store import SqliteKeyHistory
from vard_http._util.futures import shielded
from vard_http.raft.incarnation import IncarnationClaim


class ServerReplica(Replica[ServerMachine]):
    """A Replica of the server's state machine, with the v2 and v3 stores."""

    @property
    def store(self) -> Store:
        """Returns the v2 store."""
        return self.machine.store

    @cached_property
    def v3(self) -> V3Applier:
        """Returns the applier that owns the v3 store."""
        (applier,) = (
            applier for applier in self.machine.appliers if isinstance(applier, V3Applier)
        )
        return applier

    @cached_property
    def protection(self) -> Protection:
        settings = self.settings
        return Protection(
            self.store, self.v3, settings.unauthenticated_api, serves_v2=settings.serves_v2
        )

    @property
    def mvcc(self) -> MvccStore:
        """Returns the v3 store. A snapshot from the leader replaces it, so do not keep it."""
        return self.v3.store

    @property
    def is_standby(self) -> bool:
        """Returns whether this member's cluster is a standby.

        The flag decides only until the cluster has recorded its role.
        """
        store = self.v3.store
        return self.settings.starts_as_standby if store.standby is None else store.is_standby

    @property
    def key_history(self) -> SqliteKeyHistory:
        return self.storage.history

    @property
    def vard_clients(self) -> ClientCache:
        return self.machine.clients

    def applies_need_storage(self) -> bool:
        """Returns whether applying an entry may write to the storage.

        A standby deletes its staged rows from the disk while it applies their discarding.
        """
        return self.v3.store.revisions.staged > 0

    def request_history_flush(self) -> bool:
        """Returns whether all key history is on disk. If not, the next cycle writes it."""
        return self.storage.request_history_flush()

    def supports(self, kind: str) -> bool:
        """Returns whether every member can apply commands of this kind."""
        return self.machine.supports(kind)

    @cached_property
    def incarnation_guard(self) -> IncarnationGuard:
        return IncarnationGuard(self)

    @property
    def incarnation_id(self) -> int:
        """Returns the ID of the cluster's incarnation, or 0 until that is committed.

        A restored or forced cluster never has the ID of its origin.
        """
        own_incarnation = self.incarnation_guard.claim().incarnation
        return 0 if own_incarnation is None else own_incarnation.id

    @cached_property
    def calls(self) -> PeerCalls:
        def urls_of(member: int) -> tuple[str, ...]:
            listed = self.cluster.members.get(member)
            return () if listed is None else listed.peer_urls

        return PeerCalls(
            self.transport.http,
            self.cluster_id,
            self.me,
            lambda: self.incarnation_id,
            urls_of,
            self.transport.queries_to,
        )

    async def compare_clocks(self) -> None:
        """Keeps `peer_clocks` up to date from when this member is published, until cancelled."""
        if self.voters != (self.me,):
            self.peer_clocks.await_answers()
        await shielded(self.published)
        while True:
            peers = [member for member in self.cluster.members if member != self.me]
            is_alone = self.voters == (self.me,)
            await self.peer_clocks.compare(
                peers, self.calls.read_clock, is_alone=is_alone, learners=self.learners
            )
            await asyncio.sleep(peer_clocks.INTERVAL_SECONDS)

    @cached_property
    def _accepted(self) -> dict[tuple[int, bool], tuple[Handshake, Cluster, IncarnationClaim]]:
        """Has the last accepted handshakes, each with the membership and our claim at that time.

        The key is the member, and whether the connection is its bulk or its control connection.
        """
        return {}

    def accept_peer(self, handshake: Handshake, connection: InboundConnection) -> None:
        """Checks a peer's inbound connection, including its incarnation, and registers it.

        Every read from a peer calls this, so it repeats no check whose inputs are the same.
        """
        source = handshake.source
        cluster = self.machine.cluster
        ours = self.incarnation_guard.claim_for(handshake)
        link = (source, bool(handshake.stream))
        last = self._accepted.get(link)
        if last is not None and last[0] is handshake and last[1] is cluster and last[2] is ours:
            self.transport.register_inbound(source, handshake.urls, connection)
            return
        # This comes first: a removal in another incarnation must not make the peer drop its data.
        if handshake.cluster_id == self.cluster_id:
            self.incarnation_guard.check_peer(handshake)
        super().accept_peer(handshake, connection)
        if source in cluster.members and not handshake.is_offer:
            self._accepted[link] = (handshake, cluster, ours)

    def start(self) -> None:
        self.transport.register_claim(self.incarnation_guard.claim)
        self.quorum_check.register_calls(self.calls)
        super().start()

    async def stop(self) -> None:
        self.slices.close()  # A read of the member's own would outlast the storage.
        await super().stop()

    @cached_property
    def slices(self) -> SliceScheduler:
        """Runs all long reads of the v3 store, whichever API has asked for them."""
        return SliceScheduler(self.disk.read_rows, self.clock.monotonic, self.disk.offload)

"""The cluster's side: reports, and the leader's steps of a replacement.

1. The successor is added as a learner, beside the old ID. If the old ID went first, a crash would
   leave a state that looks like an operator's removal.
2. The old ID is removed.
3. The successor is promoted once it has caught up.

Each step follows from the membership alone (`_replica.cluster.succession`), so any leader
continues.
"""

import asyncio
import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import msgspec

from vard_http import __version__
from vard_http._api.common.request import CONTENT_JSON, Response, plain_error
from vard_http._api.http.metrics import family
from vard_http._config.identity import format_id
from vard_http._rejoin.reading import digests, list_member
from vard_http._rejoin.report import BOOTSTRAP_TERM, ListedMember, NoReport, Query, Report
from vard_http._rejoin.survey import REPORTS, survey
from vard_http._replica import MembershipError, ReplicaError, ServerReplica
from vard_http._replica.cluster.join import SslContextFactory
from vard_http._replica.cluster.logged import read_logged
from vard_http._replica.cluster.succession import predecessors, rejoining
from vard_http._statemachine import MemberRecord
from vard_http._storage.etcd_origin import Origin
from vard_http._util.logger import Logger
from vard_http.raft import Raft

if TYPE_CHECKING:
    from prometheus_client import Metric

log = Logger("rejoin")

CHECK_INTERVAL_SECONDS: Final = 0.25
TIMEOUT_SECONDS: Final = 5.0

CATCH_UP_ELECTION_TIMEOUTS: Final = 2
"""A learner that is less than this far behind the leader may vote (thesis 4.2.1)."""


async def start_from_snapshot(replica: ServerReplica, raft: Raft, member: int) -> None:
    """Makes the leader send `member` a snapshot, and first takes one if there is none.

    A replay of the log takes as long as its Txns took, and never catches up under load.
    """
    with contextlib.suppress(TimeoutError):  # The disk may have no space for one.
        async with asyncio.timeout(TIMEOUT_SECONDS):
            while not raft.snapshot_index:
                replica.disk.request_snapshot(replica.applied)
                await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            raft.restart_snapshot_transfer(member)
            replica.scheduler.schedule()


class _Duplicate(MembershipError):
    """Rejects a second process that has a running member's settings. See `Report.is_duplicate`."""


class Supervisor:
    """Reports this member's view to its peers, and replaces members that have lost their data.

    Every member reports. It replaces others only if it `replaces_members` and leads.
    """

    def __init__(
        self,
        replica: ServerReplica,
        raft: Raft,
        *,
        replaces_members: bool,
        make_context: SslContextFactory | None = None,
        has_force_flag: bool = False,
        origin: Origin | None = None,
    ) -> None:
        """Starts without any recorded acknowledgements.

        Without `make_context`, it does not check who asks for a replacement.
        """
        self._make_context = make_context
        self._has_force_flag = has_force_flag
        self._origin = origin or {}
        self._replica = replica
        self._raft = raft
        self._reconfiguration = replica.reconfiguration
        self._replaces_members = replaces_members
        self._acknowledged: dict[int, int] = {}
        """Outlives this member's leadership, but not its process."""

    async def handle(self, body: bytes) -> Response:
        """Serves `report.PATH` on the peer port."""
        if (query := REPORTS.decode_query(body)) is None:
            return plain_error(400, b"Bad Request")
        return Response(200, (CONTENT_JSON,), msgspec.json.encode(await self.report(query)))

    async def report(self, query: Query) -> Report:
        replica = self._replica
        rejection = ""
        is_duplicate = False
        if query.replace is not None and self._replaces_members and replica.is_leader:
            try:
                await self._check_sender(int(query.replace, 16), query.token)
                await self._reconfiguration.add_successor(int(query.replace, 16))
            except MembershipError as error:
                rejection = str(error)
                is_duplicate = isinstance(error, _Duplicate)
        is_confirmed = False
        if query.confirm and replica.is_leader:
            with contextlib.suppress(ReplicaError):
                await replica.requests.read_barrier()
                is_confirmed = replica.is_leader
        self._record_acknowledgements()
        members = read_logged(replica).members
        if is_confirmed:
            # The sender may take an ID from this list, so its addition must be committed.
            members = {id: each for id, each in members.items() if id in replica.cluster.members}
        raft_log = self._raft.state.log
        commit_index = replica.commit_index
        compared = {commit_index, *(index for index in query.compare if index < commit_index)}
        is_stalled = replica.writer.stalled_seconds() > replica.settings.election_timeout
        stored_term = raft_log.term_at(raft_log.durable_index)
        return Report(
            format_id(replica.cluster_id),
            # A member that has joined, and has an empty log, knows of an existing cluster.
            is_pristine=raft_log.last_term == BOOTSTRAP_TERM and not self._raft.snapshot_index,
            members=tuple(map(self._listed, members.values())),
            removed=frozenset(map(format_id, replica.cluster.removed)),
            is_leader=replica.is_leader,
            is_confirmed=is_confirmed,
            replaces_members=self._replaces_members,
            rejection=rejection,
            is_duplicate=is_duplicate,
            member_id=format_id(replica.me),
            last_entry=(raft_log.last_term, raft_log.last_index),
            claim=replica.incarnation_guard.claim(),
            term=replica.term,
            committed=tuple(digests(self._raft.state, compared)),
            has_force_flag=self._has_force_flag,
            cannot_store=is_stalled or replica.quota.disk_full,
            cannot_commit=replica.leadership.cannot_commit,
            stored_entry=None if stored_term is None else (stored_term, raft_log.durable_index),
            version=__version__,
            origin=self._origin,
        )

    async def _check_sender(self, lost: int, token: int) -> None:
        """Raises MembershipError unless the sender is the process at the URLs of `lost`.

        A second machine with that member's settings would otherwise win at its next restart.
        """
        member = self._replica.cluster.members.get(lost)
        if member is None or self._make_context is None:
            return
        reports = await survey([member.peer_urls], Query(), TIMEOUT_SECONDS, self._make_context)
        ((url, found),) = reports.items()
        if isinstance(found, NoReport):
            # A member behind NAT can never be reached; it has only its certificate.
            peer = self._replica.transport.peers.get(lost)
            if peer is None or not peer.is_reverse:
                raise MembershipError(
                    f"the leader cannot reach this member at {url} ({found}); if that is another"
                    " machine, stop this one; otherwise open that port, or remove this member and"
                    " add it again"
                )
        elif found.member_id == format_id(lost):
            raise _Duplicate(f"member {lost:x} is running with its data at {url}")
        elif found.members or found.token != token:
            raise MembershipError(f"another process responds at this member's URL, {url}")

    def _listed(self, member: MemberRecord) -> ListedMember:
        return list_member(member, self._replica.voters, self._acknowledged.get(member.id, 0))

    def _record_acknowledgements(self) -> None:
        # An entry that is not committed may be overwritten, so its absence proves nothing.
        for member, progress in self._raft.state.progress.items():
            index = min(progress.match_index, self._raft.commit_index)
            self._acknowledged[member] = max(index, self._acknowledged.get(member, 0))

    async def run(self) -> None:
        """Completes replacements while this member leads, until cancelled."""
        await self._replica.while_leading(self._supervise)

    async def _supervise(self) -> None:
        while True:
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            self._record_acknowledgements()
            if not self._replaces_members:
                continue
            for successor in rejoining(self._replica.cluster):
                try:
                    await self._advance(successor)
                except MembershipError as error:
                    log.warning("a step failed and will be repeated", cause=str(error))

    async def _advance(self, successor: MemberRecord) -> None:
        cluster = self._replica.cluster
        old = next(predecessors(cluster, successor), None)
        if old is not None and old in cluster.members:
            await start_from_snapshot(self._replica, self._raft, successor.id)
            await self._reconfiguration.remove_predecessor(old)
            log.warning(
                "replacing a member that has lost its data",
                name=cluster.members[old].name,
                old_id=format_id(old),
                new_id=format_id(successor.id),
            )
        elif successor.has_started and await self._catches_up(successor.id):
            await self._reconfiguration.promote(successor.id)
            log.info("a member has rejoined", name=successor.name, id=format_id(successor.id))

    async def _catches_up(self, member: int) -> bool:
        """Returns whether a learner reaches the present commit index in time, and is connected.

        etcd's rule, 90% of the entries, would pass a learner that is gigabytes behind.
        """
        target = self._raft.commit_index
        seconds = CATCH_UP_ELECTION_TIMEOUTS * self._replica.settings.election_timeout
        for _ in range(1 + int(seconds / CHECK_INTERVAL_SECONDS)):
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            self._record_acknowledgements()
            if self._acknowledged.get(member, 0) >= target:
                return self._replica.connected_since(member) is not None
        return False

    def metrics(self) -> Iterator[Metric]:
        """Yields the number of rejoins, and the members that are rejoining.

        All members derive the same values from the membership, also after a restart.
        """
        cluster = self._replica.cluster
        members = cluster.members.values()
        rejoins = sum(len([*predecessors(cluster, member)]) for member in members)
        yield family("vard_member_rejoins_total", rejoins)
        yield family(
            "vard_member_rejoining",
            {(format_id(learner.id),): 1 for learner in rejoining(cluster)},
            "member",
        )

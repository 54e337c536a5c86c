"""The cluster's side: reports, and the leader's steps of a replacement.

1. The successor is added as a learner, beside the old ID. If the old ID went first, a crash would
   leave a state that looks like an operator's removal.
2. The old ID is removed.
3. The successor is promoted once it has caught up.

Each step follows from the membership alone (`replica.cluster.succession`), so any leader continues.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

import msgspec

from vard_http.config.identity import format_id
from vard_http.httpapi.metrics import family
from vard_http.raft import NORMAL, Raft
from vard_http.rejoin.report import BOOTSTRAP_TERM, ListedMember, Query, Report
from vard_http.replica import MembershipError, ReplicaError, ServerReplica
from vard_http.replica.cluster.succession import predecessors, rejoining
from vard_http.statemachine import REQUEST_NUMBER_BYTES, Member
from vard_http.statemachine.members import attributes_path
from vard_http.statemachine.v2.command import CommandError, Set, decode
from vard_http.util.logger import Logger
from vard_http.web.request import CONTENT_JSON, Response, plain_error

if TYPE_CHECKING:
    from prometheus_client import Metric

log = Logger("rejoin")

CHECK_INTERVAL_SECONDS: Final = 0.25

CATCH_UP_ELECTION_TIMEOUTS: Final = 2
"""A learner that is less than this far behind the leader may vote (thesis 4.2.1)."""


class Supervisor:
    """Every member reports. It replaces others only if it `replaces_members` and leads."""

    def __init__(self, replica: ServerReplica, raft: Raft, *, replaces_members: bool) -> None:
        self._replica = replica
        self._raft = raft
        self._reconfiguration = replica.reconfiguration
        self._replaces_members = replaces_members
        self._acknowledged: dict[int, int] = {}
        """Outlives this member's leadership, but not its process."""

    async def handle(self, body: bytes) -> Response:
        """Serves `report.PATH` on the peer port."""
        try:
            query = msgspec.json.decode(body, type=Query)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
            return plain_error(400, b"Bad Request")
        return Response(200, (CONTENT_JSON,), msgspec.json.encode(await self.report(query)))

    async def report(self, query: Query) -> Report:
        replica = self._replica
        rejection = ""
        if query.replace is not None and self._replaces_members and replica.is_leader:
            try:
                await self._reconfiguration.add_successor(int(query.replace, 16))
            except MembershipError as error:
                rejection = str(error)
        is_confirmed = False
        if query.confirm and replica.is_leader:
            with contextlib.suppress(ReplicaError):
                await replica.read_barrier()
                is_confirmed = replica.is_leader
        self._record_acknowledgements()
        cluster = replica.cluster
        return Report(
            format_id(replica.cluster_id),
            # A member that has joined, and has an empty log, knows of an existing cluster.
            is_pristine=self._raft.state.log.last_term == BOOTSTRAP_TERM
            and not self._raft.state.snapshot.index,
            members=tuple(map(self._listed, cluster.members.values())),
            removed=frozenset(map(format_id, cluster.removed)),
            is_leader=replica.is_leader,
            is_confirmed=is_confirmed,
            replaces_members=self._replaces_members,
            rejection=rejection,
        )

    def _listed(self, member: Member) -> ListedMember:
        acknowledged = self._acknowledged.get(member.id, 0)
        has_published = bool(member.name) or self._has_unapplied_attributes(member.id)
        return ListedMember(format_id(member.id), member.peer_urls, has_published, acknowledged)

    def _has_unapplied_attributes(self, member: int) -> bool:
        """After a restart, the end of the log is not applied until there is a leader again."""
        path = attributes_path(member)
        applied = max(self._replica.applied, self._raft.state.log.offset)
        for entry in self._replica.entries_after(applied):
            if entry.kind == NORMAL and path in entry.data:
                # A client's value may contain the path too, in a command of any kind.
                with contextlib.suppress(CommandError):
                    command = decode(entry.data[REQUEST_NUMBER_BYTES:])
                    if isinstance(command, Set) and command.path == path:
                        return True
        return False

    def _record_acknowledgements(self) -> None:
        # An entry that is not committed may be overwritten, so its absence proves nothing.
        for member, progress in self._raft.state.progress.items():
            index = min(progress.match_index, self._raft.commit_index)
            self._acknowledged[member] = max(index, self._acknowledged.get(member, 0))

    async def run(self) -> None:
        """Completes replacements while this member leads, until cancelled."""
        while True:
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            self._record_acknowledgements()
            if not (self._replaces_members and self._replica.is_ready_leader):
                continue
            for successor in rejoining(self._replica.cluster):
                try:
                    await self._advance(successor)
                except MembershipError as error:
                    log.warning("a step failed and will be repeated", cause=str(error))

    async def _advance(self, successor: Member) -> None:
        cluster = self._replica.cluster
        old = next(predecessors(cluster, successor), None)
        if old is not None and old in cluster.members:
            await self._reconfiguration.remove_predecessor(old)
            log.warning(
                "replacing a member that has lost its data",
                name=cluster.members[old].name,
                old_id=format_id(old),
                new_id=format_id(successor.id),
            )
        elif successor.name and await self._catches_up(successor.id):
            await self._reconfiguration.promote(successor.id)
            log.info("a member has rejoined", name=successor.name, id=format_id(successor.id))

    async def _catches_up(self, member: int) -> bool:
        """etcd's rule, 90% of the entries, would pass a learner that is gigabytes behind."""
        target = self._raft.commit_index
        seconds = CATCH_UP_ELECTION_TIMEOUTS * self._replica.settings.election_timeout
        for _ in range(1 + int(seconds / CHECK_INTERVAL_SECONDS)):
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)
            self._record_acknowledgements()
            if self._acknowledged.get(member, 0) >= target:
                return self._replica.connected_since(member) is not None
        return False

    def metrics(self) -> Iterator[Metric]:
        """All members derive the same values from the membership, also after a restart."""
        cluster = self._replica.cluster
        members = cluster.members.values()
        rejoins = sum(len([*predecessors(cluster, member)]) for member in members)
        yield family("vard_member_rejoins_total", rejoins)
        yield family(
            "vard_member_rejoining",
            {(format_id(each.id),): 1 for each in rejoining(cluster)},
            "member",
        )

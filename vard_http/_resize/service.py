"""The cluster's side: the leader makes at most one change for each query."""

import asyncio
from pathlib import Path

import msgspec

from vard_http._api.common.request import CONTENT_JSON, Response, plain_error
from vard_http._config.urls import parse_peer_urls
from vard_http._rejoin.supervisor import start_from_snapshot
from vard_http._replica import MembershipError, ReplicaError, ServerReplica
from vard_http._replica.cluster.logged import read_logged
from vard_http._resize.decision import (
    Refuse,
    RemoveMember,
    TransferLeadership,
    members_at,
    next_step,
)
from vard_http._resize.exclusion import EXCLUSION_SECONDS, Exclusion
from vard_http._resize.messages import RESIZE, Add, Remove, Reply
from vard_http.raft import Raft


class ResizeService:
    def __init__(self, replica: ServerReplica, raft: Raft) -> None:
        self._replica = replica
        self._raft = raft
        self._changing = asyncio.Lock()
        self._exclusion = Exclusion(Path(replica.settings.data_dir))

    async def handle(self, body: bytes) -> Response:
        """Serves RESIZE on the peer port."""
        query = RESIZE.decode_query(body)
        if query is None:
            return plain_error(400, b"Bad Request")
        reply = await self.reply(query.change)
        members = self._replica.cluster.members
        listed = tuple(member.peer_urls for member in members.values())
        reply = msgspec.structs.replace(reply, members=listed)
        if me := members.get(self._replica.me):
            reply = msgspec.structs.replace(reply, own_urls=me.peer_urls)
        return Response(200, (CONTENT_JSON,), msgspec.json.encode(reply))

    async def reply(self, change: Add | Remove) -> Reply:
        async with self._changing:
            if isinstance(change, Remove):
                await self._exclusion.replace(change.leaving, self._replica.clock.time_ns())
            if not await self._leads():
                return Reply(self._is_done(change))
            try:
                if not self._is_done(change):
                    await (self._add(change) if isinstance(change, Add) else self._remove(change))
            except MembershipError as error:
                return Reply(is_done=False, is_leader=True, refusal=str(error))
            return Reply(self._is_done(change), is_leader=True)

    async def _leads(self) -> bool:
        try:
            if self._replica.is_leader:
                await self._replica.requests.read_barrier()
        except ReplicaError:
            return False
        return self._replica.is_leader

    def _is_done(self, change: Add | Remove) -> bool:
        # A change counts from the moment that it is in the log, until its reversal is applied.
        replica = self._replica
        members = [*replica.cluster.members.values()]
        if isinstance(change, Add):
            return bool(members_at(members, set(change.peer_urls)))
        return not members_at([*members, *read_logged(replica).members.values()], change.leaving)

    async def _add(self, change: Add) -> None:
        replica = self._replica
        try:
            urls = parse_peer_urls(change.peer_urls)
        except ValueError as error:
            raise MembershipError(str(error)) from None
        known = members_at(replica.cluster.members.values(), change.others)
        if all(member.id != replica.me for member in known):
            raise MembershipError("the leader is not in this member's --initial-cluster")
        if self._exclusion.covers(urls, replica.clock.time_ns()):
            raise MembershipError(
                f"`vard-http resize` has excluded this URL for {EXCLUSION_SECONDS / 60:g} minutes,"
                " or until it runs again"
            )
        for member in replica.cluster.members.values():
            if member.learner:
                raise MembershipError(f"the learner at {member.peer_urls[0]} joins first")
        added = await replica.reconfiguration.add(urls, learner=True)
        await start_from_snapshot(replica, self._raft, added.id)

    async def _remove(self, change: Remove) -> None:
        replica = self._replica
        term = replica.term
        healthy = await replica.quorum_check.caught_up_members()
        if not replica.is_leader or replica.term != term:
            raise MembershipError("the leader has changed")
        members = replica.cluster.members.values()
        match next_step(members, change.leaving, replica.me, healthy, change.kept):
            case RemoveMember(member):
                await replica.reconfiguration.remove(member)
            case TransferLeadership(member):
                await replica.leadership.transfer(member)
            case Refuse(reason):
                raise MembershipError(reason)

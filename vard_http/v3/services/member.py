"""The v3 API on a member of the cluster: what its services need of the replica."""

import asyncio
import contextlib
import functools
import gc
from collections.abc import Callable, Sequence
from typing import Any, Final

from vard_http.net.memory import MemoryBudget, Reservation
from vard_http.raft import NOBODY
from vard_http.replica import ReplicaError, ServerReplica
from vard_http.statemachine import ApplierCommand, UnsupportedByCluster
from vard_http.v3.mvcc import commands, errors
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.pending import PendingResponse
from vard_http.v3.mvcc.readers import Pause
from vard_http.v3.mvcc.rows import Busy
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.mvcc.transactions import value_ranges
from vard_http.v3.mvcc.validation import added_bytes
from vard_http.v3.mvcc.watch_hub import WatchHub
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import Message, encode
from vard_http.v3.rpc.calls import Call
from vard_http.v3.rpc.slices import SliceScheduler
from vard_http.v3.services.compaction import Compactor
from vard_http.v3.services.deferred_responses import send_deferred
from vard_http.v3.services.fastpath import FastPath, write_failure
from vard_http.v3.services.tokens import JwtTokens, SimpleTokens

LOOK_SECONDS: Final = 0.5
"""How often a member checks the size of its store."""

NEW_CHUNKS: Final = 32
"""So many more lists of keys make the garbage collector pass over all that there are."""

LARGE: Final = 8 << 10
"""Bytes of a request that count until it is applied, though its client has long gone."""

_ETCD_OVERHEAD: Final = 15
"""Bytes that etcd's own encoding of a proposal has beside the request; clients see the limit."""


_ALARMS: Final = {kind.value: kind.name for kind in pb.AlarmType}


def _tell_gathered(
    done: Callable[[commands.Response | StatusError], None], swap: bool, outcome: Any
) -> None:
    """Make a response of what `FastPath.gather` tells."""
    if type(revision := outcome) is int:
        outcome = pb.PutResponse(header=pb.ResponseHeader(revision=revision))
        if swap:
            header, put = pb.ResponseHeader(revision=revision), pb.ResponseOp(response_put=outcome)
            outcome = pb.TxnResponse(header=header, succeeded=True, responses=[put])
    done(outcome)


class MemberHost:
    """What the services need of the member they run on."""

    def __init__(
        self,
        node: ServerReplica,
        max_request: int,
        quota: int,
        memory: MemoryBudget,
    ) -> None:
        """`max_request`: bytes of a proposal; `quota`: bytes of the store."""
        self._memory = memory
        self._quota = quota
        self._raising = False
        """Whether an alarm of this member is on its way."""
        self.part = node.v3
        self._size = self.store.size
        """The store's at the last look."""
        self._chunks = self.store.revisions.chunks
        """Those that the garbage collector passes over."""
        self._node = node
        self._max_request = max_request
        self.usual = FastPath(node, quota, min(LARGE, max_request - _ETCD_OVERHEAD), self.respond)
        self._loop = asyncio.get_running_loop()
        self.slices = SliceScheduler(node.when_free, node.clock.monotonic)
        self._working = False
        self._compactor = Compactor(node, self.part)
        self.part.set_work_listener(self._on_work)
        self._look()

    def close(self) -> None:
        self._timer.cancel()
        self._compactor.close()

    @property
    def store(self) -> MvccStore:
        return self.part.store

    @property
    def hub(self) -> WatchHub:
        return self.part.hub

    @property
    def has_leader(self) -> bool:
        return self._node.leader != NOBODY

    def is_learner(self) -> bool:
        """Whether this member has no vote until it is promoted."""
        node = self._node
        me = node.cluster.members.get(node.me)
        return me is not None and me.learner

    def fill(self, header: pb.ResponseHeader) -> None:
        """Say in a header who answers."""
        header.cluster_id = self._node.cluster_id
        header.member_id = self._node.me
        header.raft_term = self._node.term

    def fill_header(self, response: Any) -> None:
        """Fill the header of a response, if it has one."""
        if response.header is not None:
            self.fill(response.header)

    def respond(self, call: Call, response: commands.Response) -> None:
        """Answer a call with what the store has made of its request."""
        if isinstance(response, PendingResponse):
            self.fill_header(response.message)
            send_deferred(call, response, self.slices)
        else:
            self.fill_header(response)
            call.respond(response)

    def header(self) -> pb.ResponseHeader:
        """That of an answer which changes no key."""
        header = pb.ResponseHeader(revision=self.store.revisions.revision)
        self.fill(header)
        return header

    def members(self) -> Sequence[pb.Member]:
        return [
            pb.Member(
                ID=member.id,
                name=member.name,
                peerURLs=member.peer_urls,
                clientURLs=member.client_urls,
                isLearner=member.learner,
            )
            for _, member in sorted(self._node.cluster.members.items())
        ]

    def status(self) -> pb.StatusResponse:
        node = self._node
        troubles = [] if self.has_leader else [errors.NO_LEADER.text]
        for kind, member in sorted(self.store.alarms.raised):
            troubles.append(f"memberID:{member} alarm:{_ALARMS.get(kind, kind)} ")
        return pb.StatusResponse(
            version=node.settings.claimed_version,
            dbSize=node.storage.file_bytes,
            leader=node.leader,
            raftIndex=node.raft.commit_index,
            raftTerm=node.term,
            raftAppliedIndex=node.applied,
            errors=troubles,
            dbSizeInUse=min(node.storage.file_bytes, node.machine.snapshot_bytes),
            isLearner=self.is_learner(),
        )

    def check_space(self, request: Message) -> None:
        """Without room for it this member raises an alarm, which stops others from writing, too."""
        size = added_bytes(request)
        if not size:
            return
        if self._node.quota.rejects(size):
            raise errors.NO_SPACE.error()
        if self.store.size + size > self._quota:
            self._raise_alarm()
            raise errors.NO_SPACE.error()

    def _raise_alarm(self) -> None:
        if self._raising:
            return

        def done(_: object) -> None:
            self._raising = False

        request = pb.AlarmRequest(
            action=pb.AlarmAction.ACTIVATE, memberID=self._node.me, alarm=pb.AlarmType.NOSPACE
        )
        with contextlib.suppress(StatusError):  # some member may not know alarms yet
            self.propose(request, "", done)
            self._raising = True

    def propose(
        self,
        request: Message,
        by: str,
        done: Callable[[commands.Response | StatusError], None],
        user: str = "",
    ) -> None:
        """`done` gets the response. Raises StatusError for what must not get into the log."""
        swap = type(request) is pb.TxnRequest and len(request.compare) == len(request.success) == 1
        if by and (swap or type(request) is pb.PutRequest):
            told = functools.partial(_tell_gathered, done, swap)
            if self.usual.gather(encode(request), by, told, swap=swap):
                return
        body = commands.encode_command(request, self._node.clock.time_ns(), by)
        most = self._max_request - _ETCD_OVERHEAD
        if len(body) > most and commands.request_size(body) > most:
            raise errors.TOO_LARGE.error()
        left = Reservation() if len(body) > LARGE else None
        if left is not None and self._memory.under_pressure:
            raise errors.TOO_MANY_REQUESTS.error()
        command = ApplierCommand(commands.KIND_V3, body)
        if (by and self.store.auth.enabled) or type(request) in commands.AUTH_AND_ALARM_REQUESTS:
            command = ApplierCommand(commands.KIND_ACCESS, commands.encode_user_command(user, body))
        if isinstance(request, pb.TxnRequest) and any(value_ranges(request)):
            # Checked here already, for as long as some member cannot check it in the log.
            self.store.check_txn(request)
            with contextlib.suppress(UnsupportedByCluster):
                self._node.machine.require_supported(commands.KIND_BOUNDED)
                command = ApplierCommand(
                    commands.KIND_BOUNDED, commands.encode_user_command(user, body)
                )

        def applied(outcome: Any) -> None:
            if left is not None:
                self._memory.release(left)
            failed = isinstance(outcome, ReplicaError)
            done(write_failure(self._node, outcome) if failed else outcome)

        try:
            self._node.propose(command, applied)
        except UnsupportedByCluster:
            raise errors.NOT_CAPABLE.error() from None
        if left is not None:
            self._memory.reserve(left, len(body), None, server_bytes=len(body))

    def read(self, done: Callable[[StatusError | None], None]) -> None:
        """Call `done` when the store may be read linearizably."""
        self.usual.confirm(done)

    def when_free(self, again: Callable[[None], None]) -> None:
        """Call `again` when what was Busy may be read."""
        self._node.when_free(again)

    def when_compacted(self, done: Callable[[], None]) -> None:
        """Call `done` once all that the compactions so far have freed is deleted."""
        self._compactor.when_done(done)

    def _on_work(self) -> None:
        self._compactor.wake()
        self.catch_up()

    def catch_up(self) -> None:
        """Send watchers that are behind their events, in slices, until nothing is left."""
        if not self._working:
            self._working = True
            self.slices.schedule(self._work)

    def _work(self) -> None:
        self._working = False
        try:
            more = self.part.catch_up()
        except Busy:
            self._working = True
            self.slices.schedule(self._work, Pause.BUSY)
            return
        if more:
            self.catch_up()

    def hear_of_sessions(self, tokens: SimpleTokens | JwtTokens) -> None:
        """Note who logs in; those from before this start have ended with the process."""

        def begun(user: str, token: str) -> None:
            if self._node.presence.published.done():
                tokens.add(self.store.auth, user, token)

        self.part.set_login_listener(begun)

    def _look(self) -> None:
        """Resume compaction, freeze new index chunks, and raise NOSPACE beyond the quota."""
        self._timer = self._loop.call_later(LOOK_SECONDS, self._look)
        self._compactor.wake()
        if self.store.revisions.chunks >= self._chunks + NEW_CHUNKS:
            # Looking through a million keys takes 100 ms, and finds nothing.
            self._chunks = self.store.revisions.chunks
            gc.collect()
            gc.freeze()
        grown, self._size = self.store.size > self._size, self.store.size
        if grown and self._size > self._quota:
            self._raise_alarm()

"""Connects the v3 services to the member on which they run.

`V3Backend` gives the services the store, linearizable reads, proposals and response headers. It
also owns the store's background work: compaction, watcher catch-up and the quota check.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

from vard_http._api.v3.backend.compaction import Compactor
from vard_http._api.v3.backend.compaction_hash import CompactionHasher
from vard_http._api.v3.backend.proposals import (
    ETCD_PROPOSAL_OVERHEAD_BYTES,
    Proposer,
)
from vard_http._api.v3.backend.quota import SpaceQuota
from vard_http._api.v3.backend.quota_recovery.monitor import ResourceMonitor
from vard_http._api.v3.backend.quota_recovery.quota import RecoveringQuota
from vard_http._api.v3.backend.watcher_sync import WatcherSyncer
from vard_http._api.v3.backend.withdrawal import is_withdrawn
from vard_http._api.v3.rpc.calls import Call
from vard_http._api.v3.rpc.long_reads import send_deferred
from vard_http._listener.memory import MemoryBudget
from vard_http._protobuf.messages import ResponseHeader
from vard_http._replica import ReplicaError, ServerReplica, await_callback
from vard_http._replica.callbacks import run_callback
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.log.commands import Outcome
from vard_http._statemachine.mvcc.reads.pending import PendingResponse
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.mvcc.watch.watch_hub import WatchHub
from vard_http._util import clocks
from vard_http._util.periods import seconds_to_next
from vard_http.raft import NOBODY

TICK_INTERVAL_SECONDS: Final = 0.5

ReadCallback = Callable[[StatusError | None], None]


class _ReadGroup(list[ReadCallback]):
    """Holds reads that wait in the replica as one, which saves a tenth of the cost of a Range."""

    def __call__(self, error: ReplicaError | None) -> None:
        callbacks = self.copy()
        self.clear()  # The backend keeps the last group, which must not keep its calls.
        for done in callbacks:
            status = (
                None if error is None else StatusError(errors.UNAVAILABLE, error.cause.decode())
            )
            run_callback(done, status)


class V3Backend:
    """Provides what the v3 services need from the local member."""

    def __init__(
        self, replica: ServerReplica, max_request_bytes: int, quota_bytes: int, memory: MemoryBudget
    ) -> None:
        """Sets up the services' access to `replica`.

        The two limits are the values of --max-request-bytes and --quota-backend-bytes.
        """
        self._replica = replica
        self._loop = asyncio.get_running_loop()
        self.applier = replica.v3
        self.protection = replica.protection
        self._starts_as_standby = replica.settings.starts_as_standby
        self._read_group = _ReadGroup()
        self.claim = replica.settings.claim
        self.slices = replica.slices
        self.memory = memory
        self.shares = memory.shares

        request_limit = max_request_bytes - ETCD_PROPOSAL_OVERHEAD_BYTES
        proposer = Proposer(replica, request_limit, memory)
        settings = replica.settings
        self._memory_limit = replica.key_memory.limit
        self._quota: SpaceQuota
        self.space_monitors: Sequence[ResourceMonitor] = ()
        if settings.recovers_from_quota:
            self._quota = RecoveringQuota(
                replica, proposer, quota_bytes, request_limit, self._memory_limit
            )
            self.space_monitors = self._quota.monitors
        else:
            self._quota = SpaceQuota(replica, proposer, quota_bytes, request_limit)
        self._compactor = Compactor(
            replica,
            self.applier,
            self._memory_limit,
            lambda: replica.key_memory.v2_bytes,
            lambda: replica.key_memory.awaits_sweep,
        )
        self.compaction_hasher = CompactionHasher(replica, self._compactor.wake)

        # These are bound methods rather than wrappers, which saves a call for each request.
        self.propose = self._quota.propose
        self.when_free = replica.writer.when_free
        self.after_slice = replica.after_slice
        self.has_space = self._quota.has_space
        self.confirm_space = self._quota.confirm_space
        self.fit = self._quota.fit
        self.catch_up = WatcherSyncer(
            self.applier,
            self.slices,
            replica.after_slice,
            lambda: replica.log_end[0] > replica.applied,
        ).wake

        self.applier.set_work_listener(self._wake_background_work)
        self._tick()

    def close(self) -> None:
        """Stops the background work."""
        self._timer.cancel()
        self._quota.close()
        self._compactor.close()
        self.compaction_hasher.close()

    @property
    def store(self) -> MvccStore:
        """Returns the current store. A snapshot from the leader replaces it, so do not keep it."""
        return self.applier.store

    @property
    def hub(self) -> WatchHub:
        return self.applier.hub

    @property
    def has_leader(self) -> bool:
        return self._replica.leader != NOBODY

    def is_withdrawn(self, call: Call) -> bool:
        """Returns whether `call` must have no further effect; see `withdrawal`."""
        return is_withdrawn(call, self._replica.leadership)

    def is_learner(self) -> bool:
        """Returns whether clients see a learner, as they do in every member of a standby."""
        replica = self._replica
        me = replica.cluster.members.get(replica.me)
        if me is not None and me.learner:
            return True
        may_be_standby = self._starts_as_standby or self.applier.store.is_standby
        return may_be_standby and replica.is_standby

    # Reads.

    def read(self, done: ReadCallback) -> None:
        """Calls `done` with None when the store may be read linearizably, or else with an error.

        As in etcd, a read fails if the leader changes meanwhile, and the client has to retry.
        """
        replica = self._replica
        if replica.reads.can_join(self._read_group, replica.clock.monotonic()):
            self._read_group.append(done)
        else:
            self._read_group = _ReadGroup([done])
            replica.requests.read(self._read_group, fail_on_leader_change=True)

    # Responses.

    def header(self) -> ResponseHeader:
        """Returns a response header with the store's current revision."""
        header = ResponseHeader(revision=self.applier.store.revisions.revision)
        self.identify(header)
        return header

    def identify(self, header: ResponseHeader) -> None:
        """Sets the cluster id, the member id and the term in `header`."""
        replica = self._replica
        header.cluster_id = replica.cluster_id
        header.member_id = replica.me
        header.raft_term = replica.term

    def fill_header(self, response: Any) -> None:
        """Completes the header of a response from the store, if it has a header."""
        if response.header is not None:
            self.identify(response.header)

    def respond(self, call: Call, response: Any) -> None:
        """Sends a Message, or a PendingResponse whose values still have to be read."""
        if type(response) is PendingResponse:
            self.fill_header(response.message)
            send_deferred(call, response, self.slices)
            return
        if response.header is not None:
            self.identify(response.header)
        call.respond(response)

    def finish(self, call: Call, outcome: Outcome) -> None:
        """Ends `call` with the outcome of its proposal."""
        call.trace.decided_at = clocks.monotonic()
        if isinstance(outcome, StatusError):
            call.end(outcome)
        else:
            self.respond(call, outcome)

    # Background work.

    async def wait_until_compacted(self) -> None:
        """Waits until the rows freed by all compactions so far have been swept."""
        await await_callback(lambda done: self._compactor.when_done(partial(done, None)))

    def _wake_background_work(self) -> None:
        self.compaction_hasher.notice_compaction()
        self._compactor.wake()
        self.catch_up()

    def _tick(self) -> None:
        self._timer = self._loop.call_later(seconds_to_next(TICK_INTERVAL_SECONDS), self._tick)
        self._memory_limit.refresh(self._replica.clock.monotonic())
        self._compactor.tick()
        self._quota.tick()

"""Mutants in the layers above the Raft core, which the simulation of real members finds."""

import asyncio
from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from vard_http._api.vard.codec import encode_not_leader
from vard_http._api.vard.requests import RequestProposer
from vard_http._replica.cycle.loop import RaftLoop
from vard_http._replica.cycle.ready_handler import ReplicaReadyHandler
from vard_http._replica.disk.snapshotter import Snapshotter
from vard_http._replica.requests.proposals import (
    COUNTER_BITS,
    PendingProposals,
    Proposals,
)
from vard_http._replica.requests.reads import ReadCallback
from vard_http._replica.requests.waiting import WaitingRequests
from vard_http._statemachine.mvcc.watch.watch_hub import WatchHub
from vard_http._statemachine.v2 import Store
from vard_http._statemachine.v2.ttl import TTLIndex
from vard_http._statemachine.v2.watch import WatcherHub
from vard_http.raft import Entry


def continue_after_a_failed_cycle(patch: pytest.MonkeyPatch) -> None:
    """The Raft loop goes on after an error."""
    patch.setattr(RaftLoop, "_fail", lambda loop, error: None)


def read_without_confirmation(patch: pytest.MonkeyPatch) -> None:
    """A linearizable read is served from the local state at once."""

    def read(requests, done: ReadCallback, fail_on_leader_change=False):
        asyncio.get_running_loop().call_soon(done, None)

    patch.setattr(WaitingRequests, "read", read)


def snapshot_later_than_its_index(patch: pytest.MonkeyPatch) -> None:
    """Entries are applied between choosing a snapshot's index and freezing its state."""

    def snapshot(self: Snapshotter, frozen: Any) -> Iterator[None]:
        meta = frozen.meta
        writer = self._storage.begin_snapshot(meta)
        yield
        yield
        for chunk in self._machine.freeze():
            writer.write(chunk)
        writer.commit()
        self._raft.snapshot_taken(meta, self._catch_up_entries)
        while self._storage.compact(meta.index - self._catch_up_entries):
            yield

    patch.setattr(Snapshotter, "_snapshot", snapshot)


def skip_v2_watchers_after_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """A v2 watcher misses the events that a leader's snapshot covers."""
    patch.setattr(WatcherHub, "notify_missed", lambda hub, event: None)


def skip_v3_watchers_after_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    """A v3 watcher counts as synced although the store was replaced."""
    patch.setattr(
        WatchHub, "switch_store", lambda hub, revisions: setattr(hub, "revisions", revisions)
    )


def expire_a_second_early(patch: pytest.MonkeyPatch) -> None:
    """A v2 key is deleted before its TTL has ended."""
    original = TTLIndex.pop_due
    patch.setattr(TTLIndex, "pop_due", lambda index, cutoff: original(index, cutoff + 10**9))


def expire_depending_on_member_id(patch: pytest.MonkeyPatch) -> None:
    """Members disagree about which keys an entry expires."""
    original = ReplicaReadyHandler.apply
    expire = Store.delete_expired

    def apply(handler: ReplicaReadyHandler, entries: Sequence[Entry]) -> None:
        late = 10**9 * (handler._raft.state.me % 2)
        patch.setattr(Store, "delete_expired", lambda store, cutoff: expire(store, cutoff - late))
        original(handler, entries)
        patch.setattr(Store, "delete_expired", expire)

    patch.setattr(ReplicaReadyHandler, "apply", apply)


def respond_twice(patch: pytest.MonkeyPatch) -> None:
    """A completed proposal stays pending, and also times out."""
    patch.setattr(PendingProposals, "pop", dict.get)


def never_time_out(patch: pytest.MonkeyPatch) -> None:
    """A request whose proposal was lost waits forever."""
    patch.setattr(WaitingRequests, "expire", lambda requests, now: None)


def number_requests_by_the_date(patch: pytest.MonkeyPatch) -> None:
    """A machine that boots with the same date reuses request IDs."""
    original = Proposals.__init__

    def initialize(self: Proposals, *arguments: Any) -> None:
        original(self, *arguments)
        first = (self._clock.time_ns() // 1_000_000 << 8) % (1 << COUNTER_BITS)
        self.pending = PendingProposals(self._raft.state.me, first)

    patch.setattr(Proposals, "__init__", initialize)


def report_not_leader_for_undecided_requests(patch: pytest.MonkeyPatch) -> None:
    """A vard client is told that nothing was applied, although its entry may still commit."""

    def leader_changed(requests: RequestProposer) -> None:
        for request in list(requests._pending):
            requests._finish(request, encode_not_leader(request.number))

    patch.setattr(RequestProposer, "_leader_changed", leader_changed)

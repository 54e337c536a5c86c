"""Faults in the node, above the core: the simulation of whole nodes finds each of them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import pytest

from tests.simulation.run import SimulationFailed, play
from tests.unit.storage.in_memory import discard_unwritten_rows_immediately
from vard_http.raft import Entry, Ready
from vard_http.replica import ServerReplica
from vard_http.replica.loop import RaftLoop
from vard_http.replica.proposals import PendingProposals, Proposals
from vard_http.replica.reads import ReadCallback
from vard_http.replica.ready_handler import ReplicaReadyHandler
from vard_http.replica.snapshotter import Snapshotter
from vard_http.replica.writer import StorageWriter, WrittenCallback
from vard_http.statemachine.vard_sessions import ClientCache
from vard_http.v2.store import Store
from vard_http.v2.store.ttl import TTLIndex
from vard_http.v2.store.watch import WatcherHub
from vard_http.v3.mvcc.watch_hub import WatchHub
from vard_http.vard.codec import encode_not_leader, encode_response
from vard_http.vard.requests import PendingRequest, RequestProposer

SEEDS = 250
MILLISECONDS = 600

Break = Callable[[pytest.MonkeyPatch], None]


def answer_before_the_thread_has_written(patch: pytest.MonkeyPatch) -> None:
    original = StorageWriter.write

    def write(writer: StorageWriter, ready: Ready, written: WrittenCallback) -> bool:
        if not ready.entries or ready.chunk is not None:
            return original(writer, ready, written)
        asyncio.get_running_loop().run_in_executor(None, writer.persist, ready)
        return True

    patch.setattr(StorageWriter, "write", write)


def go_on_after_a_failed_write(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftLoop, "_fail", lambda loop, error: None)


def read_what_is_here(patch: pytest.MonkeyPatch) -> None:
    def read(node: ServerReplica, done: ReadCallback) -> None:
        asyncio.get_running_loop().call_soon(done, None)

    patch.setattr(ServerReplica, "read", read)


def snapshot_later_than_its_index(patch: pytest.MonkeyPatch) -> None:
    def snapshot(self: Snapshotter) -> Iterator[None]:
        meta = self._raft.applied_position()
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


def keep_watchers_ignorant_of_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(WatcherHub, "notify_missed", lambda hub, event: None)


def keep_watchers_of_v3_ignorant_of_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(
        WatchHub, "switch_store", lambda hub, revisions: setattr(hub, "revisions", revisions)
    )


def expire_a_second_early(patch: pytest.MonkeyPatch) -> None:
    original = TTLIndex.pop_due
    patch.setattr(TTLIndex, "pop_due", lambda index, cutoff: original(index, cutoff + 10**9))


def expire_by_who_one_is(patch: pytest.MonkeyPatch) -> None:
    original = ReplicaReadyHandler.apply
    expire = Store.delete_expired

    def apply(execution: ReplicaReadyHandler, entries: Sequence[Entry]) -> None:
        late = 10**9 * (execution._raft.state.me % 2)
        patch.setattr(Store, "delete_expired", lambda store, cutoff: expire(store, cutoff - late))
        original(execution, entries)
        patch.setattr(Store, "delete_expired", expire)

    patch.setattr(ReplicaReadyHandler, "apply", apply)


def answer_again(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PendingProposals, "pop", dict.get)


def wait_for_ever(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftLoop, "_expire_requests", lambda loop, now: None)


def number_requests_by_the_date(patch: pytest.MonkeyPatch) -> None:
    original = Proposals.__init__

    def initialize(self: Proposals, **arguments: Any) -> None:
        original(self, **arguments)
        self.pending = PendingProposals(arguments["me"], self._clock.time_ns() // 1_000_000 << 8)

    patch.setattr(Proposals, "__init__", initialize)


def carry_out_what_was_answered(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ClientCache, "last", lambda cache, client: None)
    patch.setattr(RequestProposer, "_finish_from_cache", _answer_the_latest)


def _answer_the_latest(requests: RequestProposer, waiting: PendingRequest) -> None:
    last = requests._replica.machine.clients._last[waiting.client]
    requests._finish(waiting, encode_response(last.number, last.output))


def restore_without_the_clients(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ClientCache, "restored", lambda entries: ClientCache())


def deny_what_may_come_about(patch: pytest.MonkeyPatch) -> None:
    def leader_changed(requests: RequestProposer) -> None:
        for waiting in list(requests._pending):
            requests._finish(waiting, encode_not_leader(waiting.number))

    patch.setattr(RequestProposer, "_leader_changed", leader_changed)


FAULTS: tuple[tuple[Break, str, set[str]], ...] = (
    (answer_before_the_thread_has_written, "nodes", {"durability_order"}),
    (go_on_after_a_failed_write, "nodes-disk", {"liveness", "write_errors_are_final"}),
    (read_what_is_here, "nodes-network", {"linearizable"}),
    (snapshot_later_than_its_index, "nodes-disk", {"state_machine_safety"}),
    (keep_watchers_ignorant_of_a_snapshot, "nodes-network", {"watch_complete", "liveness"}),
    (
        keep_watchers_of_v3_ignorant_of_a_snapshot,
        "nodes-network-v3",
        {"watch_complete", "liveness"},
    ),
    (discard_unwritten_rows_immediately, "nodes-compaction-v3", {"v3_crash_consistency"}),
    (expire_a_second_early, "nodes", {"nothing_expires_early"}),
    (expire_by_who_one_is, "nodes", {"state_machine_safety"}),
    (answer_again, "nodes", {"answered_once"}),
    (wait_for_ever, "nodes-network", {"liveness"}),
    (number_requests_by_the_date, "nodes", {"state_machine_safety", "output_correct"}),
    (carry_out_what_was_answered, "nodes", {"vard_once"}),
    (restore_without_the_clients, "nodes", {"state_machine_safety", "vard_once"}),
    (deny_what_may_come_about, "nodes", {"vard_once"}),
)


@pytest.mark.parametrize(
    ("broken", "profile", "names"), FAULTS, ids=[broken.__name__ for broken, *_ in FAULTS]
)
def test_a_fault_of_the_node_is_found(
    broken: Break, profile: str, names: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    broken(monkeypatch)
    assert first_failure(profile) in names


def first_failure(profile: str) -> str | None:
    for seed in range(SEEDS):
        try:
            play(profile, seed, MILLISECONDS)
        except SimulationFailed as failure:
            return failure.name
    return None

"""Tests that plant bugs in the layers above the Raft core, and check that the simulation finds
them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import pytest

from tests.simulation.run import SimulationFailed, play
from tests.unit.storage.in_memory import discard_unwritten_rows_immediately
from vard_http.raft import Change, Entry, Ready
from vard_http.rejoin import decision
from vard_http.rejoin.report import ListedMember
from vard_http.rejoin.supervisor import Supervisor
from vard_http.replica.cluster import reconfiguration
from vard_http.replica.cluster.admission import Admission
from vard_http.replica.cycle.loop import RaftLoop
from vard_http.replica.cycle.ready_handler import ReplicaReadyHandler
from vard_http.replica.disk.snapshotter import Snapshotter
from vard_http.replica.disk.writer import StorageWriter, WrittenCallback
from vard_http.replica.requests.proposals import PendingProposals, Proposals
from vard_http.replica.requests.reads import ReadCallback
from vard_http.replica.requests.waiting import WaitingRequests
from vard_http.statemachine.mvcc.watch.watch_hub import WatchHub
from vard_http.statemachine.v2 import Store
from vard_http.statemachine.v2.ttl import TTLIndex
from vard_http.statemachine.v2.watch import WatcherHub
from vard_http.statemachine.vard_sessions import ClientCache
from vard_http.vard.codec import encode_not_leader, encode_response
from vard_http.vard.requests import PendingRequest, RequestProposer

SEEDS = 250
MILLISECONDS = 600

PlantBug = Callable[[pytest.MonkeyPatch], None]


def respond_before_the_write(patch: pytest.MonkeyPatch) -> None:
    original = StorageWriter.write

    def write(writer: StorageWriter, ready: Ready, written: WrittenCallback) -> bool:
        if not ready.entries or ready.chunk is not None:
            return original(writer, ready, written)
        asyncio.get_running_loop().run_in_executor(None, writer.persist, ready)
        return True

    patch.setattr(StorageWriter, "write", write)


def continue_after_a_failed_write(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(RaftLoop, "_fail", lambda loop, error: None)


def read_without_confirmation(patch: pytest.MonkeyPatch) -> None:
    def read(requests, done: ReadCallback, fail_on_leader_change=False):
        asyncio.get_running_loop().call_soon(done, None)

    patch.setattr(WaitingRequests, "read", read)


def snapshot_later_than_its_index(patch: pytest.MonkeyPatch) -> None:
    def snapshot(self: Snapshotter) -> Iterator[None]:
        meta = self._raft.position_at(self._get_applied())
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
    patch.setattr(WatcherHub, "notify_missed", lambda hub, event: None)


def skip_v3_watchers_after_a_snapshot(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(
        WatchHub, "switch_store", lambda hub, revisions: setattr(hub, "revisions", revisions)
    )


def expire_a_second_early(patch: pytest.MonkeyPatch) -> None:
    original = TTLIndex.pop_due
    patch.setattr(TTLIndex, "pop_due", lambda index, cutoff: original(index, cutoff + 10**9))


def expire_depending_on_member_id(patch: pytest.MonkeyPatch) -> None:
    original = ReplicaReadyHandler.apply
    expire = Store.delete_expired

    def apply(handler: ReplicaReadyHandler, entries: Sequence[Entry]) -> None:
        late = 10**9 * (handler._raft.state.me % 2)
        patch.setattr(Store, "delete_expired", lambda store, cutoff: expire(store, cutoff - late))
        original(handler, entries)
        patch.setattr(Store, "delete_expired", expire)

    patch.setattr(ReplicaReadyHandler, "apply", apply)


def respond_twice(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(PendingProposals, "pop", dict.get)


def never_time_out(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(WaitingRequests, "expire", lambda requests, now: None)


def number_requests_by_the_date(patch: pytest.MonkeyPatch) -> None:
    original = Proposals.__init__

    def initialize(self: Proposals, *arguments: Any) -> None:
        original(self, *arguments)
        self.pending._next = self._clock.time_ns() // 1_000_000 << 8

    patch.setattr(Proposals, "__init__", initialize)


def apply_repeated_vard_requests(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ClientCache, "last", lambda cache, client: None)
    patch.setattr(RequestProposer, "_finish_from_cache", _respond_with_last_output)


def _respond_with_last_output(requests: RequestProposer, request: PendingRequest) -> None:
    last = requests._replica.machine.clients._last[request.client]
    requests._finish(request, encode_response(last.number, last.output))


def restore_without_the_client_cache(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ClientCache, "restored", lambda entries: ClientCache())


def report_not_leader_for_undecided_requests(patch: pytest.MonkeyPatch) -> None:
    def leader_changed(requests: RequestProposer) -> None:
        for request in list(requests._pending):
            requests._finish(request, encode_not_leader(request.number))

    patch.setattr(RequestProposer, "_leader_changed", leader_changed)


def rejoin_under_the_old_id(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(ListedMember, "has_taken_part", False)


def forget_replacements_of_other_leaders(patch: pytest.MonkeyPatch) -> None:
    """Only the process that was asked for a replacement completes it."""
    asked = set()
    report = Supervisor.report
    advance = Supervisor._advance

    async def record(supervisor, query):
        if query.replace and supervisor._replica.is_leader:
            asked.add(supervisor)
        return await report(supervisor, query)

    async def advance_if_asked(supervisor, successor):
        if supervisor in asked:
            await advance(supervisor, successor)

    patch.setattr(Supervisor, "report", record)
    patch.setattr(Supervisor, "_advance", advance_if_asked)


def count_delivered_entries_as_applied(patch: pytest.MonkeyPatch) -> None:
    """As in 0.8, the leader promotes a learner that its member list does not have yet."""
    original = reconfiguration.missing_promotion

    def missing_promotion(cluster, configuration):
        unknown = [each for each in configuration.learners if each not in cluster.members]
        return Change("add", unknown[0]) if unknown else original(cluster, configuration)

    is_pending = property(lambda admission: admission._raft.change_pending)
    patch.setattr(Admission, "has_unapplied_change", is_pending)
    patch.setattr(reconfiguration, "missing_promotion", missing_promotion)


def join_only_under_a_leader(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(decision, "_complete_quorum", lambda voters, trusts_minority: None)


# Each row has a bug, the profile that exposes it, and the properties that it may violate first.
FAULTS: tuple[tuple[PlantBug, str, set[str]], ...] = (
    (respond_before_the_write, "nodes", {"durability_order"}),
    (continue_after_a_failed_write, "nodes", {"liveness", "write_errors_are_final"}),
    (read_without_confirmation, "nodes", {"linearizable"}),
    (
        snapshot_later_than_its_index,
        "nodes:v3=0,size=3,warm_up=600,pause=100,slow_disk,kill",
        {"state_machine_safety"},
    ),
    (
        skip_v2_watchers_after_a_snapshot,
        "nodes:size=3,v3=0,isolate,heal",
        {"watch_complete", "liveness"},
    ),
    (
        skip_v3_watchers_after_a_snapshot,
        "nodes:size=3,v3=1,isolate,heal",
        {"watch_complete", "liveness"},
    ),
    (discard_unwritten_rows_immediately, "nodes:size=1,v3=1,v3_pause=5", {"v3_crash_consistency"}),
    (expire_a_second_early, "nodes", {"nothing_expires_early"}),
    (expire_depending_on_member_id, "nodes", {"state_machine_safety"}),
    (rejoin_under_the_old_id, "nodes:size=3,v3=0,auto_rejoin=1,lose_disk", {"terms_never_go_back"}),
    (
        forget_replacements_of_other_leaders,
        "nodes:size=3,v3=0,auto_rejoin=1,lose_disk",
        {"liveness"},
    ),
    (count_delivered_entries_as_applied, "nodes", {"roles_agree", "liveness"}),
    (join_only_under_a_leader, "nodes", {"liveness"}),
    (respond_twice, "nodes", {"responded_once"}),
    (never_time_out, "nodes", {"liveness"}),
    (
        number_requests_by_the_date,
        "nodes:v3=0,no_rtc_fraction=1,kill",
        {"state_machine_safety", "output_correct"},
    ),
    (apply_repeated_vard_requests, "nodes:v3=0,kill_leader", {"vard_once"}),
    (restore_without_the_client_cache, "nodes", {"state_machine_safety", "vard_once"}),
    (
        report_not_leader_for_undecided_requests,
        "nodes:v3=0,size=3,warm_up=600,pause=100,stop,slow_disk",
        {"vard_once"},
    ),
)

KNOWN_SEEDS = {
    snapshot_later_than_its_index: 12,
    skip_v3_watchers_after_a_snapshot: 12,
    discard_unwritten_rows_immediately: 27,
    count_delivered_entries_as_applied: 99,
    report_not_leader_for_undecided_requests: 108,
}
"""These seeds expose the bugs that few seeds find. Trying them first only saves time."""


@pytest.mark.parametrize(
    ("plant_bug", "profile", "properties"),
    FAULTS,
    ids=[plant_bug.__name__ for plant_bug, *_ in FAULTS],
)
def test_the_simulation_finds_a_planted_bug(
    plant_bug: PlantBug, profile: str, properties: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    plant_bug(monkeypatch)
    assert first_failure(profile, KNOWN_SEEDS.get(plant_bug, 0)) in properties


def first_failure(profile: str, first_seed: int) -> str | None:
    """Tries all seeds, starting at `first_seed`, and returns the first violated property."""
    for seed in (*range(first_seed, SEEDS), *range(first_seed)):
        try:
            play(profile, seed, MILLISECONDS)
        except SimulationFailed as failure:
            return failure.name
    return None

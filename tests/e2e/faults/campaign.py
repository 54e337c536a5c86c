"""Runs one fault-injection campaign.

It starts a real cluster, runs clients while the nemesis injects faults, waits for the cluster to
recover, and checks the recorded history.
"""

import asyncio
import random
import shutil
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tests.e2e.faults import checks, holders, v3
from tests.e2e.faults.checks import Verdict
from tests.e2e.faults.grpc_connection import GrpcConnection
from tests.e2e.faults.history import Event, History
from tests.e2e.faults.http import Connection, NoResponse, NotSent, parsed, send_request
from tests.e2e.faults.locks import LOCK, LockClient
from tests.e2e.faults.members import Member
from tests.e2e.faults.nemesis import Nemesis, TimelineEntry
from tests.e2e.faults.shim import compiled
from tests.e2e.faults.testbed import RecoveryFailed, Testbed, state_of
from tests.e2e.faults.watching import DIRECTORIES, Watcher, retained_events
from tests.e2e.faults.workload import Client, ClientContext, RegisterClient, UniqueWriteClient
from tests.harness.clients.v3 import to_base64

RECOVERY_TIMEOUT_SECONDS: Final = 60.0
"""After the last fault, the cluster has this long for each step of its recovery."""


class Plan(Struct, frozen=True):
    """Configures a campaign. `pause` is a client's mean delay between operations, in seconds."""

    nodes: int
    seconds: float
    seed: int
    faults: Sequence[str]
    clients: int = 6
    pause: float = 0.02
    quorum_reads: bool = True
    min_faults: int = 0
    """The campaign continues beyond `seconds` until this many faults have been injected."""
    mutant: str = ""
    """Names a mutant in tests/simulated/verification/mutation/faults/leases.py for all members."""


class Report(Struct):
    """Holds a campaign's timeline, statistics and verdicts."""

    plan: Plan
    timeline: Sequence[TimelineEntry]
    operations: Mapping[str, int]
    faults: Mapping[str, int]
    skipped_faults: Sequence[str]
    network: Mapping[str, int]
    verdicts: Sequence[Verdict]

    @property
    def violated(self) -> bool:
        return any(verdict.outcome == "violated" for verdict in self.verdicts)

    @property
    def holds(self) -> bool:
        """A check that could not be decided shows nothing, so this is stricter than `violated`."""
        return all(verdict.outcome == "holds" for verdict in self.verdicts)


class ClientContexts(NamedTuple):
    """Holds the shared client state for each API."""

    v2: ClientContext
    v3: ClientContext


async def run(plan: Plan, out: Path) -> Report:
    """Runs the campaign and stores its history, timeline and logs in the directory `out`."""
    rng = random.Random(plan.seed)
    library = compiled()
    testbed = Testbed(plan.nodes, library, rng)
    for member in testbed.members:
        member.mutant = plan.mutant
    nemesis = Nemesis(testbed, plan.faults, plan.seed, shim=library is not None)
    try:
        await testbed.start()
        started = time.monotonic()
        v2_history = History()
        v3_history = History()
        contexts = ClientContexts(
            ClientContext(testbed.ports, v2_history, started, plan.pause, plan.quorum_reads),
            ClientContext(
                testbed.ports,
                v3_history,
                started,
                plan.pause,
                plan.quorum_reads,
                (GrpcConnection, Connection),
            ),
        )
        failures = await _run_workload(plan, testbed, nemesis, contexts)
        v2_history.store(out)
        v3_history.store(out / "v3")
        verdicts = await _verdicts(
            testbed, v2_history, v3_history, failures, clocks="clock" not in nemesis.counts
        )
        return Report(
            plan,
            nemesis.timeline,
            _outcomes(v2_history)
            | {f"v3 {kind}": count for kind, count in _outcomes(v3_history).items()},
            nemesis.counts,
            nemesis.skipped_faults,
            _network(testbed),
            verdicts,
        )
    finally:
        (out / "timeline.jsonl").write_bytes(
            b"".join(msgspec.json.encode(entry) + b"\n" for entry in nemesis.timeline)
        )
        for member in testbed.members:
            if (member.directory / "log").exists():
                shutil.copy(member.directory / "log", out / f"{member.name}.log")
        await testbed.close()


async def _run_workload(
    plan: Plan, testbed: Testbed, nemesis: Nemesis, contexts: ClientContexts
) -> list[str]:
    """Runs the clients and the nemesis, then waits for recovery. Returns the recovery failures."""
    since = int(max([(await state_of(peer))["etcd_index"] for peer in testbed.members])) + 1
    watchers = [
        Watcher(f"w{number}", contexts.v2, plan.seed, directory, since, streaming=number % 2 == 0)
        for directory in DIRECTORIES
        for number in (1, 2)
    ]
    watchers += (v3.RevisionWatcher(f"w{number}", contexts.v3, plan.seed) for number in (1, 2, 3))
    clients = _v2_clients(plan, contexts.v2) + _v3_clients(plan, contexts.v3)
    no_more_faults, no_more_writes, no_more_watches = (asyncio.Event() for _ in range(3))
    working = [asyncio.ensure_future(client.run(no_more_writes)) for client in clients]
    watching = [asyncio.ensure_future(watcher.run(no_more_watches)) for watcher in watchers]
    injecting = asyncio.ensure_future(nemesis.run(no_more_faults))
    failures: list[str] = []
    try:
        tasks = {injecting, *working, *watching}
        seconds = plan.seconds
        while seconds:
            ended, _ = await asyncio.wait(tasks, timeout=seconds, return_when="FIRST_EXCEPTION")
            seconds = 0 if ended or nemesis.counts.total() >= plan.min_faults else 1
        no_more_faults.set()
        try:
            await injecting
            failures += await _wait_for_recovery(testbed)
        except RecoveryFailed as error:
            failures.append(str(error))
        no_more_writes.set()
        await asyncio.gather(*working)
        if not failures:
            failures += await _revoke_all(testbed)
        if not failures:
            failures += await _wait_for_watchers(testbed, watchers)
        no_more_watches.set()
        await asyncio.gather(*watching)
    finally:
        for task in (injecting, *working, *watching):
            task.cancel()
        await asyncio.gather(injecting, *working, *watching, return_exceptions=True)
    return failures


def _v2_clients(plan: Plan, context: ClientContext) -> list[Client]:
    counts: dict[int, int] = {}
    clients: list[Client] = [
        RegisterClient(f"r{number}", context, plan.seed, counts) for number in range(plan.clients)
    ]
    clients += [UniqueWriteClient(f"p{number}", context, plan.seed) for number in range(2)]
    clients += [LockClient(f"l{number}", context, plan.seed) for number in range(3)]
    return clients


def _v3_clients(plan: Plan, context: ClientContext) -> list[Client]:
    counts: dict[int, int] = {}
    clients: list[Client] = [
        v3.Registers(f"r{number}", context, plan.seed, counts) for number in range(plan.clients)
    ]
    clients += [v3.UniqueWriter(f"p{number}", context, plan.seed) for number in range(2)]
    clients += [v3.Locks(f"l{number}", context, plan.seed) for number in range(3)]
    for role in (holders.Holder, holders.Rival):
        clients += [role(member, context, plan.seed) for member in context.ports]
    clients.append(v3.Compactor("c", context, plan.seed))
    clients.append(v3.AlarmDisarmer("a", context, plan.seed))
    return clients


async def _wait_for_recovery(testbed: Testbed) -> list[str]:
    """Waits until every member accepts a write in each API again. Returns the failures."""
    testbed.check_unexpected_exits()
    deadline = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    for member in testbed.members:
        while not await _accepts_writes(member):
            if time.monotonic() > deadline:
                return [f"{member.name} accepts no write within {RECOVERY_TIMEOUT_SECONDS:g} s"]
            await asyncio.sleep(0.05)
    return []


async def _accepts_writes(member: Member) -> bool:
    put = {"key": to_base64(f"/v3/recovered/{member.name}")}
    try:
        in_v2 = await send_request(
            member.port, "PUT", f"/v2/keys/recovered/{member.name}?value=yes"
        )
        in_v3 = await send_request(member.port, "POST", "/v3/kv/put", fields=put)
    except NotSent, NoResponse:
        return False
    return in_v2.status in (200, 201) and in_v3.status == 200


async def _revoke_all(testbed: Testbed) -> list[str]:
    """Revokes the remaining leases, so that no expiry changes the store during the checks."""
    port = testbed.members[0].port
    deadline = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    while leases := parsed(await send_request(port, "POST", "/v3/lease/leases", 30, {})).get(
        "leases"
    ):
        if time.monotonic() > deadline:
            return [f"{len(leases)} leases cannot be revoked"]
        for lease in leases:
            await send_request(port, "POST", "/v3/lease/revoke", 30, lease)
    return []


async def _wait_for_watchers(testbed: Testbed, watchers: Sequence[Watcher]) -> list[str]:
    """Waits until every watcher has seen the last event. Returns those that have not."""
    deadline = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    port = testbed.members[0].port
    late: list[str] = []
    while True:
        index = int((await state_of(testbed.members[0]))["etcd_index"])
        last = {v3.DIRECTORY: await v3.last_revision(port)}
        for name in DIRECTORIES:
            events = await retained_events(port, name, index)
            last[name] = events[-1].index if events else 0
        late = [
            f"{watcher.seen.watcher} is stuck at {watcher.seen.reached}"
            for watcher in watchers
            if watcher.seen.reached < last[watcher.seen.watcher.rpartition(" ")[2]]
        ]
        if not late or time.monotonic() > deadline:
            return late
        await asyncio.sleep(0.2)


async def _verdicts(
    testbed: Testbed,
    v2_history: History,
    v3_history: History,
    failures: Sequence[str],
    *,
    clocks: bool,
) -> list[Verdict]:
    testbed.check_unexpected_exits()
    loop = asyncio.get_running_loop()
    records = v2_history.records + v3_history.records
    verdicts = [
        await loop.run_in_executor(None, checks.registers_linearizable, records),
        checks.expect_none("the cluster recovers", failures, "every member took a write"),
        checks.expect_none("no member exits unexpectedly", testbed.unexpected_exits, "none"),
        checks.expect_none(
            "no unexpected responses",
            v2_history.unexpected_responses + v3_history.unexpected_responses,
            "none",
        ),
        _no_tracebacks(testbed),
        checks.long_holds_exclusive(v3_history.long_holds),
    ]
    if failures:
        return verdicts
    states = await _wait_for_equal_indexes(testbed)
    index = max(int(state["etcd_index"]) for state in states.values())
    port = testbed.members[0].port
    retained = {name: await retained_events(port, name, index) for name in DIRECTORIES}
    final = [event for events in retained.values() for event in events]
    hashes = {peer.name: await v3.hash_kv(peer.port) for peer in testbed.members}
    # v3 leases do not depend on the wall clock, so clock faults never affect them.
    return [
        *verdicts,
        checks.acknowledged_writes_survive(
            v2_history.unique_writes + v3_history.unique_writes,
            await read_written_keys(port)
            | await v3.read_prefix(port, "/v3/kept/", "create_revision"),
        ),
        *_check_events(v2_history, final, LOCK, clocks=clocks),
        *(
            replace(verdict, name=f"v3: {verdict.name}")
            for verdict in _check_events(v3_history, [], v3.LOCK, clocks=True)
        ),
        checks.replicas_agree(states),
        checks.hashes_agree(hashes),
    ]


def _check_events(
    history: History, final: Sequence[Event], lock: str, *, clocks: bool
) -> Iterator[Verdict]:
    """Yields the verdicts on the watches and on the lock, whose releases the watches report."""
    acknowledged = _acknowledged(history) | {hold.fence: lock for hold in history.holds}
    yield checks.watches_complete(history.watched, final, acknowledged)
    events = [*final, *(event for watch_log in history.watched for event in watch_log.events)]
    locked = {event.index: event for event in events if event.key == lock}
    # Only v3 is compacted, and its first watcher sees enough events for this check.
    gaps = history.watched[0].gaps if lock == v3.LOCK else ()
    yield checks.lock_exclusive(
        history.holds, list(locked.values()), clocks_agree=clocks, gaps=gaps
    )


def _acknowledged(history: History) -> dict[int, str]:
    """Returns the keys of all acknowledged writes, by index."""
    written = {
        record.operation.output.index: f"/{record.operation.key}"
        for record in history.records
        if record.operation.output is not None and record.operation.output.index
    }
    return written | {write.index: write.key for write in history.unique_writes if write.index}


async def _wait_for_equal_indexes(testbed: Testbed) -> dict[str, Mapping[str, Any]]:
    """Returns the members' states once their applied indexes are equal, or at the timeout."""
    deadline = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    while True:
        states: dict[str, Mapping[str, Any]] = {}
        try:
            states = {member.name: await state_of(member) for member in testbed.members}
        except NotSent, NoResponse:
            await asyncio.sleep(0.2)
        equal = len({state["raft_index"] for state in states.values()}) == 1
        if (equal and len(states) == len(testbed.members)) or time.monotonic() > deadline:
            return states
        await asyncio.sleep(0.05)


async def read_written_keys(port: int) -> dict[str, tuple[str, int]]:
    """Returns the value and createdIndex of every key that a UniqueWriteClient wrote."""
    found: dict[str, tuple[str, int]] = {}
    for directory in ("kept", "queues"):
        response = await send_request(
            port, "GET", f"/v2/keys/{directory}?recursive=true&quorum=true", 30
        )
        waiting = [parsed(response)["node"]] if response.status == 200 else []
        while waiting:
            node = waiting.pop()
            if node.get("dir"):
                waiting.extend(node.get("nodes", ()))
            else:
                found[node["key"]] = (node["value"], node["createdIndex"])
    return found


def _no_tracebacks(testbed: Testbed) -> Verdict:
    found = [
        f"{member.name}: {member.log()[offset:][:2000]}"
        for member in testbed.members
        if (offset := member.log().find("Traceback")) >= 0
    ]
    return checks.expect_none("no tracebacks in logs", found, "none")


def _outcomes(history: History) -> dict[str, int]:
    counts: Counter[str] = Counter()
    for record in history.records:
        response = record.operation.output
        counts["registers: " + _outcome(response)] += 1
    counts["unique writes: acknowledged"] = sum(1 for write in history.unique_writes if write.index)
    counts["unique writes: unknown"] = (
        len(history.unique_writes) - counts["unique writes: acknowledged"]
    )
    counts["locks: holds"] = len(history.holds)
    counts["watches: events"] = sum(len(watch_log.events) for watch_log in history.watched)
    counts["watches: reconnects"] = sum(watch_log.reconnects for watch_log in history.watched)
    return dict(counts)


def _outcome(response: Any) -> str:
    if response is None:
        return "unknown"
    return "rejected" if response.code else "done"


def _network(testbed: Testbed) -> dict[str, int]:
    links = testbed.links
    return {"frames": links.frames, "lost": links.lost}

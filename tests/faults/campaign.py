"""One campaign: cluster, clients and nemesis at work, then peace, then the verdicts."""

from __future__ import annotations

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

from tests.faults import checks, holders, v3
from tests.faults.checks import Verdict
from tests.faults.history import Event, History
from tests.faults.http import NoResponse, NotSent, parsed, send_request
from tests.faults.locks import LOCK, LockClient
from tests.faults.nemesis import Nemesis, TimelineEntry
from tests.faults.shim import compiled
from tests.faults.testbed import RecoveryFailed, Testbed, state_of
from tests.faults.watching import DIRECTORIES, Watcher, retained_events
from tests.faults.workload import Client, ClientContext, RegisterClient, UniqueWriteClient

RECOVERY_TIMEOUT_SECONDS: Final = 60.0
"""How long the cluster may take, after the last fault, to do all that it has to."""


class Plan(Struct, frozen=True):
    """What is to be done; `pause` is a client's mean rest after each operation, in seconds."""

    nodes: int
    seconds: float
    seed: int
    faults: Sequence[str]
    clients: int = 6
    pause: float = 0.02
    quorum_reads: bool = True
    min_faults: int = 0
    """It goes on beyond its `seconds` until so many have come."""
    mutant: str = ""
    """A function of `tests/verification/mutation/faults/leases.py` that breaks all members."""


class Report(Struct):
    """What was done and found."""

    plan: Plan
    timeline: Sequence[TimelineEntry]
    operations: Mapping[str, int]
    faults: Mapping[str, int]
    skipped_faults: Sequence[str]
    network: Mapping[str, int]
    verdicts: Sequence[Verdict]

    @property
    def violated(self) -> bool:
        return any(each.outcome == "violated" for each in self.verdicts)


class ClientContexts(NamedTuple):
    """Where the clients of each API work."""

    v2: ClientContext
    v3: ClientContext


async def run(plan: Plan, out: Path) -> Report:
    """Carry out the plan and leave history, timeline and logs in the directory `out`."""
    chance = random.Random(plan.seed)
    library = compiled()
    field = Testbed(plan.nodes, library, chance)
    for member in field.members:
        member.mutant = plan.mutant
    nemesis = Nemesis(field, plan.faults, plan.seed, shim=library is not None)
    try:
        await field.start()
        started = time.monotonic()
        of_v2, of_v3 = History(), History()
        sites = ClientContexts(
            ClientContext(field.ports, of_v2, started, plan.pause, plan.quorum_reads),
            ClientContext(field.ports, of_v3, started, plan.pause, plan.quorum_reads),
        )
        trouble = await _run_workload(plan, field, nemesis, sites)
        of_v2.store(out)
        of_v3.store(out / "v3")
        verdicts = await _verdicts(
            field, of_v2, of_v3, trouble, clocks="clock" not in nemesis.counts
        )
        return Report(
            plan,
            nemesis.timeline,
            _outcomes(of_v2) | {f"v3 {kind}": count for kind, count in _outcomes(of_v3).items()},
            nemesis.counts,
            nemesis.skipped_faults,
            _network(field),
            verdicts,
        )
    finally:
        (out / "timeline.jsonl").write_bytes(
            b"".join(msgspec.json.encode(deed) + b"\n" for deed in nemesis.timeline)
        )
        for member in field.members:
            if (member.directory / "log").exists():
                shutil.copy(member.directory / "log", out / f"{member.name}.log")
        await field.close()


async def _run_workload(
    plan: Plan, field: Testbed, nemesis: Nemesis, sites: ClientContexts
) -> list[str]:
    """Clients and nemesis for as long as planned, then peace; returns what did not come back."""
    since = int(max([(await state_of(each))["etcd_index"] for each in field.members])) + 1
    watchers = [
        Watcher(f"w{number}", sites.v2, plan.seed, directory, since, streaming=number % 2 == 0)
        for directory in DIRECTORIES
        for number in (1, 2)
    ]
    watchers += (v3.RevisionWatcher(f"w{number}", sites.v3, plan.seed) for number in (1, 2, 3))
    clients = _v2_clients(plan, sites.v2) + _v3_clients(plan, sites.v3)
    no_more_faults, no_more_writes, no_more_watches = (asyncio.Event() for _ in range(3))
    working = [asyncio.ensure_future(client.run(no_more_writes)) for client in clients]
    watching = [asyncio.ensure_future(watcher.run(no_more_watches)) for watcher in watchers]
    havoc = asyncio.ensure_future(nemesis.run(no_more_faults))
    trouble: list[str] = []
    try:
        tasks, seconds = {havoc, *working, *watching}, plan.seconds
        while seconds:
            ended, _ = await asyncio.wait(tasks, timeout=seconds, return_when="FIRST_EXCEPTION")
            seconds = 0 if ended or nemesis.counts.total() >= plan.min_faults else 1
        no_more_faults.set()
        try:
            await havoc
            trouble += await _wait_for_recovery(field, sites.v2)
        except RecoveryFailed as error:
            trouble.append(str(error))
        no_more_writes.set()
        await asyncio.gather(*working)
        if not trouble:
            trouble += await _revoke_all(field)
        if not trouble:
            trouble += await _wait_for_watchers(field, watchers)
        no_more_watches.set()
        await asyncio.gather(*watching)
    finally:
        for task in (havoc, *working, *watching):
            task.cancel()
        await asyncio.gather(havoc, *working, *watching, return_exceptions=True)
    return trouble


def _v2_clients(plan: Plan, site: ClientContext) -> list[Client]:
    counts: dict[int, int] = {}
    clients: list[Client] = [
        RegisterClient(f"r{number}", site, plan.seed, counts) for number in range(plan.clients)
    ]
    clients += [UniqueWriteClient(f"p{number}", site, plan.seed) for number in range(2)]
    clients += [LockClient(f"l{number}", site, plan.seed) for number in range(3)]
    return clients


def _v3_clients(plan: Plan, site: ClientContext) -> list[Client]:
    counts: dict[int, int] = {}
    clients: list[Client] = [
        v3.Registers(f"r{number}", site, plan.seed, counts) for number in range(plan.clients)
    ]
    clients += [v3.UniqueWriter(f"p{number}", site, plan.seed) for number in range(2)]
    clients += [v3.Locks(f"l{number}", site, plan.seed) for number in range(3)]
    for member in site.ports:
        clients += [holders.Holder(member, site, plan.seed), holders.Rival(member, site, plan.seed)]
    return [*clients, v3.Compactor("c", site, plan.seed)]


async def _wait_for_recovery(field: Testbed, site: ClientContext) -> list[str]:
    """After the last fault every member takes a write again."""
    field.check_unexpected_exits()
    deadline = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    for member in field.members:
        target = f"/v2/keys/peace/{member.name}?value=yes"
        while True:
            try:
                answer = await send_request(member.port, "PUT", target)
                if answer.status in (200, 201):
                    break
            except (NotSent, NoResponse):
                await asyncio.sleep(0.05)
            if time.monotonic() > deadline:
                return [f"{member.name} takes no write in {RECOVERY_TIMEOUT_SECONDS:g} s of peace"]
    return []


async def _revoke_all(field: Testbed) -> list[str]:
    """Revoke the remaining leases, so that no expiry changes the store during the verdicts."""
    port, deadline = field.members[0].port, time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    while leases := parsed(await send_request(port, "POST", "/v3/lease/leases", 30, {})).get(
        "leases"
    ):
        if time.monotonic() > deadline:
            return [f"{len(leases)} leases cannot be revoked"]
        for lease in leases:
            await send_request(port, "POST", "/v3/lease/revoke", 30, lease)
    return []


async def _wait_for_watchers(field: Testbed, watchers: Sequence[Watcher]) -> list[str]:
    """After the last write every watcher gets to the last event."""
    deadline = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    port = field.members[0].port
    late: list[str] = []
    while True:
        index = int((await state_of(field.members[0]))["etcd_index"])
        last = {v3.DIRECTORY: await v3.last_revision(port)}
        for name in DIRECTORIES:
            events = await retained_events(port, name, index)
            last[name] = events[-1].index if events else 0
        late = [
            f"{each.seen.watcher} stands at {each.seen.reached}"
            for each in watchers
            if each.seen.reached < last[each.seen.watcher.rpartition(" ")[2]]
        ]
        if not late or time.monotonic() > deadline:
            return late
        await asyncio.sleep(0.2)


async def _verdicts(
    field: Testbed, of_v2: History, of_v3: History, trouble: Sequence[str], *, clocks: bool
) -> list[Verdict]:
    field.check_unexpected_exits()
    loop = asyncio.get_running_loop()
    records = of_v2.records + of_v3.records
    verdicts = [
        await loop.run_in_executor(None, checks.registers_linearizable, records),
        checks.expect_none("the cluster comes back", trouble, "every member took a write"),
        checks.expect_none("no member ends by itself", field.unexpected_exits, "none"),
        checks.expect_none(
            "no odd answers", of_v2.unexpected_responses + of_v3.unexpected_responses, "none"
        ),
        _no_tracebacks(field),
        checks.long_holds_exclusive(of_v3.long_holds),
    ]
    if trouble:
        return verdicts
    states = await _wait_for_equal_indexes(field)
    index = max(int(state["etcd_index"]) for state in states.values())
    port = field.members[0].port
    kept = {name: await retained_events(port, name, index) for name in DIRECTORIES}
    final = [event for events in kept.values() for event in events]
    hashes = {each.name: await v3.hash_kv(each.port) for each in field.members}
    # No time of day ends a lease of v3, so its clocks always agree.
    return [
        *verdicts,
        checks.acknowledged_writes_survive(
            of_v2.unique_writes + of_v3.unique_writes,
            await read_written_keys(port)
            | await v3.read_prefix(port, "/v3/kept/", "create_revision"),
        ),
        *_check_events(of_v2, final, LOCK, clocks=clocks),
        *(
            replace(each, name=f"v3: {each.name}")
            for each in _check_events(of_v3, [], v3.LOCK, clocks=True)
        ),
        checks.replicas_agree(states),
        checks.hashes_agree(hashes),
    ]


def _check_events(
    history: History, final: Sequence[Event], lock: str, *, clocks: bool
) -> Iterator[Verdict]:
    """On watches, and on the lock, whose end they tell."""
    acknowledged = _acknowledged(history) | {hold.fence: lock for hold in history.holds}
    yield checks.watches_complete(history.watched, final, acknowledged)
    events = [*final, *(event for each in history.watched for event in each.events)]
    locked = {event.index: event for event in events if event.key == lock}
    # Only v3 is compacted; what its first watcher has seen is enough.
    gaps = history.watched[0].gaps if lock == v3.LOCK else ()
    yield checks.lock_exclusive(
        history.holds, list(locked.values()), clocks_agree=clocks, gaps=gaps
    )


def _acknowledged(history: History) -> dict[int, str]:
    """Keys of acknowledged writes by index."""
    written = {
        record.operation.output.index: f"/{record.operation.key}"
        for record in history.records
        if record.operation.output is not None and record.operation.output.index
    }
    return written | {each.index: each.key for each in history.unique_writes if each.index}


async def _wait_for_equal_indexes(field: Testbed) -> dict[str, Mapping[str, Any]]:
    """All members' states once they have applied the same entries, or after a while."""
    deadline = time.monotonic() + RECOVERY_TIMEOUT_SECONDS
    while True:
        states: dict[str, Mapping[str, Any]] = {}
        try:
            states = {member.name: await state_of(member) for member in field.members}
        except (NotSent, NoResponse):
            await asyncio.sleep(0.2)
        even = len({state["raft_index"] for state in states.values()}) == 1
        if (even and len(states) == len(field.members)) or time.monotonic() > deadline:
            return states
        await asyncio.sleep(0.05)


async def read_written_keys(port: int) -> dict[str, tuple[str, int]]:
    """All keys that were promised, with value and createdIndex."""
    found: dict[str, tuple[str, int]] = {}
    for directory in ("kept", "queues"):
        answer = await send_request(
            port, "GET", f"/v2/keys/{directory}?recursive=true&quorum=true", 30
        )
        waiting = [parsed(answer)["node"]] if answer.status == 200 else []
        while waiting:
            node = waiting.pop()
            if node.get("dir"):
                waiting.extend(node.get("nodes", ()))
            else:
                found[node["key"]] = (node["value"], node["createdIndex"])
    return found


def _no_tracebacks(field: Testbed) -> Verdict:
    found = [
        f"{member.name}: {member.log()[place:][:2000]}"
        for member in field.members
        if (place := member.log().find("Traceback")) >= 0
    ]
    return checks.expect_none("no tracebacks in logs", found, "none")


def _outcomes(history: History) -> dict[str, int]:
    counts: Counter[str] = Counter()
    for record in history.records:
        answer = record.operation.output
        counts["registers: " + _outcome(answer)] += 1
    counts["promises: acknowledged"] = sum(1 for each in history.unique_writes if each.index)
    counts["promises: unknown"] = len(history.unique_writes) - counts["promises: acknowledged"]
    counts["locks: holds"] = len(history.holds)
    counts["watches: events"] = sum(len(each.events) for each in history.watched)
    counts["watches: reconnects"] = sum(each.reconnects for each in history.watched)
    return dict(counts)


def _outcome(answer: Any) -> str:
    if answer is None:
        return "unknown"
    return "refused" if answer.code else "done"


def _network(field: Testbed) -> dict[str, int]:
    links = field.links
    return {"frames": links.frames, "lost": links.lost}

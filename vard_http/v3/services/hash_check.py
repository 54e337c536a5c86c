"""The leader compares the members' v3 data, and raises CORRUPT for those that differ.

A check has two rounds (`peer_hashes`). The first asks each connected member where its store is once
it has applied what the leader has. The second asks all for the hash of one revision, as compacted
at one revision. So neither lag nor different progress of compaction makes equal data look
different. A member that cannot answer has no part in the verdict.

| the answers | verdict |
| --- | --- |
| a majority of all voters agree | CORRUPT for each member that differs, be it leader or learner |
| no majority can agree, whatever the silent voters have | CORRUPT for member 0, as in etcd 3.5 |
| they differ, and the silent voters would decide | an error in the log; no alarm yet |
"""

import asyncio
import contextlib
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import structlog
from prometheus_client.core import Metric

from vard_http.config.identity import format_id
from vard_http.httpapi.metrics import family
from vard_http.replica import ReplicaError, ServerReplica, await_callback
from vard_http.statemachine import ApplierCommand, UnsupportedByCluster
from vard_http.v3.mvcc import commands
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.pb.messages import AlarmAction, AlarmRequest, AlarmType
from vard_http.v3.services.peer_hashes import (
    CATCH_UP_TIMEOUT_SECONDS,
    HashQuery,
    HashReply,
    NoReply,
    Unsupported,
)

log = structlog.get_logger("hashcheck")

UNKNOWN_MEMBER: Final = 0
"""The member of an alarm when there is no majority to tell which one is wrong."""

POLL_INTERVAL_SECONDS: Final = 1.0

COMPACTION_REST_SECONDS: Final = 10.0
COMPACTION_REST_FACTOR: Final = 9
"""A compaction starts a check only so long after the last: the seconds, or this times its duration.

With `peer_hashes.REST_FACTOR`, checks then take a hundredth of a member's time at most.
"""

RETRY_SECONDS: Final = (2.0, 600.0)
"""The first and the longest wait before a check is repeated that some member did not answer."""

SLOWER_FACTOR: Final = 10
SLOWEST_BYTES_PER_SECOND: Final = 4 << 20
"""Others may take so many times as long as the leader for an answer, and this on top for a hash."""

QueryMember = Callable[[HashQuery], Awaitable[HashReply]]


@dataclass(frozen=True)
class Triggers:
    """When to check. `period_seconds` of 0 means no periodic checks."""

    after_start: bool = True
    after_compaction: bool = True
    period_seconds: float = 0.0


class _State(NamedTuple):
    """What makes a check due when it changes. A start shows as a new term or a new connection."""

    term: int
    connected_since: Mapping[int, float]
    compacted: int
    alarmed: set[int]


@dataclass
class CheckResult:
    """One comparison. `fingerprints` are by member, and equal where the data are."""

    revision: int = 0
    fingerprints: dict[int, Hashable] = field(default_factory=dict)
    equal: int = 0
    """How many members agree with each other, if they are a majority or all that answered."""
    incomplete: bool = False
    """Whether it has to be repeated."""


def find_corrupt_members(
    fingerprints: Mapping[int, Hashable], voters: Collection[int]
) -> list[int] | None:
    """Return the members to raise an alarm for; None if they differ but it is too early to tell."""
    if len(set(fingerprints.values())) <= 1:
        return []
    votes = Counter(fingerprints[voter] for voter in voters if voter in fingerprints)
    usual, agreeing = votes.most_common(1)[0] if votes else (None, 0)
    majority = len(voters) // 2 + 1
    if agreeing >= majority:
        return sorted(member for member, found in fingerprints.items() if found != usual)
    silent = len(voters) - votes.total()
    return [UNKNOWN_MEMBER] if agreeing + silent < majority else None


class HashCheck:
    """Runs checks while its member leads. What is due is derived from the state at the last one."""

    def __init__(self, node: ServerReplica, ask: QueryMember, triggers: Triggers) -> None:
        self._node = node
        self._query = ask
        self._triggers = triggers
        self._last = CheckResult()
        self._seen = _State(0, {}, 0, set())
        """The state when the last check began."""
        self._last_ended_at = -math.inf
        self._last_duration = 0.0
        self._retry_seconds = 0.0

    async def run(self) -> None:
        """Check whenever that is due, until cancelled."""
        while True:
            await asyncio.sleep(POLL_INTERVAL_SECONDS)
            if not self._node.is_leader:
                self._last = CheckResult()
            elif self.is_due():
                try:
                    await self.check()
                except Exception:
                    log.exception("the members' data could not be compared")

    def metrics(self) -> Iterator[Metric]:
        """Yield the outcome of the last check; zeros on a member that does not lead."""
        last = self._last
        counts = {("equal",): last.equal, ("different",): len(last.fingerprints) - last.equal}
        yield family("vard_hash_check_members", counts, "result")
        yield family("vard_hash_check_revision", last.revision)

    def _connected(self) -> dict[int, float]:
        """Return the other members that are connected, with the time at which they did."""
        node = self._node
        others = (member for member in node.cluster.members if member != node.me)
        since = {member: node.transport.active_since(member) for member in others}
        return {member: time for member, time in since.items() if time is not None}

    def _state(self) -> _State:
        store = self._node.v3.store
        alarmed = store.alarms.members(AlarmType.CORRUPT)
        return _State(self._node.term, self._connected(), store.revisions.compacted, alarmed)

    def is_due(self) -> bool:
        """Tell whether to check now. An alarm that was disarmed counts like a start."""
        if not self._node.is_ready_leader or not self._node.v3.store.applied:
            return False
        triggers, rested = self._triggers, self._node.clock.monotonic() - self._last_ended_at
        if rested < self._last_duration:
            return False
        now, seen = self._state(), self._seen
        started = now.term != seen.term or now.connected_since != seen.connected_since
        disarmed = bool(seen.alarmed - now.alarmed)
        compaction_rest = max(COMPACTION_REST_SECONDS, COMPACTION_REST_FACTOR * self._last_duration)
        compaction = now.compacted > max(0, seen.compacted) and rested >= compaction_rest
        return (
            (triggers.after_start and (started or disarmed))
            or (triggers.after_compaction and compaction)
            or 0 < triggers.period_seconds <= rested
            or 0 < self._retry_seconds <= rested
        )

    async def check(self) -> CheckResult:
        """Compare the members that are connected, and raise the alarms that follow."""
        node, check = self._node, CheckResult()
        began, term = node.clock.monotonic(), node.term
        self._seen = self._state()
        try:
            await self._compare(check)
            if node.term == term:
                await self._evaluate(check)
                self._last = check
        finally:
            self._last_ended_at = node.clock.monotonic()
            self._last_duration = self._last_ended_at - began
        first, longest = RETRY_SECONDS
        longer = min(max(first, 2 * self._retry_seconds), longest)
        self._retry_seconds = longer if check.incomplete else 0.0
        return check

    async def _compare(self, check: CheckResult) -> None:
        node = self._node
        positions = await self._query_all(
            check, [node.me, *self._connected()], node.v3.store.applied
        )
        if len(positions) <= 1:
            return
        applied = max(one.applied for one in positions.values())
        compacted = max(one.compacted for one in positions.values())
        check.revision = max(compacted, min(one.revision for one in positions.values()))
        replies = await self._query_all(check, positions, applied, check.revision, compacted)
        # Stores that have applied the same entries must be at the same revisions, too.
        in_step = len({one.applied for one in replies.values()}) == 1
        for member, one in replies.items():
            position = (one.revision, one.compacted) if in_step else None
            check.fingerprints[member] = one.hash, position

    async def _query_all(
        self,
        check: CheckResult,
        members: Collection[int],
        applied: int,
        revision: int = 0,
        compacted: int = -1,
    ) -> dict[int, HashReply]:
        """Ask `members` at once; return the replies of those that give one."""
        node, replies = self._node, {}

        async def ask(member: int) -> None:
            question = HashQuery(node.cluster_id, member, applied, revision, compacted)
            try:
                replies[member] = await self._query(question)
            except NoReply as reason:
                check.incomplete |= not isinstance(reason, Unsupported)
                log.info("not compared", member=format_id(member), reason=str(reason))

        began = node.clock.monotonic()
        tasks = {member: asyncio.create_task(ask(member)) for member in members}
        try:
            await tasks[node.me]
            own_seconds = node.clock.monotonic() - began
            timeout = 2 * CATCH_UP_TIMEOUT_SECONDS + SLOWER_FACTOR * own_seconds
            if revision:
                timeout += node.v3.store.size / SLOWEST_BYTES_PER_SECOND
            async with asyncio.timeout(timeout):
                await asyncio.gather(*tasks.values())
        except TimeoutError:
            check.incomplete = True
            silent = [format_id(member) for member in members if member not in replies]
            log.info("not compared", member=",".join(silent), reason="no answer in time")
        finally:
            for task in tasks.values():
                task.cancel()
        return replies

    async def _evaluate(self, check: CheckResult) -> None:
        members = self._node.cluster.members
        found = {member: one for member, one in check.fingerprints.items() if member in members}
        check.fingerprints = found
        blamed = find_corrupt_members(found, self._node.raft.configuration.voters)
        if blamed is not None and UNKNOWN_MEMBER not in blamed:
            check.equal = len(found) - len(blamed)
        if blamed == []:
            if len(found) > 1:
                log.info("the members' data are equal", members=len(found), revision=check.revision)
            return
        told = {members[member].name or format_id(member): one for member, one in found.items()}
        log.error("the members' data differ", revision=check.revision, fingerprints=str(told))
        alarmed = self._node.v3.store.alarms.members(AlarmType.CORRUPT)
        # All at once, so that each is proposed in the term of the check.
        raised = await asyncio.gather(*map(self._raise_alarm, set(blamed or ()) - alarmed))
        check.incomplete |= not all(raised)

    async def _raise_alarm(self, member: int) -> bool:
        """Raise CORRUPT for `member`; return whether that has been applied."""
        node = self._node
        request = AlarmRequest(
            action=AlarmAction.ACTIVATE, memberID=member, alarm=AlarmType.CORRUPT
        )
        body = commands.encode_user_command(
            "", commands.encode_command(request, node.clock.time_ns(), "")
        )
        command = ApplierCommand(commands.KIND_ACCESS, body)
        with contextlib.suppress(ReplicaError, StatusError, UnsupportedByCluster):
            await await_callback(lambda done: node.propose_as_leader(command, done))
            log.error("CORRUPT alarm raised: see `vardctl check`", member=format_id(member))
            self._seen.alarmed.add(member)
            return True
        return False

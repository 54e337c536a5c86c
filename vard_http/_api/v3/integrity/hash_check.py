"""Makes the leader compare the members' v3 data, and raise CORRUPT if they differ.

A check has two rounds of queries (`peer_hashes`). The first gets each connected member's position
once it has applied as much as the leader. The second gets the hashes for one common revision and
one common compaction revision. Neither lag nor compaction progress can therefore make equal data
look different. A member that does not reply is left out of the verdict.

| replies | verdict |
| --- | --- |
| a majority of all voters agree | CORRUPT for each member that differs, even leader or learner |
| no majority is possible, even with the silent voters | CORRUPT for member 0, as in etcd 3.5 |
| they differ, and the silent voters would decide | an error is logged, but no alarm yet |
"""

import asyncio
import contextlib
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Hashable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, NamedTuple

from vard_http._api.http.metrics import family
from vard_http._api.v3.integrity.peer_hashes import (
    CATCH_UP_TIMEOUT_SECONDS,
    HashQuery,
    HashReply,
    NoReply,
)
from vard_http._config.identity import format_id
from vard_http._protobuf.messages import AlarmAction, AlarmRequest, AlarmType
from vard_http._replica import ReplicaError, ServerReplica, await_callback
from vard_http._statemachine import ApplierCommand, UnsupportedByCluster
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.log import commands
from vard_http._util.backoff import Backoff
from vard_http._util.logger import Logger
from vard_http._util.periods import next_period

if TYPE_CHECKING:
    from prometheus_client import Metric

log = Logger("hashcheck")

UNKNOWN_MEMBER: Final = 0
"""An alarm names this member id if no majority shows which member is wrong."""

POLL_INTERVAL_SECONDS: Final = 1.0

COMPACTION_REST_FACTOR: Final = 9
"""A compaction triggers a check only after a pause since the previous check.

The pause is the longer of --compact-hash-check-time and this multiple of that check's duration.
Together with `peer_hashes.REST_FACTOR`, this limits checks to 1% of a member's time.
"""

RETRY_SECONDS: Final = (2.0, 600.0)
"""An incomplete check is retried with exponential backoff between these two delays."""

SLOWER_FACTOR: Final = 10
SLOWEST_BYTES_PER_SECOND: Final = 4 << 20
"""A peer may take SLOWER_FACTOR times as long as the leader, plus time to hash at this rate."""

QueryMember = Callable[[HashQuery], Awaitable[HashReply]]


@dataclass(frozen=True)
class Triggers:
    """Configures when checks run. A `period_seconds` of 0 disables periodic checks."""

    after_start: bool = True
    after_compaction: bool = True
    period_seconds: float = 0.0
    compaction_rest_seconds: float = 10.0
    """A compaction triggers a check no sooner than this after the previous check."""


class _State(NamedTuple):
    """Holds the values whose change triggers a check.

    A restart of a member shows as a new term or a new connection.
    """

    term: int
    connected_since: Mapping[int, float]
    compacted: int
    alarmed: set[int]


@dataclass
class CheckResult:
    """Holds the outcome of one check. Members with equal data have equal `fingerprints`."""

    revision: int = 0
    fingerprints: dict[int, Hashable] = field(default_factory=dict)
    equal: int = 0
    """This many members agree, provided that they are a majority or all that replied."""
    incomplete: bool = False
    """True if the check must be retried."""


def find_corrupt_members(
    fingerprints: Mapping[int, Hashable], voters: Collection[int]
) -> list[int] | None:
    """Returns the members to raise an alarm for, or None if silent voters would decide that."""
    if len(set(fingerprints.values())) <= 1:
        return []
    votes = Counter(fingerprints[voter] for voter in voters if voter in fingerprints)
    most_common, agreeing = votes.most_common(1)[0] if votes else (None, 0)
    majority = len(voters) // 2 + 1
    if agreeing >= majority:
        return sorted(member for member, value in fingerprints.items() if value != most_common)
    silent = len(voters) - votes.total()
    return [UNKNOWN_MEMBER] if agreeing + silent < majority else None


class HashCheck:
    """Runs checks while this member is the leader, whenever one of the triggers fires."""

    def __init__(self, replica: ServerReplica, query: QueryMember, triggers: Triggers) -> None:
        self._replica = replica
        self._query = query
        self._triggers = triggers
        self._last = CheckResult()
        self._seen = _State(0, {}, 0, set())
        """This was the state when the last check began."""
        self._last_ended_at = -math.inf
        self._last_duration = 0.0
        self._retry = Backoff(*RETRY_SECONDS)

    async def run(self) -> None:
        """Runs a check whenever one is due, until cancelled."""
        await self._replica.while_leading(self._check_when_due)

    async def _check_when_due(self) -> None:
        try:
            while True:
                await next_period(POLL_INTERVAL_SECONDS)
                try:
                    if self.is_due():
                        await self.check()
                except Exception:
                    log.exception("hash check failed")
        finally:
            self._last = CheckResult()

    def metrics(self) -> Iterator[Metric]:
        """Yields the outcome of the last check, or zeros if this member is not the leader."""
        last = self._last
        counts = {("equal",): last.equal, ("different",): len(last.fingerprints) - last.equal}
        yield family("vard_hash_check_members", counts, "result")
        yield family("vard_hash_check_revision", last.revision)

    def _connected(self) -> dict[int, float]:
        """Returns the connected peers, each with the time at which it connected."""
        replica = self._replica
        others = (member for member in replica.cluster.members if member != replica.me)
        since = {member: replica.connected_since(member) for member in others}
        return {member: time for member, time in since.items() if time is not None}

    def _state(self) -> _State:
        store = self._replica.mvcc
        alarmed = store.alarms.members(AlarmType.CORRUPT)
        return _State(self._replica.term, self._connected(), store.revisions.compacted, alarmed)

    def is_due(self) -> bool:
        """Returns whether to check now. Disarming an alarm counts as a member's start."""
        if not self._replica.is_ready_leader or not self._replica.mvcc.applied:
            return False
        triggers = self._triggers
        idle_seconds = self._replica.clock.monotonic() - self._last_ended_at
        if idle_seconds < self._last_duration:
            return False  # Whatever triggers them, checks run at most half of the time.
        now = self._state()
        seen = self._seen
        started = now.term != seen.term or now.connected_since != seen.connected_since
        disarmed = bool(seen.alarmed - now.alarmed)
        compaction_rest = max(
            triggers.compaction_rest_seconds, COMPACTION_REST_FACTOR * self._last_duration
        )
        compaction = now.compacted > max(0, seen.compacted) and idle_seconds >= compaction_rest
        return (
            (triggers.after_start and (started or disarmed))
            or (triggers.after_compaction and compaction)
            or 0 < triggers.period_seconds <= idle_seconds
            or 0 < self._retry.seconds <= idle_seconds
        )

    async def check(self) -> CheckResult:
        """Compares the connected members, and raises the resulting alarms."""
        replica = self._replica
        check = CheckResult()
        began = replica.clock.monotonic()
        term = replica.term
        self._seen = self._state()
        try:
            await self._compare(check)
            if replica.term == term:  # A deposed leader must not raise alarms.
                await self._evaluate(check)
                self._last = check
        finally:
            self._last_ended_at = replica.clock.monotonic()
            self._last_duration = self._last_ended_at - began
        if check.incomplete:
            self._retry.increase()
        else:
            self._retry.reset()
        return check

    async def _compare(self, check: CheckResult) -> None:
        """Runs both rounds of queries, and records the fingerprints in `check`."""
        replica = self._replica
        positions = await self._query_all(
            check, [replica.me, *self._connected()], replica.mvcc.applied
        )
        if len(positions) <= 1:
            return
        applied = max(reply.applied for reply in positions.values())
        compacted = max(reply.compacted for reply in positions.values())
        check.revision = max(compacted, min(reply.revision for reply in positions.values()))
        replies = await self._query_all(check, positions, applied, check.revision, compacted)
        # Stores that have applied the same entries must be at the same revisions, too.
        same_applied = len({reply.applied for reply in replies.values()}) == 1
        for member, reply in replies.items():
            position = (reply.revision, reply.compacted) if same_applied else None
            check.fingerprints[member] = reply.hash, position

    async def _query_all(
        self,
        check: CheckResult,
        members: Collection[int],
        applied: int,
        revision: int = 0,
        compacted: int = -1,
    ) -> dict[int, HashReply]:
        """Queries `members` concurrently, and returns the replies that arrive in time."""
        replica = self._replica
        replies = {}

        async def query_member(member: int) -> None:
            query = HashQuery(replica.cluster_id, member, applied, revision, compacted)
            try:
                replies[member] = await self._query(query)
            except NoReply as reason:
                check.incomplete = True
                log.info(
                    "hash check skipped a member", member=format_id(member), reason=str(reason)
                )

        began = replica.clock.monotonic()
        tasks = {member: asyncio.create_task(query_member(member)) for member in members}
        try:
            await tasks[replica.me]
            own_seconds = replica.clock.monotonic() - began
            timeout = 2 * CATCH_UP_TIMEOUT_SECONDS + SLOWER_FACTOR * own_seconds
            if revision:
                timeout += replica.mvcc.size / SLOWEST_BYTES_PER_SECOND
            async with asyncio.timeout(timeout):
                await asyncio.gather(*tasks.values())
        except TimeoutError:
            check.incomplete = True
            silent = [format_id(member) for member in members if member not in replies]
            log.info("hash check skipped a member", member=",".join(silent), reason="timed out")
        finally:
            for task in tasks.values():
                task.cancel()
        return replies

    async def _evaluate(self, check: CheckResult) -> None:
        """Logs the verdict of `check`, and raises the alarms that are not active yet."""
        members = self._replica.cluster.members
        fingerprints = {
            member: value for member, value in check.fingerprints.items() if member in members
        }
        check.fingerprints = fingerprints
        corrupt = find_corrupt_members(fingerprints, self._replica.voters)
        if corrupt is not None and UNKNOWN_MEMBER not in corrupt:
            check.equal = len(fingerprints) - len(corrupt)
        if corrupt == []:
            if len(fingerprints) > 1:
                log.info("hash check passed", members=len(fingerprints), revision=check.revision)
            return
        by_name = {
            members[member].name or format_id(member): value
            for member, value in fingerprints.items()
        }
        log.error(
            "hash check found different data", revision=check.revision, fingerprints=str(by_name)
        )
        alarmed = self._replica.mvcc.alarms.members(AlarmType.CORRUPT)
        # The alarms are proposed concurrently, so that all of them fall in the term of the check.
        raised = await asyncio.gather(*map(self._raise_alarm, set(corrupt or ()) - alarmed))
        check.incomplete |= not all(raised)

    async def _raise_alarm(self, member: int) -> bool:
        """Raises CORRUPT for `member`, and returns whether the alarm was applied."""
        replica = self._replica
        request = AlarmRequest(
            action=AlarmAction.ACTIVATE, memberID=member, alarm=AlarmType.CORRUPT
        )
        body = commands.encode_command(request, replica.clock.time_ns(), "")
        command = ApplierCommand(commands.KIND_ACCESS, commands.encode_user_command("", body))
        with contextlib.suppress(ReplicaError, StatusError, UnsupportedByCluster):
            await await_callback(lambda done: replica.proposals.propose_as_leader(command, done))
            log.error("CORRUPT alarm raised: see `vardctl check`", member=format_id(member))
            self._seen.alarmed.add(member)
            return True
        return False

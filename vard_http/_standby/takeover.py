"""The operator's actions, on the leader. They only move the phase; `fence` does what it demands."""

import asyncio
import contextlib
import math
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from msgspec.structs import replace

from vard_http._dial.grpc import CallFailed
from vard_http._standby import preconditions
from vard_http._standby.errors import Diverged, Interrupted, Postponed, Refused, Replaced
from vard_http._standby.fence import Fence, abort
from vard_http._standby.follower import describe, stop_following
from vard_http._standby.liveness import NOT_RESPONDING, Liveness, survey
from vard_http._standby.local import TRANSIENT_ERRORS, LocalCopy
from vard_http._standby.member_settings import MemberSettings
from vard_http._standby.messages import (
    ABORTED_BY_OPERATOR,
    STANDBY_ACTIONS,
    START_SOURCE,
    UNWATCHED,
    AbortReason,
    Query,
    Status,
)
from vard_http._standby.phases import FENCED
from vard_http._standby.planning import Assessment, assess
from vard_http._standby.reconciler import Reconciler
from vard_http._standby.source import Source, SourceConnection
from vard_http._standby.status import status_of
from vard_http._standby.supervision import can_abort
from vard_http._standby.tasks import first_of, now
from vard_http._standby.verification import is_cheap_to_hash, verify, verify_keys
from vard_http._statemachine.bump import MAX_COUNTER, clock_offset, counter_after_restore
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.state import Phase
from vard_http._util import system
from vard_http._util.logger import Logger

log = Logger("standby")

SHUTDOWN_SECONDS: Final = 15.0
"""A stopping etcd closes its client port first, and serves its open streams for about 7 s more.

Its peer port closes last. If that cannot be seen, the promotion waits this long instead.
"""

COMPARISON_VALID_SECONDS: Final = 600.0
"""A check does not compare the keys of a large store again if that was done this recently."""

_PREPARATION_VALID_SECONDS: Final = 10.0
"""A "fence" that follows a "prepare" this soon does not repeat its work."""

_CONNECT_SECONDS: Final = 5.0
"""A check waits this long for a new leader or a new connection to follow the source."""


class Takeover:
    def __init__(
        self, local: LocalCopy, source: Source, quota_bytes: int, own: MemberSettings | None = None
    ) -> None:
        self._local = local
        self._source = source
        self._quota_bytes = quota_bytes
        self._own = own
        self._assessment: Assessment | None = None
        self._prepared_at = -math.inf
        self._closed_since: float | None = None

    async def answer(self, query: Query) -> Status:
        """Performs the action, and returns the status with its results."""
        waiting_for = "" if query.action == "status" else await self.perform(query)
        local = self._local
        status = replace(status_of(local.replica, local.progress), waiting_for=waiting_for)
        if (
            query.action != "check"
            or local.state.phase is not Phase.FOLLOWING
            or not self._assessment
        ):
            return status
        plan, warnings, seconds = self._assessment
        if not (plan.sees_peer_ports or query.source_isolated):
            seconds += SHUTDOWN_SECONDS
            reason = "the standby cannot reach the source's peer ports"
            warnings = [*warnings, f"the pause is {SHUTDOWN_SECONDS:g} s longer because {reason}"]
        if AbortReason(status.abort_reason).has_changed_accounts:
            warnings = [*warnings, f"the last takeover was aborted: {status.abort_reason}"]
        return replace(status, warnings=warnings, pause_seconds=round(seconds, 3))

    async def perform(self, query: Query) -> str:
        """Returns what "finish" still waits for. Raises Refused and Interrupted."""
        try:
            await self._local.replica.requests.read_barrier()
            try:
                return await self._perform(query)
            except Replaced as error:
                raise Refused(str(error)) from None  # The follower asks the other members.
            except Diverged as error:
                await stop_following(self._local, error)
                raise Refused(f"{error}; see `vardctl standby status`") from None
        except Postponed as error:
            raise Refused(f"the passwords cannot be copied: {error}; {error.remedy}") from None
        except TRANSIENT_ERRORS as error:
            raise Interrupted(describe(error)) from None

    async def _perform(self, query: Query) -> str:
        match query.action, self._local.state.phase:
            case action, Phase.PROMOTED if action in STANDBY_ACTIONS:
                raise Refused("the cluster has been promoted")
            case _, Phase.PROMOTED:
                pass
            case "check" | "fence", Phase.ABORTING:
                raise Refused("the last takeover is being aborted, which needs the source")
            case "check" | "fence", Phase.FOLLOWING:
                await self._begin(query)
            case "prepare", Phase.FOLLOWING:
                await self._while_following(self._prepare)
                self._prepared_at = now()
            case "fence", phase:
                await self._extend_deadline(query)
                if phase is Phase.DRAINED:
                    await self._recheck_fence()
            case "finish", Phase.DRAINED:
                return await self._finish(query)
            case "abort", _:
                await self._abort()
            case "check-force" | "force", _:
                await self._force(query)
            case "pause" | "verify" | "hash", _ if self._local.is_in_takeover:
                raise Refused("a takeover is in progress")
            case "pause", _:
                preconditions.check_upgraded(self._local)
                await self._local.update(Phase.FOLLOWING, is_paused=True)
            case "verify", _:
                await self._while_following(partial(self._verify, valid_seconds=0))
            case "hash", _:
                await self._while_following(partial(verify, self._local))
            case "resume", _:
                await self._resume()
        return ""

    async def _begin(self, query: Query) -> None:
        local = self._local
        preconditions.check_upgraded(local)
        if not query.accept_accounts:
            preconditions.check_accounts(local)
        attempt = local.state.attempt
        self._assessment = assessment = await self._while_following(partial(self._assess, query))
        if local.progress.hash_problem:
            raise Refused(local.progress.hash_problem)
        preconditions.check_standby(local, self._quota_bytes)
        if query.action == "fence":
            if attempt != local.state.attempt:
                raise Refused("the takeover was aborted before it had fenced the source")
            self._closed_since = None
            plan = assessment.plan
            await local.transition(to=Phase.FENCING, only_from=(Phase.FOLLOWING,), plan=plan)

    async def _prepare(self, connection: SourceConnection) -> None:
        """Does all that takes long while the source still accepts writes."""
        await self._verify(connection, valid_seconds=COMPARISON_VALID_SECONDS)
        await Reconciler(self._local, connection).copy_leases(all_ttls=True)

    async def _assess(self, query: Query, connection: SourceConnection) -> Assessment:
        local = self._local
        preconditions.check_standby(local, self._quota_bytes)
        reconciler = Reconciler(local, connection)
        if query.action == "check":
            await reconciler.copy_accounts()
            assessment = await assess(local, connection, query, self._own)
            await self._verify(connection, valid_seconds=COMPARISON_VALID_SECONDS)
            return assessment
        # A dry run reports what is quick to find first. A fence needs that to be current.
        if now() - self._prepared_at > _PREPARATION_VALID_SECONDS:
            await self._prepare(connection)
        self._prepared_at = -math.inf
        await reconciler.copy_accounts()
        await reconciler.copy_leases()
        return await assess(local, connection, query, self._own)

    async def _verify(self, connection: SourceConnection, *, valid_seconds: float) -> None:
        if await is_cheap_to_hash(self._local, connection):
            await verify(self._local, connection)
        else:
            await verify_keys(self._local, connection, valid_seconds=valid_seconds)

    async def _while_following[T](self, work: Callable[[SourceConnection], Awaitable[T]]) -> T:
        """Runs `work` on the followed member, and cancels it if the following ends.

        An abort refuses it, or else `vardctl` would go on to fence and stop the source.
        """
        local = self._local
        attempt = local.state.attempt
        results = []

        def is_aborted() -> bool:
            return attempt != local.state.attempt and local.state.phase not in FENCED

        def is_halted() -> bool:
            return bool(local.state.stop_reason) or local.state.is_paused or local.is_in_takeover

        def is_interrupted() -> bool:
            return is_halted() or bool(local.progress.problem) or not local.is_leading

        async def run() -> None:
            async with self._source.connect(local.progress.url) as connection:
                await local.observe(connection)
                results.append(await work(connection))

        has_settled = local.until(lambda: is_halted() or not local.progress.problem)
        await first_of(has_settled, asyncio.sleep(_CONNECT_SECONDS))
        preconditions.check_following(local)
        await first_of(run(), local.until(lambda: is_interrupted() or is_aborted()))
        if is_aborted():
            raise Refused(ABORTED_BY_OPERATOR)
        if not results:
            raise Interrupted("following was interrupted during the checks")
        return results[0]

    async def _extend_deadline(self, query: Query) -> None:
        local = self._local
        if local.is_upgraded:
            deadline_ns = local.now_ns() + query.wait_ns
            await local.update(*FENCED, wait_ns=query.wait_ns, deadline_ns=deadline_ns)

    async def _recheck_fence(self) -> None:
        """Checks again that the source is fenced and drained, before `vardctl` has it stopped.

        If that is impossible, an unbroken watch still lets a stop be completed.
        """
        self._closed_since = None
        self._local.progress.fence_watch.record_new_run(system.seconds_since_boot())
        for url in self._source.urls_in(self._local.state):
            with contextlib.suppress(CallFailed):
                async with self._source.connect(url) as connection:
                    if self._local.state.phase is Phase.DRAINED:
                        reconciler = Reconciler(self._local, connection)
                        await Fence(self._local, connection, reconciler).advance()
                    return
        self._require_unbroken_watch()

    def _require_unbroken_watch(self, *, silence_is_stop: bool = False) -> None:
        watch = self._local.progress.fence_watch
        if not watch.is_unbroken(system.seconds_since_boot(), silence_is_stop=silence_is_stop):
            raise Refused(f"{UNWATCHED}: {START_SOURCE}")

    async def _finish(self, query: Query) -> str:
        local = self._local
        if not query.wait_seconds and local.state.deadline_ns - local.now_ns() < query.wait_ns / 2:
            await self._extend_deadline(query)
        state = local.state
        if state.phase is not Phase.DRAINED:
            return ""
        find = self._find_running if query.source_isolated else self._find_unstopped
        waiting_for = await find()
        if max(local.revision, local.progress.source_revision) != state.drained_revision:
            await abort(local, "the source accepted a write in spite of the fence")
        elif not waiting_for:
            self._require_unbroken_watch(silence_is_stop=query.source_isolated)
            await local.propose(commands.Promote(state.drained_revision, state.serial))
            log.info("promoted", revision=state.drained_revision)
        return waiting_for

    async def _find_running(self) -> str:
        """Returns a sentence about a member of the source that responds, if there is one."""
        liveness, reason = await survey(self._local, self._source)
        return "" if liveness in NOT_RESPONDING else reason

    async def _find_unstopped(self) -> str:
        """Returns why the source does not count as stopped, or "" if it does.

        It is stricter than `_find_running`: it needs evidence that every process has ended.
        """
        if not self._local.state.stop_urls:
            raise Refused("this takeover was started with --source-isolated, and needs it again")
        liveness, reason = await survey(self._local, self._source, known_urls_only=True)
        if liveness is not Liveness.STOPPING:
            self._closed_since = None
            return reason
        self._closed_since = self._closed_since or now()
        return "" if now() - self._closed_since >= SHUTDOWN_SECONDS else reason

    async def _abort(self) -> None:
        await self._local.skip_attempt()
        if not await can_abort(self._local, self._source):
            self._require_unbroken_watch()
            raise Refused(
                "the source is stopped or cannot be reached: finish with `vardctl standby"
                " takeover`, or start the source and abort again"
            )
        await abort(self._local, ABORTED_BY_OPERATOR)

    async def _force(self, query: Query) -> None:
        local = self._local
        if running := await self._find_running():
            raise Refused(f"{running}: use `vardctl standby takeover`, or stop it first")
        if not local.state.is_seeded:
            raise Refused("the standby has never had a complete copy")
        highest = max(local.revision, local.progress.source_revision)
        bump_to = highest + query.bump_revision
        if bump_to > MAX_COUNTER:
            raise Refused(f"--bump-revision is too large: a revision's limit is {MAX_COUNTER}")
        if (offset := clock_offset(query.bump_revision)) is not None:
            # Like a restore, it continues at the clock's value, so that a later one is above it.
            median_ns = local.replica.peer_clocks.median(local.now_ns())
            bump_to = counter_after_restore(highest, median_ns, offset)
        if query.action == "force":
            await local.set_fence_source_from(local.revision)
            copied = local.revision
            await local.propose(commands.Promote(copied, local.state.serial, bump_to))
            log.warning("promoted by force", copied_revision=copied, revision=bump_to)

    async def _resume(self) -> None:
        self._local.governor.end_backoff()
        await self._local.update(is_paused=False)
        if self._local.state.stop_reason:
            await self._compare_again()

    async def _compare_again(self) -> None:
        """Forgets why the following has stopped, the last verification and the source's term.

        Without a known term, the next session compares everything before it copies.
        """
        progress = self._local.progress
        progress.forget_samples()
        progress.problem = "the standby is being compared with the source"
        await self._local.update(
            stop_reason="", different_keys=(), source_term=0, verified_revision=0, verified_at_ns=0
        )

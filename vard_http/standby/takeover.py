"""The operator's actions, on the leader. They only move the phase; `fence` does what it demands."""

import asyncio
import contextlib
import time
from typing import Final

from vard_http.backup.bump import MAX_REVISION
from vard_http.dial.grpc import CallFailed
from vard_http.standby import preconditions
from vard_http.standby.errors import Diverged, Interrupted, Refused
from vard_http.standby.fence import Fence, abort
from vard_http.standby.follower import TRANSIENT_ERRORS, describe, stop_following
from vard_http.standby.local import LocalCopy
from vard_http.standby.messages import Query
from vard_http.standby.probing import probe_all, refuses_peers
from vard_http.standby.reconciler import Reconciler
from vard_http.standby.source import Source
from vard_http.standby.tasks import all_of, first_of
from vard_http.standby.verification import verify
from vard_http.statemachine.mvcc.standby import commands
from vard_http.statemachine.mvcc.standby.state import Phase
from vard_http.util.logger import Logger

log = Logger("standby")

SHUTDOWN_SECONDS: Final = 15.0
"""A stopping etcd closes its client port first, and serves its open streams for about 7 s more.

Its peer port closes last. If that cannot be seen, the promotion waits this long instead.
"""

HASH_VALID_SECONDS: Final = 60.0
"""The hashes are compared again if the fence comes later than this after the check."""

_CONNECT_SECONDS: Final = 5.0
"""A check waits this long for a new leader or a new connection to follow the source."""


class Takeover:
    def __init__(self, local: LocalCopy, source: Source, quota_bytes: int) -> None:
        self._local = local
        self._source = source
        self._quota_bytes = quota_bytes
        self._hash_valid_until = 0.0
        self._closed_since: float | None = None

    async def perform(self, query: Query) -> str:
        """Returns what "finish" still waits for. Raises Refused and Interrupted."""
        try:
            await self._local.replica.read_barrier()
            try:
                return await self._perform(query)
            except Diverged as error:
                await stop_following(self._local, error)
                raise Refused(f"{error}; see `vardctl standby status`") from None
        except TRANSIENT_ERRORS as error:
            raise Interrupted(describe(error)) from None

    async def _perform(self, query: Query) -> str:
        match query.action, self._local.state.phase:
            case "abort" | "resume", Phase.PROMOTED:
                raise Refused("the cluster has been promoted")
            case _, Phase.PROMOTED:
                pass
            case "check" | "fence", Phase.ABORTING:
                raise Refused("the last takeover is being aborted, which needs the source")
            case "check" | "fence", Phase.FOLLOWING:
                await self._begin(query)
            case "fence", Phase.DRAINED:
                await self._recheck_fence(is_isolated=query.source_isolated)
            case "finish", Phase.DRAINED:
                return await self._finish(is_isolated=query.source_isolated)
            case "abort", _:
                await self._abort()
            case "check-force" | "force", _:
                await self._force(query)
            case "resume", _ if self._local.state.stop_reason:
                await self._resume()
        return ""

    async def _begin(self, query: Query) -> None:
        local = self._local
        source = self._source
        progress = local.progress
        has_settled = local.until(lambda: bool(local.state.stop_reason) or not progress.problem)
        await first_of(has_settled, asyncio.sleep(_CONNECT_SECONDS))
        preconditions.check_standby(local, self._quota_bytes)
        attempt = local.state.attempt
        async with source.connect(progress.url) as connection:
            await local.observe(connection)
            await preconditions.check_alarms(connection)
            members = await connection.members()
            urls = [*source.urls, *(url for member in members for url in member.client_urls)]
            probes = await probe_all(source, urls)
            stop_urls = (
                () if query.source_isolated else preconditions.find_stop_urls(members, probes)
            )
            reached = [each.url for each in probes if each.cluster_id == local.state.source_id]
            await all_of(preconditions.check_quota(source, url) for url in reached)
            await all_of(preconditions.check_agreement(connection, url) for url in reached)
            if not query.discard_v2:
                others = {each.url for each in probes if each.cluster_id} - set(reached)
                await preconditions.check_v2(source, sorted(set(urls) - others))
            if query.action == "check" or time.monotonic() > self._hash_valid_until:
                await first_of(verify(local, connection), self._fail_when_not_following())
                self._hash_valid_until = time.monotonic() + HASH_VALID_SECONDS
        sees_peer_ports = await preconditions.sees_peer_ports(members, probes)
        if progress.hash_problem:
            raise Refused(progress.hash_problem)
        preconditions.check_standby(local, self._quota_bytes)
        if query.action == "fence" and local.state.attempt == attempt:
            self._closed_since = None
            await local.update(
                Phase.FOLLOWING,
                phase=Phase.FENCING,
                attempt=attempt + 1,
                discards_v2=query.discard_v2,
                source_members=members,
                stop_urls=stop_urls,
                sees_peer_ports=sees_peer_ports,
                abort_reason="",
            )

    async def _fail_when_not_following(self) -> None:
        local = self._local
        await local.until(
            lambda: bool(local.progress.problem or local.state.stop_reason) or not local.is_leading
        )
        raise Interrupted("following was interrupted during the comparison")

    async def _recheck_fence(self, *, is_isolated: bool) -> None:
        """The fence may have been removed while the standby was down."""
        self._closed_since = None
        stop_urls = self._local.state.stop_urls
        for url in dict.fromkeys([*self._source.urls, *stop_urls]):
            with contextlib.suppress(CallFailed):
                async with self._source.connect(url) as connection:
                    if self._local.state.phase is Phase.DRAINED:
                        reconciler = Reconciler(self._local, connection)
                        await Fence(self._local, connection, reconciler).advance()
                    return
        if not is_isolated:
            # A stop that has already cost the source its quorum may be completed.
            probes = await probe_all(self._source, stop_urls)
            if 2 * sum(probe.refuses for probe in probes) < len(probes):
                raise Interrupted(
                    "the source may still serve, and its fence cannot be checked; if it is certain"
                    " that it stopped with the fence in place, give --source-isolated"
                )

    async def _finish(self, *, is_isolated: bool) -> str:
        local = self._local
        state = local.state
        waiting_for = await (self._find_running() if is_isolated else self._find_unstopped())
        if max(local.revision, local.progress.source_revision) != state.drained_revision:
            await abort(local, "the source accepted a write in spite of the fence")
        elif not waiting_for:
            await local.propose(commands.Promote(state.drained_revision, state.serial))
            log.info("promoted", revision=state.drained_revision)
        return waiting_for

    async def _find_running(self) -> str:
        """Returns a sentence about a member of the source that responds, if there is one."""
        state = self._local.state
        advertised = (url for member in state.source_members for url in member.client_urls)
        for probe in await probe_all(self._source, [*self._source.urls, *advertised]):
            # A load balancer may lead here by now. An advertised "localhost" may be anything.
            is_named = probe.url in self._source.urls or probe.cluster_id in (0, state.source_id)
            if probe.responds and is_named and probe.cluster_id != self._local.replica.cluster_id:
                return f"the source still serves at {probe.url}"
        return ""

    async def _find_unstopped(self) -> str:
        """Is stricter than `_find_running`: it needs evidence that every process has ended."""
        state = self._local.state
        if not state.stop_urls:
            raise Refused("this takeover was started with --source-isolated, and needs it again")
        for probe in await probe_all(self._source, state.stop_urls):
            if not probe.refuses:
                self._closed_since = None
                if probe.responds:
                    return f"the source still serves at {probe.url}"
                return (
                    f"{probe.url} may still serve other clients ({probe.error}); if it is certain"
                    " that it does not, give --source-isolated"
                )
        self._closed_since = self._closed_since or time.monotonic()
        if time.monotonic() - self._closed_since >= SHUTDOWN_SECONDS:
            return ""
        peer_urls = [url for member in state.source_members for url in member.peer_urls]
        is_closed = state.sees_peer_ports and all(await all_of(map(refuses_peers, peer_urls)))
        return "" if is_closed else "the source is shutting down"

    async def _abort(self) -> None:
        if self._local.state.phase is Phase.DRAINED and not await self._has_quorum():
            raise Refused(
                "the source is stopped or cannot be reached: finish with `vardctl standby"
                " takeover`, or start the source and abort again"
            )
        await abort(self._local, "the operator aborted it")

    async def _has_quorum(self) -> bool:
        for url in self._source.urls:
            with contextlib.suppress(CallFailed):
                async with self._source.connect(url) as connection:
                    await connection.header()
                    return True
        return False

    async def _force(self, query: Query) -> None:
        local = self._local
        if running := await self._find_running():
            raise Refused(f"{running}: use `vardctl standby takeover`, or stop it first")
        if not local.state.is_seeded:
            raise Refused("the standby has never had a complete copy")
        bump_to = max(local.revision, local.progress.source_revision) + query.bump_revision
        if bump_to > MAX_REVISION:
            raise Refused(f"--bump-revision is too large: a revision's limit is {MAX_REVISION}")
        if query.action == "force":
            copied = local.revision
            await local.propose(commands.Promote(copied, local.state.serial, bump_to))
            log.warning("promoted by force", copied_revision=copied, revision=bump_to)

    async def _resume(self) -> None:
        """Without a verified revision, the next session compares everything before it copies."""
        progress = self._local.progress
        progress.forget_samples()
        progress.problem = "the standby is being compared with the source"
        await self._local.update(
            stop_reason="", different_keys=(), source_term=0, verified_revision=0, verified_at_ns=0
        )

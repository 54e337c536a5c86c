"""What the leader does whether or not it can follow the source, and without a `vardctl`."""

import asyncio
import contextlib
from typing import Final

from vard_http._dial.grpc import CallFailed
from vard_http._protobuf.messages import AlarmAction, AlarmType
from vard_http._standby.errors import Diverged
from vard_http._standby.fence import Fence, abort, fence_id, with_changed_accounts
from vard_http._standby.liveness import WITHOUT_QUORUM, Liveness, survey
from vard_http._standby.local import TRANSIENT_ERRORS, LocalCopy
from vard_http._standby.messages import Comparison
from vard_http._standby.old_source import PROBLEMS_AND_ADVICE, OwnHistory, compare
from vard_http._standby.phases import FENCED, is_overdue
from vard_http._standby.preconditions import opens_under_fence
from vard_http._standby.probing import serves
from vard_http._standby.reconciler import Reconciler
from vard_http._standby.source import Source, is_denial
from vard_http._standby.status import promoted_revision, was_forced
from vard_http._standby.tasks import all_of, now
from vard_http._statemachine.mvcc.standby.state import Phase
from vard_http._util.logger import Logger
from vard_http._util.units import NANOSECONDS_PER_SECOND

log = Logger("standby")

POLL_SECONDS: Final = 0.25
OLD_SOURCE_POLL_SECONDS: Final = 5.0


async def enforce_deadline(local: LocalCopy, source: Source) -> None:
    """Aborts a takeover that is overdue, unless its source has stopped and it can still finish."""
    deadline_ns = 0
    known_since = 0.0

    def is_late() -> bool:
        nonlocal deadline_ns, known_since
        if deadline_ns != local.state.deadline_ns:
            deadline_ns, known_since = local.state.deadline_ns, now()
        observed_ns = int((now() - known_since) * NANOSECONDS_PER_SECOND)
        return is_overdue(local.state, local.now_ns(), observed_ns)

    while True:
        await local.until(lambda: local.state.phase in FENCED)
        with contextlib.suppress(*TRANSIENT_ERRORS):
            # The deadline may be extended while the source is asked.
            if is_late() and await can_abort(local, source) and is_late():
                step = "drained" if local.state.phase is Phase.FENCING else "stopped"
                seconds = local.state.wait_ns / NANOSECONDS_PER_SECOND
                await abort(local, f"the source was not {step} within {seconds:g} s")
        await asyncio.sleep(POLL_SECONDS)


async def can_abort(local: LocalCopy, source: Source) -> bool:
    """Once a drained source has lost its quorum, an abort would leave no cluster that serves."""
    if local.state.phase is not Phase.DRAINED:
        return True
    return (await survey(local, source)).liveness is Liveness.SERVING


async def remove_fences(local: LocalCopy, source: Source) -> None:
    """Completes each abort, through any member that can be reached."""
    while True:
        await local.until(lambda: local.state.phase is Phase.ABORTING)
        for url in source.urls_in(local.state):
            with contextlib.suppress(Diverged, *TRANSIENT_ERRORS):
                await _remove_fence(local, source, url)
                break
        else:
            await asyncio.sleep(POLL_SECONDS)


async def _remove_fence(local: LocalCopy, source: Source, url: str) -> None:
    try:
        async with source.connect(url) as connection:
            if not local.state.stop_reason:
                await local.observe(connection)  # Another cluster would confirm the removal too.
            await Fence(local, connection, Reconciler(local, connection)).remove()
    except CallFailed as error:
        if not is_denial(error) or url not in local.state.fence_urls:
            raise
        # The standby's own account has changed. Before 3.4.42 and 3.5.28, alarms need none.
        async with source.anonymous().connect(url) as connection, local.fence_lock:
            fence = fence_id(local.replica.cluster_id, local.state.attempt)
            await connection.set_fence(AlarmAction.DEACTIVATE, fence)
        reason = with_changed_accounts(local.state.abort_reason)
        await local.transition(to=Phase.FOLLOWING, only_from=(Phase.ABORTING,), reason=reason)


async def detect_stopped_source(local: LocalCopy, source: Source) -> None:
    """Lets the status tell a source that has stopped from one that is fenced and cut off."""
    while True:
        await local.until(lambda: local.state.phase is Phase.ABORTING)
        with contextlib.suppress(*TRANSIENT_ERRORS):
            verdict = await survey(local, source, known_urls_only=True)
            local.progress.is_source_stopped = verdict.liveness in WITHOUT_QUORUM
        await asyncio.sleep(POLL_SECONDS)


async def detect_old_source(local: LocalCopy, source: Source) -> None:
    """Reports a source that serves again after the promotion, and fences it after a forced one."""
    while True:
        if local.state.phase is Phase.PROMOTED:
            with contextlib.suppress(*TRANSIENT_ERRORS):
                await _look_for_old_source(local, source)
        else:
            await local.until(lambda: local.state.phase is Phase.PROMOTED)
        await asyncio.sleep(OLD_SOURCE_POLL_SECONDS)


async def _look_for_old_source(local: LocalCopy, source: Source) -> None:
    progress = local.progress
    # A member advertises an address of the source only once it listens there.
    own = {url for each in local.replica.cluster.members.values() for url in each.client_urls}
    urls = [url for url in source.urls_in(local.state) if url not in own]
    found = await all_of(serves(source, url, local.state.source_id) for url in urls)
    # A cluster that is fenced may have handed back to an etcd with the IDs of its old source.
    if not any(found) or local.store.alarms.has(AlarmType.CORRUPT):
        progress.old_source_url = ""
        return
    url = urls[found.index(True)]
    comparison = await _compare_with_old_source(local, source, url)
    if not progress.old_source_url or comparison != progress.old_source_comparison:
        problem, advice = PROBLEMS_AND_ADVICE[comparison]
        log.error("two clusters serve", cause=problem.format(url=url), remedy=advice)
    progress.old_source_url = url
    progress.old_source_comparison = comparison
    is_replaced = was_forced(local.store) and comparison in ("given up", "diverged")
    if (
        is_replaced
        and local.fence_source_from
        and not await opens_under_fence(local, source, [url])
    ):
        await _fence_old_source(local, source, url)


async def _fence_old_source(local: LocalCopy, source: Source, url: str) -> None:
    """Fences a site that was replaced by force, but only once: an operator may disarm it.

    The ID is not a takeover's, with which that site could follow this one and lose its own writes.
    """
    fence = fence_id(~local.replica.cluster_id % 2**64, 0)
    async with source.connect(url) as connection:
        header = await connection.header()
        # An etcd that was set up anew with the same flags has the same ID, but not the revision.
        if header.cluster_id != local.state.source_id or header.revision < local.fence_source_from:
            return
        await connection.set_fence(AlarmAction.ACTIVATE, fence)
    await local.set_fence_source_from(0)
    log.warning("the old source is fenced with a CORRUPT alarm", source=url)


async def _compare_with_old_source(local: LocalCopy, source: Source, url: str) -> Comparison:
    try:
        async with source.connect(url) as connection:
            revision = (await connection.header()).revision
    except CallFailed:
        return "unknown"
    status = await source.standby_status(url)
    await local.replica.requests.read_barrier()
    promoted = promoted_revision(local.store)
    own = OwnHistory(local.replica.cluster_id, promoted, was_forced(local.store), local.revision)
    return compare(own, revision, status)

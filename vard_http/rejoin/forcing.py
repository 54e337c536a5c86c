"""Keeps a needless or forgotten --force-new-cluster from ending a cluster that works."""

import asyncio
from collections.abc import Sequence
from typing import Final

from vard_http.config.identity import format_id
from vard_http.raft.history import HistoryClaim
from vard_http.rejoin.decision import received
from vard_http.rejoin.report import Query, Report
from vard_http.rejoin.survey import TIMED_OUT, survey
from vard_http.replica.cluster.join import SslContextFactory
from vard_http.replica.cluster.logged import LoggedState
from vard_http.storage import Identity
from vard_http.util import threads
from vard_http.util.logger import Logger

log = Logger("rejoin")

TIMEOUT_SECONDS: Final = 2.0
RETRY_SECONDS: Final = 0.5

WAIT_SECONDS: Final = 10.0
"""The others get this long if they are slow, or if the flag may be left from the last time."""


def may_force(make_context: SslContextFactory, me: Identity, logged: LoggedState) -> bool:
    """Blocks. A copy of a member's directory may always be forced, since no member calls it."""
    listed = logged.members.get(me.node_id)
    if listed is None or not threads.run_blocking(_cluster_works(me, logged, make_context)):
        return True
    # This process has bound its peer port, but does not serve it yet: it neither responds nor
    # refuses a connection.
    reports = threads.run_blocking(
        survey([listed.peer_urls], Query(), TIMEOUT_SECONDS, make_context)
    )
    if any(not isinstance(each, str) or "refused" in each for each in reports.values()):
        return True
    log.error(
        "ignoring --force-new-cluster, because the cluster has a quorum; remove that setting, or"
        " stop the other members first if you mean to abandon their data"
    )
    return False


async def _cluster_works(
    me: Identity, logged: LoggedState, make_context: SslContextFactory
) -> bool:
    others = [member.peer_urls for member in logged.members.values() if member.id != me.node_id]
    claim = HistoryClaim(logged.history)
    was_forced = logged.history is not None and logged.history.origin == "forced"
    loop = asyncio.get_running_loop()
    deadline = loop.time() + WAIT_SECONDS
    while True:
        # A confirmed report would wait for the leader's backlog.
        reports = await survey(others, Query(), TIMEOUT_SECONDS, make_context)
        related = [
            report
            for report in received(reports)
            if report.cluster_id == format_id(me.cluster_id)
            and not claim.conflicts_with(report.claim)
        ]
        if _have_quorum(related, [format_id(me.node_id)] if was_forced else []):
            return True
        # A leader without a quorum steps down meanwhile.
        has_leader = any(report.is_leader for report in related)
        silent = [cause for cause in reports.values() if isinstance(cause, str)]
        is_undecided = has_leader or TIMED_OUT in silent or (was_forced and silent)
        if not is_undecided or loop.time() > deadline:
            return has_leader
        await asyncio.sleep(RETRY_SECONDS)


def _have_quorum(reports: Sequence[Report], also_running: Sequence[str]) -> bool:
    if not reports:
        return False
    latest = max(reports, key=lambda report: report.last_entry)
    voters = {member.id for member in latest.members if member.is_voter}
    running = {*also_running, *(report.member_id for report in reports)}
    return 2 * len(voters & running) > len(voters)

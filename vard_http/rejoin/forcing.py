"""Keeps a needless or forgotten --force-new-cluster from ending a cluster that works."""

import asyncio
from collections.abc import Sequence
from typing import Final

from vard_http.config.identity import format_id
from vard_http.dial.dialing import run_blocking
from vard_http.raft.history import HistoryClaim
from vard_http.rejoin.decision import received
from vard_http.rejoin.report import Query
from vard_http.rejoin.survey import survey
from vard_http.replica.cluster.join import SslContextFactory
from vard_http.replica.cluster.logged import LoggedState
from vard_http.storage import Identity
from vard_http.util.logger import Logger

log = Logger("rejoin")

TIMEOUT_SECONDS: Final = 2.0
RETRY_SECONDS: Final = 0.5

RESTART_SECONDS: Final = 10.0
"""If the flag may be left from the last time, the others get this long to start too."""


def may_force(
    own_urls: Sequence[str], make_context: SslContextFactory, me: Identity, logged: LoggedState
) -> bool:
    """Blocks. A copy of a member's directory may always be forced, since no member calls it."""
    listed = logged.members.get(me.node_id)
    if listed is None or sorted(listed.peer_urls) != sorted(own_urls):
        return True
    if not run_blocking(_cluster_works(me, logged, make_context)):
        return True
    # This process does not serve its peer port yet, so only the original can respond.
    if any(received(run_blocking(survey([own_urls], Query(), TIMEOUT_SECONDS, make_context)))):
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
    voters = {format_id(member.id) for member in logged.members.values() if not member.learner}
    claim = HistoryClaim(logged.history)
    was_forced = logged.history is not None and logged.history.origin == "forced"
    loop = asyncio.get_running_loop()
    deadline = loop.time() + RESTART_SECONDS
    while True:
        reports = [*received(await survey(others, Query(True), TIMEOUT_SECONDS, make_context))]
        related = [
            report
            for report in reports
            if report.cluster_id == format_id(me.cluster_id)
            and not claim.conflicts_with(report.claim)
        ]
        if any(report.is_confirmed for report in related):
            return True
        if not was_forced:
            return False
        running = voters & {format_id(me.node_id), *(report.member_id for report in related)}
        if related and 2 * len(running) > len(voters):
            return True
        if len(reports) == len(others) or loop.time() > deadline:
            return False
        await asyncio.sleep(RETRY_SECONDS)

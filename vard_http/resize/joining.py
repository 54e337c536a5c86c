"""The member's side: has itself added as a learner, and promoted once it has caught up.

In between, --auto-rejoin gives it its ID, and sets aside the data of an earlier membership.
"""

import asyncio
from collections.abc import Callable
from ssl import SSLContext
from typing import Final

from vard_http.config import Config
from vard_http.config.identity import format_id
from vard_http.rejoin.report import Query as ReportQuery
from vard_http.rejoin.survey import survey
from vard_http.replica import MembershipError, ServerReplica
from vard_http.replica.cluster.history import describe_history, describe_peers
from vard_http.replica.errors import OtherHistory
from vard_http.resize.broadcast import broadcast
from vard_http.resize.messages import Add, Query, from_leader
from vard_http.util.logger import Logger

log = Logger("resize")

RETRY_SECONDS: Final = 2.0

SURVEY_TIMEOUT_SECONDS: Final = 3.0


async def request_addition(config: Config, make_context: Callable[[], SSLContext]) -> str:
    """Returns why the leader has not added this member, or "" if it lists it now."""
    others = frozenset(url for urls in _other_members(config) for url in urls)
    query = Query(Add(config.initial_advertise_peer_urls, others))
    leader = from_leader(await broadcast(others, query, make_context))
    if leader is None:
        return "no member of --initial-cluster leads and runs with --auto-resize"
    return leader.refusal


async def check_no_other_cluster(
    replica: ServerReplica, config: Config, make_context: Callable[[], SSLContext]
) -> None:
    """Raises OtherHistory if the only leader in --initial-cluster is of another history.

    The kept volumes of an earlier, larger installation can be a quorum of it. They would serve its
    data beside the present cluster, behind the same Service.
    """
    reports = await survey(
        _other_members(config), ReportQuery(), SURVEY_TIMEOUT_SECONDS, make_context
    )
    claim = replica.history_guard.claim()
    theirs = {}
    for url, report in reports.items():
        if isinstance(report, str) or not report.is_leader:
            continue
        has_same_id = report.cluster_id == format_id(replica.cluster_id)
        if has_same_id and not claim.conflicts_with(report.claim):
            return
        # A stale DNS record can lead to an unrelated cluster, which does not list this URL.
        if any(url in member.peer_urls for member in report.members):
            theirs[url] = report.claim.history
    if theirs:
        raise OtherHistory(config.data_dir, describe_history(claim.history), describe_peers(theirs))


def _other_members(config: Config) -> list[tuple[str, ...]]:
    return [urls for name, urls in config.initial_cluster.items() if name != config.name]


async def become_voter(replica: ServerReplica) -> None:
    """A promotion begins with a linearizable read, so it times out while this member is behind."""
    while (me := replica.cluster.members.get(replica.me)) is not None and me.learner:
        try:
            await replica.reconfiguration.promote(me.id)
        except MembershipError as error:
            log.info("waiting to be promoted", reason=str(error))
            await asyncio.sleep(RETRY_SECONDS)

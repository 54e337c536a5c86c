"""Compares etcd's log with those of the other members, until this member may go on."""

import asyncio
from collections.abc import Callable
from ssl import SSLContext
from typing import Final

from vard_http._rejoin.etcd_messages import explain
from vard_http._rejoin.report import Query, Reports, responses
from vard_http._rejoin.start import decide_start
from vard_http._rejoin.start.facts import EtcdData, Flags
from vard_http._rejoin.start.from_etcd import latest_log
from vard_http._rejoin.start.outcomes import AwaitCopy, Cause, Exit, ImportEtcd, Wait
from vard_http._rejoin.survey import survey
from vard_http._rejoin.wait_log import WaitLog
from vard_http._replica import StartError

RETRY_SECONDS: Final = 0.25
TIMEOUT_SECONDS: Final = 10.0


async def compare_logs(
    local: EtcdData, flags: Flags, make_context: Callable[[], SSLContext]
) -> ImportEtcd | AwaitCopy:
    """Returns what this member has to do. Raises StartError."""
    wait_log = WaitLog("waiting to start on etcd's data")
    reports: Reports = {}
    was_complete = False
    while True:
        peers = _peers_to_ask(local, flags, reports)
        reports = await survey(peers, Query(), TIMEOUT_SECONDS, make_context)
        match outcome := decide_start(local, flags, reports):
            case ImportEtcd() | AwaitCopy():
                return outcome
            case Exit():
                raise StartError(explain(outcome, local, reports))
            case Wait(Cause.UNDECIDED):
                continue
            case Wait(Cause.ETCD_MEMBERS_MISSING, urls) if was_complete:
                # The importer is silent while it loads, and nobody should be told to leave it out.
                wait_log.explain(f"{', '.join(urls)} is loading or has stopped; see its log")
            case Wait(cause):
                was_complete = cause is Cause.ETCD_NOT_IMPORTED_YET
                wait_log.explain(explain(outcome, local, reports))
        await asyncio.sleep(RETRY_SECONDS)


def _peers_to_ask(local: EtcdData, flags: Flags, reports: Reports) -> list[tuple[str, ...]]:
    """Returns the URLs of the members in the latest log, and of those that have responded.

    --initial-cluster may name machines that are long gone, and would delay each survey. So it is
    used only if the log, which may lag, leads to nobody.
    """
    own = local.log
    responding = responses(reports)
    peers = [member.peer_urls for member in latest_log(local, reports).others(own.member_id)]
    if not peers or (reports and not responding) or not own.lists_itself:
        peers += (urls for name, urls in flags.initial_cluster.items() if name != flags.name)
    peers += ((url,) for url in responding)
    return sorted(set(peers))

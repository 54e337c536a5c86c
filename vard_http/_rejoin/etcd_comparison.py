"""Compares etcd's log with those of the other members, until this member may go on."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import replace
from ssl import SSLContext
from typing import Final

from vard_http._rejoin.etcd_messages import explain
from vard_http._rejoin.report import EtcdLog, Query, Reports, responses
from vard_http._rejoin.start import decide_start
from vard_http._rejoin.start.facts import EtcdData, Flags
from vard_http._rejoin.start.from_etcd import etcd_logs, latest_log
from vard_http._rejoin.start.outcomes import AwaitCopy, Cause, Exit, ImportEtcd, Wait
from vard_http._rejoin.survey import survey
from vard_http._rejoin.wait_log import WaitLog
from vard_http._replica import StartError

RETRY_SECONDS: Final = 0.25
TIMEOUT_SECONDS: Final = 10.0


async def compare_logs(
    local: EtcdData,
    flags: Flags,
    make_context: Callable[[], SSLContext],
    compare: Callable[[Iterable[EtcdLog]], Awaitable[EtcdLog]],
) -> ImportEtcd | AwaitCopy:
    """Returns what this member has to do. Raises StartError.

    `compare` compares the member's files with other logs, and returns its log with the results.
    """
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
                local = replace(local, log=await compare(etcd_logs(local, reports).values()))
                continue
            case Wait(Cause.ETCD_MEMBERS_MISSING, urls) if was_complete:
                # The importer is silent while it loads, and nobody should be told to leave it out.
                wait_log.explain(f"{', '.join(urls)} is loading or has stopped; see its log")
            case Wait(cause):
                was_complete = cause is Cause.ETCD_NOT_IMPORTED_YET
                wait_log.explain(explain(outcome, local, reports))
        await asyncio.sleep(RETRY_SECONDS)


async def find_moved_members(
    log: EtcdLog, flags: Flags, make_context: Callable[[], SSLContext]
) -> dict[str, tuple[str, ...]]:
    """Returns the new peer URLs, by ID, of the members that respond only at those in the flags.

    etcd serves without `member update` if one member has moved, because connections in one
    direction suffice for it.
    """

    async def responds(member_id: str, urls: tuple[str, ...]) -> bool:
        reports = await survey([urls], Query(), TIMEOUT_SECONDS, make_context)
        found = (report.etcd_log for report in responses(reports).values())
        return any(each is not None and each.member_id == member_id for each in found)

    moved = {}
    for member in log.members if len(flags.initial_cluster) > 1 else ():
        urls = flags.initial_cluster.get(member.name, ())
        is_listed_elsewhere = urls and member.peer_urls and set(urls).isdisjoint(member.peer_urls)
        if (
            is_listed_elsewhere
            and not await responds(member.id, member.peer_urls)
            and await responds(member.id, urls)
        ):
            moved[member.id] = urls
    return moved


def _peers_to_ask(local: EtcdData, flags: Flags, reports: Reports) -> list[tuple[str, ...]]:
    """Returns the URLs of the members in the latest log, and of those that have responded.

    --initial-cluster may name machines that are long gone, and would delay each survey. So it is
    used only if the log, which may lag, leads to nobody, and for a second address of a member that
    has moved without `member update`.
    """
    own = local.log
    responding = responses(reports)
    peers = [
        tuple(dict.fromkeys((*member.peer_urls, *flags.initial_cluster.get(member.name, ()))))
        for member in latest_log(local, reports).others(own.member_id)
    ]
    if not peers or (reports and not responding) or not own.lists_itself:
        peers += (urls for name, urls in flags.initial_cluster.items() if name != flags.name)
    peers += ((url,) for url in responding)
    return sorted(set(peers))

"""Collects what `decide_start` needs to know about --force-new-cluster."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Final

from vard_http._config.identity import format_id
from vard_http._rejoin.messages import explain
from vard_http._rejoin.reading import list_member
from vard_http._rejoin.report import Query
from vard_http._rejoin.start import decide_start
from vard_http._rejoin.start.facts import DataToForce, Flags
from vard_http._rejoin.start.outcomes import Force, Resume
from vard_http._rejoin.survey import survey
from vard_http._replica.cluster.join import SslContextFactory
from vard_http._replica.cluster.logged import LoggedState
from vard_http._storage import Identity
from vard_http._storage.notes import read_notes
from vard_http._util import threads
from vard_http._util.logger import Logger
from vard_http.raft.incarnation import IncarnationClaim

log = Logger("rejoin")

TIMEOUT_SECONDS: Final = 2.0
RETRY_SECONDS: Final = 0.5

WAIT_SECONDS: Final = 10.0
"""The others get this long if they are slow."""


def may_force(
    make_context: SslContextFactory, me: Identity, logged: LoggedState, flags: Flags | None = None
) -> bool:
    """Returns whether --force-new-cluster may take effect, and logs the objections.

    Blocks. Without `flags`, the command counts as newly given. Raises StorageError.
    """
    local = DataToForce(
        cluster_id=format_id(me.cluster_id),
        member_id=format_id(me.node_id),
        claim=IncarnationClaim(logged.incarnation),
        members=[list_member(member, voters=()) for member in logged.members.values()],
        last_entry=logged.last_entry,
        was_flag_set=bool(
            flags and read_notes(Path(flags.data_dir)).had_force_flag(logged.incarnation)
        ),
    )
    warnings = threads.run_blocking(_find_objections(local, flags or Flags(), make_context))
    for text in warnings:
        log.error(text)
    return not warnings


async def _find_objections(
    local: DataToForce, flags: Flags, make_context: SslContextFactory
) -> list[str]:
    others = {member.id: member.peer_urls for member in local.members}
    own_urls = others.pop(local.member_id, ())
    loop = asyncio.get_running_loop()
    deadline = loop.time() + WAIT_SECONDS
    while True:
        # A confirmed report would wait for the leader's backlog.
        reports = await survey(others.values(), Query(), TIMEOUT_SECONDS, make_context)
        local = replace(local, has_waited=loop.time() > deadline)
        outcome = decide_start(local, flags, reports)
        if isinstance(outcome, Resume) and own_urls:
            # This usually takes the whole timeout, which a needed recovery is spared.
            (found,) = (await survey([own_urls], Query(), TIMEOUT_SECONDS, make_context)).values()
            outcome = decide_start(replace(local, at_own_url=found), flags, reports)
        match outcome:
            case Force():
                return []
            case Resume(warnings):
                return [explain(each, local, flags, reports) for each in warnings]
        await asyncio.sleep(RETRY_SECONDS)

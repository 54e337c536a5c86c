"""The member's side: has itself added as a learner, and promoted once it has caught up.

In between, --auto-rejoin gives it its ID, and sets aside the data of an earlier membership.
"""

import asyncio
from collections.abc import Callable
from ssl import SSLContext
from typing import Final

from vard_http._config import Config
from vard_http._replica import MembershipError, ServerReplica
from vard_http._resize.broadcast import broadcast
from vard_http._resize.messages import Add, Query, from_leader
from vard_http._util.logger import Logger

log = Logger("resize")

RETRY_SECONDS: Final = 2.0


async def request_addition(config: Config, make_context: Callable[[], SSLContext]) -> str:
    """Returns why the leader has not added this member, or "" if it lists it now."""
    initial = config.initial_cluster
    others = frozenset(url for name in initial if name != config.name for url in initial[name])
    query = Query(Add(config.initial_advertise_peer_urls, others))
    leader = from_leader(await broadcast(others, query, make_context))
    if leader is None:
        return "no member of --initial-cluster leads and runs with --auto-resize"
    return leader.refusal


async def become_voter(replica: ServerReplica) -> None:
    """Asks for this member's promotion until it is no longer a learner.

    A promotion begins with a linearizable read, so it times out while this member is behind.
    """
    while (me := replica.cluster.members.get(replica.me)) is not None and me.learner:
        try:
            await replica.reconfiguration.promote(me.id)
        except MembershipError as error:
            log.info("waiting to be promoted", reason=str(error))
            await asyncio.sleep(RETRY_SECONDS)

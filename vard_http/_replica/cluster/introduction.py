"""Lets a starting member connect to members that its log does not name yet.

It normally waits for the leader to connect. Behind NAT that never happens, and only its own
connections can carry the log (_peer/reverse.py), or show the leader what is wrong. They also end
the leader's pause between two attempts to connect, so a new member makes them at once.
"""

import asyncio
from collections.abc import Iterable
from typing import Final

from vard_http._replica.cluster.join import SslContextFactory, fetch_cluster
from vard_http._replica.server_replica import ServerReplica
from vard_http._util.logger import Logger
from vard_http.raft import NOBODY

log = Logger("start")

INTERVAL_SECONDS: Final = 2.0
FETCH_TIMEOUT_SECONDS: Final = 1.0


async def introduce_members(
    replica: ServerReplica, initial_urls: Iterable[str], make_context: SslContextFactory
) -> None:
    """Fetches the member list whenever there is no leader, until this member has published itself.

    `initial_urls` are those of --initial-cluster. They count only while the log has no members.
    """
    if replica.cluster.members:
        await asyncio.sleep(INTERVAL_SECONDS)
    while not replica.presence.published.done():
        connected = [
            url
            for member in replica.cluster.members.values()
            if replica.transport.active_since(member.id) is not None
            for url in member.peer_urls
        ]
        for url in connected if replica.cluster.members else initial_urls:
            if replica.leader != NOBODY:
                break
            remote = await asyncio.to_thread(
                fetch_cluster, (url,), FETCH_TIMEOUT_SECONDS, make_context, log.debug
            )
            if remote is not None and remote.id == replica.cluster_id:
                removed = replica.cluster.removed
                replica.transport.introduce(
                    {each.id: each.peer_urls for each in remote.members if each.id not in removed}
                )
        await asyncio.sleep(INTERVAL_SECONDS)

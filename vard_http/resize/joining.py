"""The member's side: has itself added as a learner, and promoted once it has caught up.

In between, --auto-rejoin gives it its ID, and sets aside the data of an earlier membership.
"""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from ssl import SSLContext
from typing import Final

from vard_http.config import Config
from vard_http.replica import MembershipError, ServerReplica
from vard_http.resize.broadcast import broadcast
from vard_http.resize.messages import Add, Query, from_leader
from vard_http.util.logger import Logger

log = Logger("resize")

RETRY_SECONDS: Final = 2.0

FORCE_ELECTION_TIMEOUTS: Final = 10
"""The others have this long to elect a leader before --force-new-cluster takes effect."""


class JoinRequest:
    """Asks for this member's addition from its creation until `close`."""

    def __init__(self, config: Config, make_context: Callable[[], SSLContext]) -> None:
        self._make_context = make_context
        cluster = config.initial_cluster
        others = frozenset(url for name in cluster if name != config.name for url in cluster[name])
        self._change = Add(config.initial_advertise_peer_urls, others)
        self._leader_replied = asyncio.Event()
        self._task = asyncio.create_task(self._keep_asking())

    def close(self) -> None:
        self._task.cancel()

    async def without_needless_force(self, config: Config) -> Config:
        """Drops --force-new-cluster if the others have a leader.

        A pod restarts unattended, so a forgotten setting would split the cluster some day.
        """
        if not (config.force_new_cluster and self._change.others):
            return config
        try:
            async with asyncio.timeout(FORCE_ELECTION_TIMEOUTS * config.election_timeout / 1000):
                await self._leader_replied.wait()
        except TimeoutError:
            return config
        log.error("--force-new-cluster is ignored, because the others have a leader; remove it")
        return replace(config, force_new_cluster=False)

    async def _keep_asking(self) -> None:
        change = self._change
        last_refusal = ""
        while True:
            replies = await broadcast(change.others, Query(change), self._make_context)
            if leader := from_leader(replies):
                self._leader_replied.set()
                if leader.refusal not in ("", last_refusal):
                    log.warning("waiting to be added to the cluster", reason=leader.refusal)
                last_refusal = leader.refusal
            await asyncio.sleep(RETRY_SECONDS)


async def become_voter(replica: ServerReplica) -> None:
    """A promotion begins with a linearizable read, so it times out while this member is behind."""
    while (me := replica.cluster.members.get(replica.me)) is not None and me.learner:
        try:
            await replica.reconfiguration.promote(me.id)
        except MembershipError as error:
            log.info("waiting to be promoted", reason=str(error))
            await asyncio.sleep(RETRY_SECONDS)

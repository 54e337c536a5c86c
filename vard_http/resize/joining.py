"""The member's side: has itself added as a learner, and promoted once it has caught up.

In between, --auto-rejoin gives it its ID, and sets aside the data of an earlier membership.
"""

import asyncio
import contextlib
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

RETRY_SECONDS: Final = 1.0

FIRST_REPLY_SECONDS: Final = 2.0
"""A member with data starts after this long without a reply. The election may need its vote."""

FORCE_ELECTION_TIMEOUTS: Final = 10
"""The others have this long to elect a leader before --force-new-cluster takes effect."""


class JoinRequest:
    """Asks for this member's addition from its creation until `close`."""

    def __init__(self, config: Config, make_context: Callable[[], SSLContext]) -> None:
        self._make_context = make_context
        cluster = config.initial_cluster
        others = frozenset(url for name in cluster if name != config.name for url in cluster[name])
        self._change = Add(config.initial_advertise_peer_urls, others)
        self._refusal = ""
        self._not_refused = asyncio.Event()
        self._leader_replied = asyncio.Event()
        self._task = asyncio.create_task(self._keep_asking())

    def close(self) -> None:
        self._task.cancel()

    async def wait_while_refused(self) -> None:
        """A removed member would only exit if it loaded its data before it is added again."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._not_refused.wait(), FIRST_REPLY_SECONDS)
        if self._refusal:
            await self._not_refused.wait()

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
        while True:
            leader = from_leader(await broadcast(change.others, Query(change), self._make_context))
            if leader:
                self._leader_replied.set()
            refusal = leader.refusal if leader else ""
            if not refusal:
                self._not_refused.set()
            elif refusal != self._refusal:
                log.warning("waiting to be added to the cluster", reason=refusal)
            self._refusal = refusal
            await asyncio.sleep(RETRY_SECONDS)


async def become_voter(replica: ServerReplica) -> None:
    """A promotion begins with a linearizable read, so it times out while this member is behind."""
    while (me := replica.cluster.members.get(replica.me)) is not None and me.learner:
        try:
            await replica.reconfiguration.promote(me.id)
        except MembershipError as error:
            log.info("waiting to be promoted", reason=str(error))
            await asyncio.sleep(RETRY_SECONDS)

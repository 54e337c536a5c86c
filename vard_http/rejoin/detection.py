"""Stops a member that runs on an earlier copy of its data."""

import asyncio
from collections.abc import Callable, Sequence
from ssl import SSLContext
from typing import Final

from vard_http.config.identity import format_id
from vard_http.raft import Raft
from vard_http.rejoin.decision import find_loss, received
from vard_http.rejoin.report import Query
from vard_http.rejoin.survey import survey
from vard_http.replica import ServerReplica
from vard_http.replica.errors import DataLost

FIRST_TIMEOUT_SECONDS: Final = 0.5
"""The first check delays the start. A member must still start while all others are down."""

TIMEOUT_SECONDS: Final = 5.0
STARTING_INTERVAL_SECONDS: Final = 1.0
SERVING_INTERVAL_SECONDS: Final = 10.0


class LossDetector:
    """Compares the log with what the others remember that this member has acknowledged."""

    def __init__(
        self,
        replica: ServerReplica,
        raft: Raft,
        own_urls: Sequence[str],
        make_context: Callable[[], SSLContext],
    ) -> None:
        self._replica = replica
        self._raft = raft
        self._own_urls = own_urls
        self._make_context = make_context

    async def check(self, timeout_seconds: float = FIRST_TIMEOUT_SECONDS) -> None:
        """Raises DataLost."""
        replica = self._replica
        me = format_id(replica.me)
        peers = replica.known_peer_urls()
        reports = await survey(peers, Query(), timeout_seconds, self._make_context)
        last_index = self._raft.state.log.last_index
        for report in received(reports):
            if report.cluster_id != format_id(replica.cluster_id):
                continue
            if proof := find_loss(report, me, last_index, self._is_mine):
                cause = f"member {me} has started from an earlier copy of its data: {proof}"
                raise DataLost(cause, me, replica.settings.name, self._own_urls)

    async def run(self) -> None:
        """Repeats the check whenever the log stands still, and stops the replica if it fails.

        The leader may have been unreachable at the start, and a virtual machine can be set back
        together with its running processes.
        """
        replica = self._replica
        while True:
            commit_index = replica.commit_index
            is_serving = replica.published.done()
            await asyncio.sleep(
                SERVING_INTERVAL_SECONDS if is_serving else STARTING_INTERVAL_SECONDS
            )
            if replica.is_leader or replica.commit_index != commit_index:
                continue
            try:
                await self.check(TIMEOUT_SECONDS)
            except DataLost as error:
                replica.halt()
                if not replica.finished.done():
                    replica.finished.set_exception(error)
                return

    def _is_mine(self, urls: Sequence[str]) -> bool:
        return sorted(urls) == sorted(self._own_urls)

"""Stops a member that runs on an earlier copy of its data."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from ssl import SSLContext
from typing import Final

from vard_http.config.identity import format_id
from vard_http.peer import Handshake
from vard_http.raft import Raft
from vard_http.rejoin.decision import find_loss, received
from vard_http.rejoin.report import BOOTSTRAP_TERM, Query
from vard_http.rejoin.survey import survey
from vard_http.replica import ServerReplica
from vard_http.replica.errors import DataLost

FIRST_TIMEOUT_SECONDS: Final = 0.5
"""The first check delays the start. A member must still start while all others are down."""

PEER_TIMEOUT_SECONDS: Final = 2.0
"""A peer that can connect but cannot be reached is heard after this delay."""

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
        initial_peers: Sequence[Sequence[str]],
        make_context: Callable[[], SSLContext],
    ) -> None:
        self._replica = replica
        self._raft = raft
        self._own_urls = own_urls
        self._initial_peers = initial_peers
        self._make_context = make_context
        self._has_published = replica.published.done
        self._seen = set[asyncio.Transport]()
        self._paused = asyncio.Queue[tuple[Sequence[str], asyncio.Transport]]()

    async def check_before_start(self) -> None:
        """Raises DataLost."""
        # A new directory has been checked before it was created.
        if self._replica.term > BOOTSTRAP_TERM:
            await self._check(self._replica.known_peer_urls(), FIRST_TIMEOUT_SECONDS)

    def accept_peer(self, handshake: Handshake, connection: asyncio.Transport) -> None:
        """Works like the replica's method, but a starting member first asks what the peer knows.

        The peer may have been down at the start. Otherwise it would get this member's vote at once,
        even if it lacks entries that this member has acknowledged and lost.
        """
        self._replica.accept_peer(handshake, connection)
        if self._has_published() or handshake.is_offer or connection in self._seen:
            return
        self._seen = {connection, *(each for each in self._seen if not each.is_closing())}
        # Anyone can send a handshake, so only URLs from the log or the flags are called.
        if handshake.urls in (*self._replica.known_peer_urls(), *self._initial_peers):
            connection.pause_reading()
            self._paused.put_nowait((handshake.urls, connection))

    async def run(self) -> None:
        """Stops the replica if a check fails."""
        try:
            async with asyncio.TaskGroup() as checks:
                checks.create_task(self._check_periodically())
                while True:
                    urls, connection = await self._paused.get()
                    checks.create_task(self._check_and_resume(urls, connection))
        except ExceptionGroup as errors:
            self._replica.halt()
            if not self._replica.finished.done():
                self._replica.finished.set_exception(errors.exceptions[0])

    async def _check_and_resume(self, urls: Sequence[str], connection: asyncio.Transport) -> None:
        await self._check([urls], PEER_TIMEOUT_SECONDS)
        if not connection.is_closing():
            connection.resume_reading()

    async def _check_periodically(self) -> None:
        """Repeats the check whenever the log stands still.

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
            if not replica.is_leader and replica.commit_index == commit_index:
                await self._check(replica.known_peer_urls(), TIMEOUT_SECONDS)

    async def _check(self, peers: Iterable[Sequence[str]], timeout_seconds: float) -> None:
        replica = self._replica
        me = format_id(replica.me)
        reports = await survey(peers, Query(), timeout_seconds, self._make_context)
        state = self._raft.state
        is_new = state.current_term == BOOTSTRAP_TERM and not state.snapshot.index
        for report in received(reports):
            if report.cluster_id != format_id(replica.cluster_id):
                continue
            if proof := find_loss(report, me, state.log.last_index, self._is_mine, is_new=is_new):
                what = "lost its data" if is_new else "started from an earlier copy of its data"
                cause = f"member {me} has {what}: {proof}"
                raise DataLost(cause, me, replica.settings.name, self._own_urls)

    def _is_mine(self, urls: Sequence[str]) -> bool:
        return sorted(urls) == sorted(self._own_urls)

"""Watches each member of a fenced source by itself, and reports to the `FenceWatch`.

A member's Status needs no quorum, so the sightings continue while the source elects a leader or is
stopped member by member.
"""

import asyncio
import contextlib
from typing import Final

from vard_http._base.pb import messages as pb
from vard_http._base.util import system
from vard_http._features.standby.fence import CHECK_INTERVAL_SECONDS, fence_id
from vard_http._features.standby.local import TRANSIENT_ERRORS, LocalCopy
from vard_http._features.standby.phases import FENCED
from vard_http._features.standby.probing import Port, probe_port
from vard_http._features.standby.source import Source, header_of
from vard_http._features.standby.tasks import all_of, first_of, now
from vard_http._member.statemachine.mvcc.standby.state import Phase

_LATE_SECONDS: Final = 3 * CHECK_INTERVAL_SECONDS
"""A member's port is probed only after this long without a Status, because etcd logs each probe."""


async def watch_members(local: LocalCopy, source: Source) -> None:
    """Watches the source's members during each takeover, until cancelled."""
    while True:
        await local.until(lambda: local.state.phase in FENCED)
        await _Sightings(local, source).run()


class _Sightings:
    """Watches the members during one attempt at a takeover."""

    def __init__(self, local: LocalCopy, source: Source) -> None:
        self._local = local
        self._source = source
        self._watch = local.progress.fence_watch
        self._attempt = local.state.attempt
        self._voters = {member.id for member in local.state.source_members}
        """Includes a learner until it has said that it is one."""
        self._member_at: dict[str, int] = {}
        self._responded_at: dict[str, float] = {}
        self._fenced: set[int] = set()
        """Has the members that have shown the fence."""

    async def run(self) -> None:
        urls = self._local.state.live_urls or self._source.urls
        await first_of(
            self._until_attempt_ends(), *map(self._watch_status, urls), *map(self._watch_port, urls)
        )

    async def _until_attempt_ends(self) -> None:
        while self._local.state.phase in FENCED and self._local.state.attempt == self._attempt:
            self._watch.record_attempt(system.seconds_since_boot())
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    async def _watch_status(self, url: str) -> None:
        while True:
            with contextlib.suppress(*TRANSIENT_ERRORS):
                await self._poll(url)
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    async def _poll(self, url: str) -> None:
        async with self._source.connect(url) as connection:
            while True:
                self._judge(url, await connection.status())
                await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    def _judge(self, url: str, status: pb.StatusResponse) -> None:
        state = self._local.state
        header = header_of(status)
        if header.cluster_id != state.source_id:
            return
        self._member_at[url] = header.member_id
        self._responded_at[url] = now()
        if status.isLearner:
            self._voters.discard(header.member_id)
        fence = str(fence_id(self._local.replica.cluster_id, self._attempt))
        has_written = state.phase is Phase.DRAINED and header.revision > state.drained_revision
        if any(fence in error for error in status.errors) and not has_written:
            self._fenced.add(header.member_id)
            self._record_sighting(header.member_id)
        elif has_written or header.member_id in self._fenced:
            # A member that has never shown the fence may only be behind.
            self._watch.record_breach(system.seconds_since_boot())

    async def _watch_port(self, url: str) -> None:
        """Sights a member whose port refuses, even if it has stopped before it showed the fence.

        This must not wait for a Status to fail: a stopping member closes its port first, and may
        leave a request unanswered until it exits.
        """
        while True:
            if url in self._member_at and now() - self._responded_at[url] > _LATE_SECONDS:
                member_id = self._member_at[url]
                ports = await all_of(map(probe_port, self._own_ports(url, member_id)))
                if set(ports) == {Port.REFUSES}:
                    self._record_sighting(member_id)
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    def _own_ports(self, url: str, member_id: int) -> list[str]:
        """Returns URLs that belong to the member at `url` itself, and not to a forwarder."""
        state = self._local.state
        if url in (state.stop_urls or state.fence_urls):
            return [url]
        return [
            peer_url
            for member in state.source_members
            for peer_url in member.peer_urls
            if member.id == member_id and peer_url in state.stop_urls
        ]

    def _record_sighting(self, member_id: int) -> None:
        self._watch.record_sighting(member_id, self._voters, system.seconds_since_boot())

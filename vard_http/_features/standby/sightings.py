"""Watches each member of a fenced source by itself, and reports to the `FenceWatch`.

A member's Status needs no quorum, so the sightings continue while the source elects a leader or is
stopped member by member.
"""

import asyncio
import contextlib

from vard_http._base.dial.grpc import CallFailed
from vard_http._base.pb import messages as pb
from vard_http._base.util import system
from vard_http._features.standby.fence import CHECK_INTERVAL_SECONDS, fence_id
from vard_http._features.standby.local import TRANSIENT_ERRORS, LocalCopy
from vard_http._features.standby.phases import FENCED
from vard_http._features.standby.probing import Port, failed_probe, probe_port
from vard_http._features.standby.source import Source, header_of
from vard_http._features.standby.tasks import all_of, first_of
from vard_http._member.statemachine.mvcc.standby.state import Phase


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
        """Has the members that have shown the fence. Only their refusal counts as a stop."""

    async def run(self) -> None:
        urls = self._local.state.live_urls or self._source.urls
        await first_of(self._until_attempt_ends(), all_of(map(self._watch_url, urls)))

    async def _until_attempt_ends(self) -> None:
        while self._local.state.phase in FENCED and self._local.state.attempt == self._attempt:
            self._watch.record_attempt(system.seconds_since_boot())
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    async def _watch_url(self, url: str) -> None:
        while True:
            with contextlib.suppress(*TRANSIENT_ERRORS):
                try:
                    await self._poll(url)
                except CallFailed as error:
                    if url in self._member_at and await self._has_stopped(url, error):
                        self._record_sighting(url)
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
        if status.isLearner:
            self._voters.discard(header.member_id)
        fence = str(fence_id(self._local.replica.cluster_id, self._attempt))
        has_written = state.phase is Phase.DRAINED and header.revision > state.drained_revision
        if any(fence in error for error in status.errors) and not has_written:
            self._member_at[url] = header.member_id
            self._record_sighting(url)
        elif has_written or header.member_id in self._member_at.values():
            # A member that has never shown the fence may only be behind.
            self._watch.record_breach(system.seconds_since_boot())

    async def _has_stopped(self, url: str, error: CallFailed) -> bool:
        """Returns whether a port refuses that belongs to the member itself, not to a forwarder."""
        state = self._local.state
        if url in (state.stop_urls or state.fence_urls):
            return failed_probe(url, error, is_connected=False).refuses
        own_peer_urls = [
            peer_url
            for member in state.source_members
            for peer_url in member.peer_urls
            if member.id == self._member_at[url] and peer_url in state.stop_urls
        ]
        return set(await all_of(map(probe_port, own_peer_urls))) == {Port.REFUSES}

    def _record_sighting(self, url: str) -> None:
        self._watch.record_sighting(self._member_at[url], self._voters, system.seconds_since_boot())

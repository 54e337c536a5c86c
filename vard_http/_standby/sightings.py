"""Watches each member of a fenced source by itself, and reports to the `FenceWatch`.

A member's Status needs no quorum, so the sightings continue while the source elects a leader or is
stopped member by member.

After SIGTERM, etcd closes its client addresses one after another, and waits up to 7 s for the open
streams of each. Meanwhile it accepts requests at the remaining ones, which the standby may not
reach. So a closed client port counts as a stop only if the member is known to have no other
address. Otherwise its peer port must close too.
"""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from typing import Final

from vard_http._protobuf import messages as pb
from vard_http._standby.fence import CHECK_INTERVAL_SECONDS, fence_id
from vard_http._standby.local import TRANSIENT_ERRORS, LocalCopy
from vard_http._standby.phases import FENCED
from vard_http._standby.probing import Port, peer_urls_of, probe_port
from vard_http._standby.source import Source, header_of
from vard_http._standby.tasks import all_of, first_of, now
from vard_http._statemachine.mvcc.standby.state import Phase
from vard_http._util import system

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
        self._shows_stop: set[str] = set()
        """Has the client URLs whose closing counts as the member's stop."""
        self._fenced: set[int] = set()
        """Has the members that have shown the fence."""

    async def run(self) -> None:
        urls = self._local.state.live_urls or self._source.urls
        await first_of(
            self._until_attempt_ends(),
            *(_repeat(self._poll, url) for url in urls),
            *map(self._watch_port, urls),
        )

    async def _until_attempt_ends(self) -> None:
        while self._local.state.phase in FENCED and self._local.state.attempt == self._attempt:
            self._watch.record_attempt(system.seconds_since_boot())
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
        if await self._source.has_one_address(url):
            self._shows_stop.add(url)
        while True:
            if url in self._member_at and now() - self._responded_at[url] > _LATE_SECONDS:
                member_id = self._member_at[url]
                ports = await all_of(map(probe_port, self._own_ports(url, member_id)))
                if set(ports) == {Port.REFUSES}:
                    self._record_sighting(member_id)
            await asyncio.sleep(CHECK_INTERVAL_SECONDS)

    def _is_direct(self, url: str) -> bool:
        """Returns whether `url` belongs to a member itself, and not to a forwarder."""
        state = self._local.state
        return url in (state.stop_urls or state.fence_urls)

    def _own_ports(self, url: str, member_id: int) -> list[str]:
        """Returns URLs that refuse connections only when the member at `url` has stopped."""
        local = self._local
        members = [each for each in local.state.source_members if each.id == member_id]
        peer_urls = peer_urls_of(self._source, members, local.peer_urls)
        if not self._is_direct(url):
            return [each for each in peer_urls if each in local.state.stop_urls]
        return [url] if url in self._shows_stop or not local.state.sees_peer_ports else peer_urls

    def _record_sighting(self, member_id: int) -> None:
        self._watch.record_sighting(member_id, self._voters, system.seconds_since_boot())


async def _repeat(job: Callable[[str], Awaitable[None]], url: str) -> None:
    while True:
        with contextlib.suppress(*TRANSIENT_ERRORS):
            await job(url)
        await asyncio.sleep(CHECK_INTERVAL_SECONDS)

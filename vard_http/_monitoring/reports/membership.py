"""Exports what a member knows of the quorum and of its own entry in the member list.

`vardctl check` cannot find that out from outside: it may not reach every member, a member that is
down does not tell whether it votes, and open connections hide a wrong peer URL.
"""

import asyncio
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from vard_http._api.http.metrics import family
from vard_http._config import Config
from vard_http._config.identity import format_id
from vard_http._config.urls import resolve_urls
from vard_http._replica import ServerReplica
from vard_http._replica.start import resolve_address

if TYPE_CHECKING:
    from prometheus_client import Metric

COMPARE_INTERVAL_SECONDS: Final = 1.0

RESOLVE_INTERVAL_SECONDS: Final = 10.0
"""URLs whose texts differ are looked up in DNS again after this long."""


class MembershipReport:
    """Reports which voters respond, and whether this member is listed at its own peer URLs."""

    def __init__(self, replica: ServerReplica, advertised_urls: Sequence[str]) -> None:
        self._replica = replica
        self._advertised_urls = advertised_urls
        self._wrong_urls: Sequence[str] | None = None
        """The listed URLs, if the latest comparison has found that they are not the advertised."""

    def metrics(self) -> Iterator[Metric]:
        """Yields a sample for each voter, and one for this member's URLs."""
        responding = self._responding()
        voters = {(format_id(voter),): voter in responding for voter in self._replica.voters}
        yield family("vard_voter_responding", voters, "member")
        is_wrong = self._wrong_urls == self._listed_urls()
        advertised = {(",".join(self._advertised_urls),): is_wrong}
        yield family("vard_peer_urls_differ", advertised, "advertised")

    async def watch_urls(self) -> None:
        """Keeps comparing the listed URLs with the advertised ones, unless those are the default.

        A member that has data needs no --initial-advertise-peer-urls, so the default says nothing.
        """
        if self._advertised_urls == Config().initial_advertise_peer_urls:
            return
        loop = asyncio.get_running_loop()
        while True:
            listed = self._listed_urls()
            is_right = not listed or sorted(listed) == sorted(self._advertised_urls)
            if not is_right:
                is_right = await asyncio.to_thread(self._resolves_to_advertised, listed)
            self._wrong_urls = None if is_right else listed
            due = loop.time() + RESOLVE_INTERVAL_SECONDS
            while self._listed_urls() == listed and loop.time() < due:  # noqa: ASYNC110
                await asyncio.sleep(COMPARE_INTERVAL_SECONDS)

    def _listed_urls(self) -> Sequence[str]:
        me = self._replica.cluster.members.get(self._replica.me)
        return () if me is None else me.peer_urls

    def _resolves_to_advertised(self, urls: Sequence[str]) -> bool:
        """Compares as self-repair does when it looks for this member's entry. It may block."""
        advertised = resolve_urls(self._advertised_urls, resolve_address)
        return resolve_urls(urls, resolve_address) == advertised

    def _responding(self) -> set[int]:
        """Returns the members that this one hears, without those that it knows to store nothing.

        A disk hangs if a write takes longer than the request timeout. Until then, requests succeed.
        """
        replica = self._replica
        state = replica.raft.state
        if state.is_leader:
            responding = state.progress.keys() - replica.quorum_check.failed_followers()
        elif state.status is None or state.status.unheard is None:
            responding = set()
        else:
            responding = set(state.peers()).difference(state.status.unheard)
        hangs = replica.writer.stalled_seconds() >= replica.settings.request_timeout
        if not (hangs or replica.quota.disk_full):
            responding.add(replica.me)
        return responding

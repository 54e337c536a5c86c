"""Exports what a member knows of the quorum, and whether its configuration fits the member list.

`vardctl check` cannot find that out from outside: it may not reach every member, a member that is
down does not tell whether it votes, and open connections hide a wrong peer URL.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Any, Final

from vard_http._api.http.metrics import family
from vard_http._config import Config
from vard_http._config.identity import format_id
from vard_http._config.urls import resolve_urls
from vard_http._replica import ServerReplica
from vard_http._replica.start import resolve_address
from vard_http._util.periods import next_period

if TYPE_CHECKING:
    from prometheus_client import Metric

COMPARE_INTERVAL_SECONDS: Final = 1.0

RESOLVE_INTERVAL_SECONDS: Final = 10.0
"""URLs whose texts differ are looked up in DNS again after this long."""


class _UrlComparison:
    """Finds out whether the member list has other peer URLs than a member's configuration."""

    def __init__(
        self, configured: Sequence[str], read_listed: Callable[[], list[str] | None]
    ) -> None:
        """Creates a comparison. `read_listed` returns None while there is nothing to compare."""
        self._configured = sorted(configured)
        self._read_listed = read_listed
        self._wrong_urls: list[str] | None = None
        """The listed URLs, if the latest comparison has found that they are not the configured."""

    @property
    def differs(self) -> bool:
        return self._wrong_urls is not None and self._wrong_urls == self._read_listed()

    async def watch(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            listed = self._read_listed()
            is_right = True
            if listed is not None and sorted(listed) != self._configured:
                is_right = await asyncio.to_thread(self._resolves_to_configured, listed)
            self._wrong_urls = None if is_right else listed
            due = loop.time() + RESOLVE_INTERVAL_SECONDS
            while self._read_listed() == listed and loop.time() < due:
                await next_period(COMPARE_INTERVAL_SECONDS)

    def _resolves_to_configured(self, urls: Sequence[str]) -> bool:
        """Compares as self-repair does when it looks for this member's entry. It may block."""
        configured = resolve_urls(self._configured, resolve_address)
        return resolve_urls(urls, resolve_address) == configured


class MembershipReport:
    """Reports which voters respond, and whether the member list agrees with the configuration."""

    def __init__(self, replica: ServerReplica, config: Config) -> None:
        self._replica = replica
        self._config = config
        self._own = _UrlComparison(config.initial_advertise_peer_urls, self._own_urls)
        others = (urls for name, urls in config.initial_cluster.items() if name != config.name)
        self._others = _UrlComparison(list(chain.from_iterable(others)), self._urls_of_others)

    def metrics(self) -> Iterator[Metric]:
        """Yields a sample for each voter, and one for each comparison."""
        responding = self._responding()
        voters = {(format_id(voter),): voter in responding for voter in self._replica.voters}
        yield family("vard_voter_responding", voters, "member")
        advertised = {(",".join(self._config.initial_advertise_peer_urls),): self._own.differs}
        yield family("vard_peer_urls_differ", advertised, "advertised")
        yield family("vard_initial_cluster_differs", self._others.differs)

    @property
    def jobs(self) -> list[Callable[[], Coroutine[Any, Any, None]]]:
        """Returns the comparisons for which the configuration has something to say.

        A member that has data needs no --initial-advertise-peer-urls, so the default says nothing.
        Discovery has no list of members, and --auto-resize changes the members to fit the list.
        """
        config = self._config
        if config.initial_advertise_peer_urls == Config().initial_advertise_peer_urls:
            return []
        if config.uses_discovery or config.auto_resize:
            return [self._own.watch]
        return [self._own.watch, self._others.watch]

    def _own_urls(self) -> list[str] | None:
        me = self._replica.cluster.members.get(self._replica.me)
        return list(me.peer_urls) if me and me.peer_urls else None

    def _urls_of_others(self) -> list[str] | None:
        members = self._replica.cluster.members
        me = self._replica.me
        others = (member.peer_urls for member in members.values() if member.id != me)
        return list(chain.from_iterable(others)) if me in members else None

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

"""The member's side: gets from an empty, outdated or damaged directory to one that may start.

Old files are set aside only once the cluster of their history has responded, and before the old ID
is given up. A crash at any step therefore leaves either the same fault or an empty directory, and
the next start continues from there.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from pathlib import Path
from typing import Final

from vard_http.config import Config, check_bootstrap
from vard_http.config.identity import cluster_id, format_id, member_id
from vard_http.config.urls import resolve_urls
from vard_http.net import BoundSocket
from vard_http.net.tls import TlsContexts
from vard_http.rejoin.decision import Bootstrap, Decision, Join, Replace, Wait, decide, received
from vard_http.rejoin.report import Query, Report, Reports
from vard_http.rejoin.survey import survey
from vard_http.rejoin.waiting_port import WaitingPort
from vard_http.replica import ServerReplica
from vard_http.replica.cluster.history import describe_history, describe_peers, random_id
from vard_http.replica.cluster.succession import rejoining
from vard_http.replica.errors import OtherHistory, StartError, add_command
from vard_http.replica.start import resolve_address
from vard_http.storage import Identity, exists, set_aside
from vard_http.storage.notes import read_notes
from vard_http.util.logger import Logger

log = Logger("rejoin")

RETRY_SECONDS: Final = 0.25
TIMEOUT_SECONDS: Final = 10.0
LOG_INTERVAL_SECONDS: Final = 10.0

QUEUED_SECONDS: Final = 2.0
"""Several members may wait for their turn to join, and each survey costs all a TLS handshake."""

QUIET_SECONDS: Final = 2.5
"""No member with data has tried to connect for this long before a new cluster is formed.

It exceeds the longest pause between a peer's attempts.
"""

SILENCE_SECONDS: Final = 10.0
"""A new member waits this long for silent members, before it completes a quorum without them."""


class Repair:
    """One attempt, which lasts until it succeeds or is cancelled."""

    def __init__(
        self,
        config: Config,
        tls: TlsContexts,
        known_peers: Iterable[Sequence[str]],
        request_addition: Callable[[], Awaitable[str]] | None = None,
    ) -> None:
        """`known_peers` are from the lost data. Raises ConfigError.

        `request_addition` returns the leader's refusal, if any. It is called only if this member
        can join, since a learner that never starts keeps all others out.
        """
        check_bootstrap(config, resolve=resolve_address)
        self._config = config
        self._tls = tls
        self._request_addition = request_addition
        self._data_dir = Path(config.data_dir)
        self._own_urls = config.initial_cluster[config.name]
        self._peers = {*map(tuple, known_peers), *config.initial_cluster.values()} - {
            self._own_urls
        }
        token = config.initial_cluster_token
        founders = [member_id(urls, token) for urls in config.initial_cluster.values()]
        self._as_founder = Identity(
            cluster_id(founders), member_id(self._own_urls, token), config.name
        )
        self._founder = min(config.initial_cluster) if config.initial_restore else config.name
        self.is_first_start = False
        """`run` has found that no member has any data."""
        self._logged = ("", 0.0)
        self._waiting_since: float | None = None

    async def run(self, sockets: Sequence[BoundSocket]) -> Identity:
        """Returns the identity for the now empty directory. Raises StorageError or StartError."""
        has_had_data = set_aside.has_had_data(self._data_dir)
        is_first = not has_had_data and self._config.initial_cluster_state == "new"
        new_cluster_id = format_id(self._as_founder.cluster_id)
        token = random_id()
        port = WaitingPort(Report(new_cluster_id, is_pristine=is_first, token=token))
        query = Query(confirm=True)
        async with port.listening(sockets, self._tls):
            while True:
                reports = await survey(
                    sorted(self._peers), query, TIMEOUT_SECONDS, self._tls.client_context
                )
                query = Query(confirm=True)
                self._check_not_duplicate(reports)
                self._check_history(reports)
                trusts_minority = self._has_waited(reports) and not has_had_data
                # Comparing URLs may need DNS.
                match await asyncio.to_thread(
                    self._decide, reports, new_cluster_id if is_first else None, trusts_minority
                ):
                    case Bootstrap() if self._founder != self._config.name:
                        self._explain(f"{self._founder} has to restore the backup first")
                    case Bootstrap():
                        if await self._is_unclaimed(port, reports):
                            self.is_first_start = True
                            return self._as_founder
                    case Join(cluster, member):
                        await self._set_aside()
                        log.info("joining the cluster", id=member)
                        return Identity(int(cluster, 16), int(member, 16), self._config.name)
                    case Replace(member):
                        await self._set_aside()
                        rejection = "".join(report.rejection for report in received(reports))
                        self._explain(rejection or f"the leader has to replace member {member}")
                        query = Query(confirm=True, replace=member, token=token)
                    case Wait(reason):
                        await self._wait(reason, reports)
                await asyncio.sleep(RETRY_SECONDS)

    async def _wait(self, reason: str, reports: Reports) -> None:
        has_leader = any(report.is_confirmed for report in received(reports))
        if has_leader and self._request_addition and (refusal := await self._request_addition()):
            self._explain(f"{reason}: {refusal}")
            await asyncio.sleep(QUEUED_SECONDS)
        else:
            self._explain(reason)

    def _check_not_duplicate(self, reports: Reports) -> None:
        for report in received(reports):
            if report.is_duplicate:
                raise StartError(
                    f"{report.rejection}, so this is a second process with its settings; correct"
                    " --name and --initial-advertise-peer-urls"
                )

    def _has_waited(self, reports: Reports) -> bool:
        """The wait begins with the first member that has a log, as others may be starting too."""
        now = asyncio.get_running_loop().time()
        if self._waiting_since is None or not any(each.members for each in received(reports)):
            self._waiting_since = now
        return now - self._waiting_since > SILENCE_SECONDS

    def _decide(
        self, reports: Reports, new_cluster_id: str | None, trusts_minority: bool
    ) -> Decision:
        # The leader may have joined after --initial-cluster was written.
        for report in received(reports):
            listed = (member.peer_urls for member in report.members)
            self._peers |= {urls for urls in listed if urls and not self._is_mine(urls)}
        config = self._config
        return decide(
            reports,
            self._is_mine,
            new_cluster_id,
            trusts_minority=trusts_minority,
            add_command="" if config.auto_resize else add_command(config.name, self._own_urls),
        )

    def _is_mine(self, urls: Sequence[str]) -> bool:
        own = self._own_urls
        if sorted(urls) == sorted(own):
            return True
        if tuple(urls) in self._peers:
            return False
        return resolve_urls(urls, resolve_address) == resolve_urls(own, resolve_address)

    async def _is_unclaimed(self, port: WaitingPort, reports: Reports) -> bool:
        """Guards against members that were added after --initial-cluster was written."""
        if any(report.members for report in received(reports)):
            return True  # Another founder has passed this check, and is now connecting.
        if port.raft_connections:
            self._explain(
                "a member that is not in --initial-cluster has data and knows this one; list all"
                " present members there"
            )
        port.raft_connections = 0
        await asyncio.sleep(QUIET_SECONDS)
        return not port.raft_connections

    def _check_history(self, reports: Reports) -> None:
        """Raises OtherHistory. Even a damaged database may be all that is left of its history."""
        ours = read_notes(self._data_dir).history if exists(self._data_dir) else None
        theirs = {
            url: report.claim.history
            for url, report in reports.items()
            if isinstance(report, Report) and (report.claim.history or report.is_confirmed)
        }
        leaders = [report.claim.history for report in received(reports) if report.is_confirmed]
        if ours is not None and theirs and ours not in (leaders or theirs.values()):
            raise OtherHistory(str(self._data_dir), describe_history(ours), describe_peers(theirs))

    async def _set_aside(self) -> None:
        if place := await asyncio.to_thread(set_aside.move_database, self._data_dir):
            log.warning("the old files are set aside, and may be deleted", directory=str(place))

    def _explain(self, reason: str) -> None:
        now = asyncio.get_running_loop().time()
        last_reason, logged_at = self._logged
        if reason != last_reason or now - logged_at > LOG_INTERVAL_SECONDS:
            self._logged = (reason, now)
            log.warning("this member has no usable data and is waiting", reason=reason)


async def wait_until_rejoined(replica: ServerReplica) -> None:
    """Clients still have this member's URL, and as a learner it would reject their requests."""
    loop = asyncio.get_running_loop()
    next_warning = loop.time() + LOG_INTERVAL_SECONDS
    while _awaits_promotion(replica):
        if loop.time() > next_warning:
            next_warning += LOG_INTERVAL_SECONDS
            log.warning("waiting for a leader with --auto-rejoin to promote this member")
        await asyncio.sleep(RETRY_SECONDS)


def _awaits_promotion(replica: ServerReplica) -> bool:
    me = replica.cluster.members.get(replica.me)
    if me is None or not me.learner:
        return False
    return me in rejoining(replica.cluster) or replica.is_leader

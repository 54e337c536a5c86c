"""The member's side: gets from an empty, outdated or damaged directory to one that may start.

Old files are set aside only once the cluster of their incarnation has responded, and before the old
ID is given up. A crash at any step therefore leaves either the same fault or an empty directory,
and the next start continues from there.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Final

import msgspec

from vard_http._config import Config, check_bootstrap
from vard_http._config.identity import cluster_id, format_id, member_id
from vard_http._config.urls import resolve_urls
from vard_http._listener import BoundSocket
from vard_http._listener.tls import TlsContexts
from vard_http._rejoin.messages import exit_error, explain
from vard_http._rejoin.reading import read_flags
from vard_http._rejoin.report import Query, Report, Reports, responses
from vard_http._rejoin.start import decide_start
from vard_http._rejoin.start.facts import Backups, BackupsUnknown, NoData, NoNewerBackup
from vard_http._rejoin.start.outcomes import (
    Bootstrap,
    Cause,
    Exit,
    Join,
    JoinByFlags,
    Replace,
    Wait,
)
from vard_http._rejoin.survey import survey
from vard_http._rejoin.wait_log import LOG_INTERVAL_SECONDS, WaitLog
from vard_http._rejoin.waiting_port import WaitingPort
from vard_http._replica import ServerReplica
from vard_http._replica.cluster.incarnation import random_id
from vard_http._replica.cluster.succession import rejoining
from vard_http._replica.start import resolve_address
from vard_http._storage import Identity, exists, set_aside
from vard_http._storage.errors import StorageDamaged, StorageError
from vard_http._storage.etcd_origin import old_copies
from vard_http._storage.notes import Notes, read_notes
from vard_http._storage.unfinished_restore import has_unfinished_restore
from vard_http._util import threads
from vard_http._util.logger import Logger
from vard_http.raft.incarnation import Incarnation

log = Logger("rejoin")

RETRY_SECONDS: Final = 0.25
TIMEOUT_SECONDS: Final = 10.0

QUEUED_SECONDS: Final = 2.0
"""Several members may wait for their turn to join, and each survey costs all a TLS handshake."""

QUIET_SECONDS: Final = 2.5
"""No member with data has tried to connect for this long before a new cluster is formed.

It exceeds the longest pause between a peer's attempts, also if the last one has timed out.
"""

BRIEF_QUIET_SECONDS: Final = 1.25
"""This replaces QUIET_SECONDS without --auto-rejoin. A peer that is refused retries each second."""

JOINER_TIMEOUT_SECONDS: Final = 1.0
"""A member that joins by its flags only looks for waiting founders, which respond at once."""

SILENCE_SECONDS: Final = 10.0
"""A new member waits this long for members that are silent, or that have stopped calling it."""

BACKUP_WAIT_SECONDS: Final = 2.0
"""A slower backup location does not delay a member whose cluster is running."""

BACKUP_RETRY_SECONDS: Final = 10.0

_LOSSES: Final = (Cause.QUORUM_LOST, Cause.ALL_DATA_LOST, Cause.NO_PEERS)
"""These show that no cluster can repair this member. A silent peer does not: it may be starting."""


class Repair:
    """Finds the cluster and the identity for a member without usable data.

    It is one attempt, which lasts until it succeeds or is cancelled.
    """

    def __init__(
        self,
        config: Config,
        tls: TlsContexts,
        known_peers: Iterable[Sequence[str]],
        request_addition: Callable[[], Awaitable[str]] | None = None,
        find_newer_backup: Callable[[str], Backups] | None = None,
        known_notes: Notes | None = None,
        doubt: str = "",
        *,
        may_be_called: bool = True,
    ) -> None:
        """Checks the bootstrap flags, and collects the peers to ask.

        `known_peers` are from the lost data. Raises ConfigError. `request_addition` returns the
        leader's refusal, if any. It is called only if this member can join, since a learner that
        never starts keeps all others out. `find_newer_backup` gets the ID of the new cluster, and
        may block. `known_notes` are derived from the database, if that could be loaded.
        `doubt` is the message of a StorageInDoubt, if that is why the data cannot be used.
        Without `may_be_called`, a first start does not wait for peers that the flags omit.
        """
        check_bootstrap(config, resolve=resolve_address)
        self._config = config
        self._flags = read_flags(config)
        self._find_newer_backup = find_newer_backup
        self._backups: Backups = NoNewerBackup()
        quiet_seconds = QUIET_SECONDS if config.auto_rejoin else BRIEF_QUIET_SECONDS
        self._quiet_seconds = quiet_seconds if may_be_called else 0
        self._tls = tls
        self._known_notes = known_notes
        self._doubt = doubt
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
        self.is_first_start = False
        """`run` has found that no member has any data."""
        self._explain = WaitLog("this member has no usable data and is waiting").explain
        self._waiting_since: float | None = None

    async def run(self, sockets: Sequence[BoundSocket]) -> Identity | None:
        """Returns the identity for the now empty directory, or None if the flags decide it.

        The caller holds the directory's lock. Raises StorageError or StartError.
        """
        has_had_data = self._config.auto_rejoin and set_aside.has_had_data(self._data_dir)
        is_unused = not (has_had_data or self._has_unfinished_restore or self._etcds_copy)
        is_first = is_unused and self._config.initial_cluster_state == "new"
        report = Report(
            format_id(self._as_founder.cluster_id),
            is_pristine=is_first,
            is_joiner=is_unused and not is_first,
            token=random_id(),
        )
        port = WaitingPort(report)
        async with AsyncExitStack() as stack:
            if is_first and self._find_newer_backup:
                self._set_backups(port, BackupsUnknown("it has not responded yet"))
                search = asyncio.create_task(self._search_backups(port, self._find_newer_backup))
                stack.callback(search.cancel)
                await asyncio.wait([search], timeout=BACKUP_WAIT_SECONDS)
            await stack.enter_async_context(port.listening(sockets, self._tls))
            return await self._follow_decisions(port, has_had_data=has_had_data)

    async def _search_backups(self, port: WaitingPort, find: Callable[[str], Backups]) -> None:
        while True:
            self._set_backups(port, await threads.in_thread(find, port.report.cluster_id))
            if not port.report.waits_for_backups:
                return
            await asyncio.sleep(BACKUP_RETRY_SECONDS)

    def _set_backups(self, port: WaitingPort, backups: Backups) -> None:
        self._backups = backups
        waits = not isinstance(backups, NoNewerBackup)
        port.report = msgspec.structs.replace(port.report, waits_for_backups=waits)

    async def _follow_decisions(self, port: WaitingPort, *, has_had_data: bool) -> Identity | None:
        flags = self._flags
        needs_peers = flags.auto_rejoin or port.report.is_pristine
        query = Query(confirm=needs_peers)
        timeout_seconds = TIMEOUT_SECONDS if needs_peers else JOINER_TIMEOUT_SECONDS
        listens_since = asyncio.get_running_loop().time()
        previous = None
        while True:
            was_dialed = self._is_dialed(port, listens_since)
            peers = sorted(self._peers)
            reports = await survey(peers, query, timeout_seconds, self._tls.client_context)
            is_dialed = self._is_dialed(port, listens_since)
            if is_dialed and not was_dialed:
                is_dialed = None  # The caller may be a founder that has gone on since its report.
            local = NoData(
                new_cluster_id=port.report.cluster_id if port.report.is_pristine else None,
                own_urls=await self._learn_urls(reports),
                founder_id=format_id(self._as_founder.node_id),
                is_joiner=port.report.is_joiner,
                has_unfinished_restore=self._has_unfinished_restore,
                etcds_copy="" if has_had_data else self._etcds_copy,
                incarnation=self._former_incarnation(),
                backups=self._backups,
                is_dialed=is_dialed,
                trusts_minority=self._has_waited(reports)
                and not (has_had_data or self._etcds_copy),
            )
            query = Query(confirm=needs_peers)
            match outcome := decide_start(local, flags, reports):
                case JoinByFlags():
                    return None
                case Bootstrap():
                    self.is_first_start = True
                    return self._as_founder
                case Join(cluster, member):
                    await self._set_aside()
                    log.info("joining the cluster", id=member)
                    return Identity(int(cluster, 16), int(member, 16), flags.name)
                case Replace(member):
                    await self._set_aside()
                    rejection = "".join(each.rejection for each in responses(reports).values())
                    self._explain(rejection or f"the leader has to replace member {member}")
                    query = Query(confirm=True, replace=member, token=port.report.token)
                case Wait(Cause.UNDECIDED):
                    pass
                case Wait(Cause.QUORUM_LOST) if outcome != previous:
                    # Reports are of different moments. A peer that had no data yet in its own may
                    # have taken part in a later one, which looks like a loss. So ask again.
                    pass
                case Wait(cause) if cause in _LOSSES and self._has_data_in_doubt:
                    # The advice for lost data would give up writes that may be here.
                    raise StorageError(self._doubt)
                case Wait(cause):
                    await self._wait(cause, explain(outcome, local, flags, reports))
                case Exit():
                    raise exit_error(outcome, local, flags, reports)
            previous = outcome
            await asyncio.sleep(RETRY_SECONDS)

    def _is_dialed(self, port: WaitingPort, listens_since: float) -> bool | None:
        """Returns whether a member tries to connect, or None if it is too early to tell."""
        now = asyncio.get_running_loop().time()
        if port.dialed_at is not None:
            return now - port.dialed_at < SILENCE_SECONDS
        return None if now - listens_since < self._quiet_seconds else False

    @property
    def _has_unfinished_restore(self) -> bool:
        is_repeated = self._config.initial_restore and self._flags.restorer == self._flags.name
        return has_unfinished_restore(self._data_dir) and not (
            is_repeated or exists(self._data_dir)
        )

    @property
    def _etcds_copy(self) -> str:
        """Returns the path of etcd's old files, if the flags would found a cluster beside them."""
        copies = old_copies(self._data_dir)
        return str(copies[-1]) if copies and self._config.initial_cluster_state == "new" else ""

    @property
    def _has_data_in_doubt(self) -> bool:
        return bool(self._doubt) and exists(self._data_dir)

    def _former_incarnation(self) -> Incarnation | None:
        """Returns the incarnation of the old files, if there are any. Raises StorageError."""
        if not exists(self._data_dir):
            return None
        try:
            return read_notes(self._data_dir).incarnation
        except StorageDamaged as error:
            if self._known_notes is None:
                # The files must not give way to an unknown cluster, so no repair can help.
                raise StorageError(str(error)) from error
            return self._known_notes.incarnation

    async def _wait(self, cause: Cause, reason: str) -> None:
        request = self._request_addition
        if cause is Cause.LEADER_SILENT and self._has_data_in_doubt:
            reason += f". If they cannot be started, stop this member, where {self._doubt}"
        if cause is Cause.NOT_ADDED and request and (refusal := await request()):
            self._explain(f"{reason}: {refusal}")
            await asyncio.sleep(QUEUED_SECONDS)
        else:
            self._explain(reason)

    def _has_waited(self, reports: Reports) -> bool:
        """Returns whether this member has waited long enough for the silent ones.

        The wait begins with the first member that has a log, as others may be starting too.
        """
        now = asyncio.get_running_loop().time()
        if self._waiting_since is None or not any(
            report.members for report in responses(reports).values()
        ):
            self._waiting_since = now
        return now - self._waiting_since > SILENCE_SECONDS

    async def _learn_urls(self, reports: Reports) -> set[tuple[str, ...]]:
        """Returns the listed URLs that are this member's.

        A repair asks the others from now on, because --initial-cluster may predate the leader.
        """
        members = (member for report in responses(reports).values() for member in report.members)
        listed = {member.peer_urls for member in members if member.peer_urls}
        own = await asyncio.to_thread(
            lambda: set(filter(self._is_mine, listed))
        )  # It may need DNS.
        if self._flags.auto_rejoin:
            self._peers |= listed - own
        return own

    def _is_mine(self, urls: Sequence[str]) -> bool:
        own = self._own_urls
        if sorted(urls) == sorted(own):
            return True
        if tuple(urls) in self._peers:
            return False
        return resolve_urls(urls, resolve_address) == resolve_urls(own, resolve_address)

    async def _set_aside(self) -> None:
        if place := await asyncio.to_thread(set_aside.move_database, self._data_dir):
            log.warning("the old files are set aside, and may be deleted", directory=str(place))


async def wait_until_rejoined(replica: ServerReplica) -> None:
    """Waits until this member, if it is rejoining, has been promoted.

    Clients still have this member's URL, and as a learner it would reject their requests.
    """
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

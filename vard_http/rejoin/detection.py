"""Stops a member that runs on an earlier copy of its data, or on data of another history."""

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from ssl import SSLContext
from typing import Final

from vard_http.config.identity import format_id
from vard_http.peer import Handshake
from vard_http.raft import NOBODY, Raft
from vard_http.raft.configuration import is_quorum
from vard_http.raft.history import History
from vard_http.rejoin.decision import find_loss
from vard_http.rejoin.report import BOOTSTRAP_TERM, Query, Report
from vard_http.rejoin.survey import survey
from vard_http.replica import ServerReplica
from vard_http.replica.cluster.history import describe_history, describe_peers
from vard_http.replica.cluster.logged import read_logged
from vard_http.replica.errors import DataLost, OtherHistory
from vard_http.storage.notes import NOTES, Notes, Verdict, read_notes, write_notes
from vard_http.util.logger import Logger

log = Logger("rejoin")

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
        self._data_dir = Path(replica.settings.data_dir)
        self._warnings = set[str]()
        self._seen = set[asyncio.Transport]()
        self._paused = asyncio.Queue[tuple[Sequence[str], asyncio.Transport]]()

    def check_verdict(self) -> None:
        """Raises DataLost or OtherHistory if an earlier process has found that, or StorageError."""
        replica = self._replica
        notes = read_notes(self._data_dir)
        verdict = notes.verdict
        history = replica.history_guard.claim().history
        if notes.superseded_by is not None and history == notes.history:
            theirs = (
                f"it was removed by {describe_history(notes.superseded_by)}; to go back all the"
                f" same, delete {NOTES} there"
            )
            raise OtherHistory(replica.settings.data_dir, describe_history(history), theirs)
        if verdict is None:
            return
        is_same_data = (
            (verdict.cluster_id, verdict.member_id) == (replica.cluster_id, replica.me)
            and history in (notes.history, None)  # --force-new-cluster begins another.
            and self._raft.state.log.last_index < verdict.required_index
        )
        if is_same_data:
            raise self._data_lost(verdict.cause)
        self._store()

    def note_history(self) -> None:
        """Lets a repair know the history even if the database is damaged by then."""
        history = self._replica.history_guard.claim().history
        if read_notes(self._data_dir).history != history:
            self._store()

    def _store(self, verdict: Verdict | None = None, superseded_by: History | None = None) -> None:
        history = self._replica.history_guard.claim().history
        try:
            write_notes(self._data_dir, Notes(history, verdict, superseded_by))
        except OSError as error:
            log.error("cannot write", path=str(self._data_dir / NOTES), cause=str(error))

    async def check_before_start(self) -> None:
        """Raises DataLost or OtherHistory."""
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
                if replica.leader == NOBODY:
                    self._warn_of_voting_learners()

    def _warn_of_voting_learners(self) -> None:
        """A leader would correct the list (`missing_promotion`), but may need this very vote."""
        replica = self._replica
        for member in read_logged(replica).members.values():
            if member.learner and member.id in replica.voters and not member.name:
                self._warn(
                    f"member {member.id:x} at {','.join(member.peer_urls)} is listed as a learner,"
                    " but an earlier version has made it a voter; start it, or if that is"
                    " impossible, start one member once with --force-new-cluster"
                )

    def _warn(self, text: str) -> None:
        if text not in self._warnings:
            self._warnings.add(text)
            log.warning(text)

    async def _check(self, peers: Iterable[Sequence[str]], timeout_seconds: float) -> None:
        replica = self._replica
        reports = await survey(peers, Query(), timeout_seconds, self._make_context)
        claim = replica.history_guard.claim()
        foreign = {}
        for url, report in reports.items():
            if isinstance(report, str) or report.cluster_id != format_id(replica.cluster_id):
                continue
            if claim.conflicts_with(report.claim):
                foreign[url] = report
            else:
                self._check_log(url, report)
        if foreign:
            self._meet_other_history(foreign)

    def _check_log(self, url: str, report: Report) -> None:
        replica = self._replica
        me = format_id(replica.me)
        state = self._raft.state
        last_index = state.log.last_index
        is_new = state.current_term == BOOTSTRAP_TERM and not state.snapshot.index
        first_run = replica.machine.first_run
        proof = find_loss(report, me, last_index, self._is_mine, is_new=is_new, first_run=first_run)
        if proof is None:
            return
        if replica.history_guard.is_restored and not replica.published.done():
            # A repair would undo the restore. Without a leader, the others may be restored next.
            if report.is_leader:
                theirs = describe_peers({url: report.claim.history})
                raise OtherHistory(replica.settings.data_dir, "a restored backup", theirs)
            return
        replica.halt()  # The log must not grow beyond what the verdict is about.
        what = "lost its data" if is_new else "started from an earlier copy of its data"
        cause = f"member {me} has {what}: {proof}"
        acknowledged = [member.acknowledged for member in report.members if member.id == me]
        required_index = max([last_index + 1, *acknowledged])
        self._store(Verdict(replica.cluster_id, replica.me, required_index, cause))
        raise self._data_lost(cause)

    def _data_lost(self, cause: str) -> DataLost:
        replica = self._replica
        return DataLost(cause, format_id(replica.me), replica.settings.name, self._own_urls)

    def _meet_other_history(self, foreign: Mapping[str, Report]) -> None:
        """Only the side that is removed or cannot serve exits, so that the other continues."""
        replica = self._replica
        ours = describe_history(replica.history_guard.claim().history)
        theirs = describe_peers({url: report.claim.history for url, report in foreign.items()})
        self._warn(f"this member has data of {ours}, but {theirs}; it accepts only its own history")
        members = read_logged(replica).members
        for report in foreign.values():
            history = report.claim.history
            is_forced = history is not None and history.origin == "forced"
            if is_forced and format_id(replica.me) in report.removed:
                # The removed members may be a majority, and must not serve again beside it.
                replica.halt()
                self._store(superseded_by=history)
                replica.presence.leave()
                return
        # A machine with a removed member's directory may be about to become a new member.
        foreign_ids = {report.member_id for report in foreign.values()}
        remaining = [
            id
            for id, member in members.items()
            if format_id(id) not in foreign_ids
            and (not member.name or foreign.keys().isdisjoint(member.peer_urls))
        ]
        if not is_quorum(self._raft.configuration, remaining):
            raise OtherHistory(replica.settings.data_dir, ours, theirs)

    def _is_mine(self, urls: Sequence[str]) -> bool:
        return sorted(urls) == sorted(self._own_urls)

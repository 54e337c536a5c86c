"""Asks `decide_start` about a member's data, before Raft starts and while it makes no progress."""

import asyncio
import dataclasses
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from ssl import SSLContext
from typing import Final

from msgspec.structs import replace

from vard_http._peer import Handshake, HandshakeRejected
from vard_http._peer.handshake import NEW_STREAM, too_old
from vard_http._rejoin.messages import describe_loss, exit_error, explain
from vard_http._rejoin.reading import indexes_to_compare, last_committed, read_data
from vard_http._rejoin.report import BOOTSTRAP_TERM, Query, Reports, responses, too_old_peers
from vard_http._rejoin.start import decide_start
from vard_http._rejoin.start.divergence import diverged_peers
from vard_http._rejoin.start.facts import Data, Flags
from vard_http._rejoin.start.outcomes import Cause, Exit, Outdated, Proof, Resume, Wait
from vard_http._rejoin.survey import survey
from vard_http._replica import ServerReplica
from vard_http._replica.errors import DataLost, StartError
from vard_http._storage.notes import NOTES, Notes, OutdatedNote, read_notes, write_notes
from vard_http._util.logger import Logger
from vard_http.raft import Raft
from vard_http.raft.incarnation import Incarnation

log = Logger("rejoin")

FIRST_TIMEOUT_SECONDS: Final = 0.5
"""The first check delays the start. A member must still start while all others are down."""

INSTALLATION_TIMEOUT_SECONDS: Final = 3.0
"""With --auto-resize, only the first check can find the cluster of a later installation."""

PEER_TIMEOUT_SECONDS: Final = 2.0
"""A peer that can connect but cannot be reached is heard after this delay."""

TIMEOUT_SECONDS: Final = 5.0
STARTING_INTERVAL_SECONDS: Final = 1.0
SERVING_INTERVAL_SECONDS: Final = 10.0

MAX_CALLERS: Final = 16


class LossDetector:
    """Stops a member whose data is outdated or of another incarnation, and keeps its notes."""

    def __init__(
        self,
        replica: ServerReplica,
        raft: Raft,
        own_urls: Sequence[str],
        initial_peers: Sequence[Sequence[str]],
        make_context: Callable[[], SSLContext],
        flags: Flags | None = None,
    ) -> None:
        self._replica = replica
        self._raft = raft
        self._flags = flags or Flags(
            name=replica.settings.name,
            data_dir=replica.settings.data_dir,
            peer_urls=tuple(own_urls),
        )
        self._notes = Notes()
        self._is_removed = asyncio.Event()
        self._was_called = asyncio.Event()
        self._callers = dict[int, Incarnation]()
        self._initial_peers = initial_peers
        self._make_context = make_context
        self._has_published = replica.published.done
        self._data_dir = Path(replica.settings.data_dir)
        self._warnings = set[str]()
        self._seen = dict[asyncio.Transport, Sequence[str]]()
        self._compared = set[Sequence[str]]()
        self._diverged = set[str]()
        """Nothing is read from these URLs, even if the process there has since exited."""
        self._too_old = set[str]()
        """The releases at these URLs were too old when they were last asked."""
        self._paused = asyncio.Queue[tuple[Sequence[str], list[asyncio.Transport]]]()

    def check_verdict(self) -> None:
        """Decides by the directory alone, and records this start.

        Raises StartError or StorageError.
        """
        self._notes = read_notes(self._data_dir)
        try:
            self._decide({})
        except StartError:
            # A forced start may be the remedy, and must then know of one without the flag.
            self._store(self._notes)
            raise
        self.note_incarnation()

    def note_incarnation(self) -> None:
        """Records the incarnation in the notes, and drops obsolete ones.

        A repair needs the incarnation even if the database is damaged.
        """
        notes = self._notes
        incarnation = self._replica.incarnation_guard.claim().incarnation
        is_needed = (
            notes != Notes()
            or (self._flags.auto_rejoin and incarnation is not None)
            or notes.had_force_flag(incarnation) != self._flags.force_new_cluster
        )
        if is_needed and not self._replica.is_halted:
            self._store(Notes(incarnation))

    def _store(self, notes: Notes) -> None:
        notes = replace(notes, force_flag=self._flags.force_new_cluster)
        if notes == self._notes:
            return
        self._notes = notes
        try:
            write_notes(self._data_dir, notes)
        except OSError as error:
            log.error("cannot write", path=str(self._data_dir / NOTES), cause=str(error))

    async def check_before_start(self) -> None:
        """Asks the peers, where necessary, whether this member may start Raft on its data.

        Raises DataLost or OtherIncarnation.
        """
        peers = self._replica.known_peer_urls()
        if self._flags.auto_resize:
            peers = sorted({*peers, *map(tuple, self._initial_peers)})
            await self._wait_for_permission(peers, INSTALLATION_TIMEOUT_SECONDS)
        elif self._replica.term > BOOTSTRAP_TERM:
            await self._wait_for_permission(peers, FIRST_TIMEOUT_SECONDS)
        elif not self._replica.voters:
            # A founder has asked all members. One that joins has its ID from a single member,
            # which may have missed an earlier start under that ID.
            await self._wait_for_permission(self._initial_peers, PEER_TIMEOUT_SECONDS)

    def accept_peer(self, handshake: Handshake, connection: asyncio.Transport) -> None:
        """Works like the replica's method, but first asks what the peer knows.

        The peer may have been down at the start. Otherwise it would get this member's vote at once,
        even if it lacks entries that this member has acknowledged and lost. Or the others' disks
        were set back while this member was cut off. So one that serves asks each new process once.
        A handshake also does not show whether the peer's release is too old.
        """
        try:
            self._replica.accept_peer(handshake, connection)
        except HandshakeRejected:
            self._note_caller(handshake)
            raise
        if connection in self._seen or handshake.is_offer:
            return
        if not self._too_old.isdisjoint(handshake.urls):
            if self._is_known(handshake.urls):
                self._paused.put_nowait((handshake.urls, []))
            raise too_old(handshake.source, "; if you just have, the next attempt succeeds")
        self._seen = {each: urls for each, urls in self._seen.items() if not each.is_closing()}
        urls = self._seen[connection] = handshake.urls
        if self._has_published() and urls in self._compared and handshake.stream != NEW_STREAM:
            return
        if self._is_known(urls):
            # A peer opens its control connection first, but sends nothing until it has both.
            self._compared.discard(urls)
            connections = [each for each in self._seen if self._seen[each] == urls]
            for each in connections:
                each.pause_reading()
            self._paused.put_nowait((urls, connections))

    def _note_caller(self, handshake: Handshake) -> None:
        """Asks for a check if a member of another incarnation has this member's IDs."""
        replica = self._replica
        is_meant = (handshake.cluster_id, handshake.target) == (replica.cluster_id, replica.me)
        if is_meant and (incarnation := handshake.claim.incarnation) is not None:
            self._callers[handshake.source] = incarnation
            if len(self._callers) > MAX_CALLERS:
                del self._callers[next(iter(self._callers))]
            self._was_called.set()

    def _is_known(self, urls: Sequence[str]) -> bool:
        """Returns whether the log or the flags have these URLs. Anyone can send a handshake."""
        return urls in (*self._replica.known_peer_urls(), *self._initial_peers)

    async def run(self) -> None:
        """Stops the replica if a check fails."""
        self._replica.presence.register_removal_handler(self._is_removed.set)
        try:
            async with asyncio.TaskGroup() as checks:
                checks.create_task(self._check_removal())
                checks.create_task(self._check_callers())
                checks.create_task(self._check_periodically())
                while True:
                    urls, connections = await self._paused.get()
                    checks.create_task(self._check_and_resume(urls, connections))
        except ExceptionGroup as errors:
            self._replica.halt()
            if not self._replica.finished.done():
                self._replica.finished.set_exception(errors.exceptions[0])

    async def _check_and_resume(
        self, urls: Sequence[str], connections: Iterable[asyncio.Transport]
    ) -> None:
        if not await self._check([urls], PEER_TIMEOUT_SECONDS):
            # If this member has to exit, the peer should find out why before that.
            await asyncio.sleep(STARTING_INTERVAL_SECONDS)
            await self._check(self._replica.known_peer_urls(), PEER_TIMEOUT_SECONDS)
        for connection in connections:
            if urls[0] in self._diverged:
                connection.abort()
            elif not connection.is_closing():
                self._compared.add(urls)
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
            elif self._too_old:
                # An upgraded peer may be unable to connect, and wait for this member to do so.
                peers = [urls for urls in replica.known_peer_urls() if urls[0] in self._too_old]
                await self._check(peers, TIMEOUT_SECONDS)

    async def _check_callers(self) -> None:
        """Decides by the rejected handshakes. The only member of a cluster has nobody to ask."""
        while True:
            await self._was_called.wait()
            self._was_called.clear()
            if not self._replica.known_peer_urls():
                self._decide({})
            await asyncio.sleep(STARTING_INTERVAL_SECONDS)

    async def _check_removal(self) -> None:
        """Waits until this member is removed, and checks with the peers before it leaves.

        If a forced cluster has removed this member, its directory must not be deleted.
        """
        await self._is_removed.wait()
        await self._check(self._replica.known_peer_urls(), PEER_TIMEOUT_SECONDS)
        self._replica.presence.leave()

    async def _wait_for_permission(
        self, peers: Collection[Sequence[str]], timeout_seconds: float
    ) -> None:
        while not await self._check(peers, timeout_seconds):
            await asyncio.sleep(STARTING_INTERVAL_SECONDS)
            peers = self._replica.known_peer_urls()
            timeout_seconds = TIMEOUT_SECONDS

    async def _check(self, peers: Collection[Sequence[str]], timeout_seconds: float) -> bool:
        """Asks the peers, and returns whether this member may take part now.

        Asks again if this member has committed in a new term meanwhile. The reports would not show
        that it has diverged with those entries, and a peer that it has left behind could then prove
        it outdated.
        """
        while True:
            term, index = last_committed(self._raft.state)
            query = Query(compare=indexes_to_compare(self._raft.state))
            reports = await survey(peers, query, timeout_seconds, self._make_context)
            self._exclude_too_old(reports)
            if last_committed(self._raft.state)[0] == term:
                return self._decide(reports, (term, index))

    def _exclude_too_old(self, reports: Reports) -> None:
        """Ends the connections with peers that are too old, and admits the others again.

        A URL that is no longer the first of a peer is forgotten, because no report would clear it.
        """
        known = {urls[0] for urls in self._replica.known_peer_urls() or self._initial_peers}
        urls = (self._too_old & known) - reports.keys() | set(too_old_peers(reports))
        if urls == self._too_old:
            return
        self._too_old = urls
        self._replica.transport.exclude(urls)
        for connection, peer_urls in self._seen.items():
            if not urls.isdisjoint(peer_urls):
                connection.abort()

    def _decide(self, reports: Reports, committed: tuple[int, int] = (0, 0)) -> bool:
        """Returns whether the member may take part now. Raises StartError if it never may."""
        flags = self._flags
        local = read_data(self._replica, self._notes, reports, committed)
        local = dataclasses.replace(local, callers=[*self._callers.values()])
        peers = responses(reports)
        self._diverged = self._diverged - peers.keys() | diverged_peers(local, peers).keys()
        match outcome := decide_start(local, flags, reports):
            case Resume(warnings):
                for warning in warnings:
                    self._warn(explain(warning, local, flags, reports))
                return True
            case Wait(cause) if cause is not Cause.UNDECIDED:
                self._warn(explain(outcome, local, flags, reports))
            case Outdated():
                raise self._stop_outdated(outcome, local, reports)
            case Exit():
                raise self._stop(outcome, local, reports)
        return False

    def _stop_outdated(self, outcome: Outdated, local: Data, reports: Reports) -> DataLost:
        self._replica.halt()  # The log must not grow beyond what the verdict is about.
        verdict = self._notes.verdict
        if verdict is None or outcome.proof is not Proof.STORED_VERDICT:
            related = filter(local.is_related, responses(reports).values())
            acknowledged = max(report.acknowledged_by(local.member_id) for report in related)
            cause = describe_loss(outcome.proof, local, acknowledged)
            verdict = replace(self._verdict(cause, acknowledged), survivor=outcome.survivor)
            self._store(Notes(local.claim.incarnation, verdict))
        flags = self._flags
        return DataLost(
            verdict.cause, local.member_id, flags.name, flags.peer_urls, verdict.survivor
        )

    def _stop(self, outcome: Exit, local: Data, reports: Reports) -> StartError:
        self._replica.halt()
        if outcome.is_final and outcome.cause is Cause.SUPERSEDED:
            forced = responses(reports)[outcome.peers[0]].claim.incarnation
            self._store(Notes(local.claim.incarnation, superseded_by=forced))
        elif outcome.is_final:
            verdict = self._verdict("other members have committed different entries")
            self._store(Notes(local.claim.incarnation, replace(verdict, has_diverged=True)))
        return exit_error(outcome, local, self._flags, reports)

    def _verdict(self, cause: str, acknowledged: int = 0) -> OutdatedNote:
        required_index = max(self._raft.state.log.last_index + 1, acknowledged)
        return OutdatedNote(self._replica.cluster_id, self._replica.me, required_index, cause)

    def _warn(self, text: str) -> None:
        if text not in self._warnings:
            self._warnings.add(text)
            log.warning(text)

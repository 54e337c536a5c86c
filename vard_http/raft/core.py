"""The Raft core: events in, `Ready` out. No I/O, no clock, no chance of its own.

The caller drives it in turns: `tick`, any number of `step`, `propose`, `read_index`, then `ready`
until that returns None or one without `more`, each followed by `persisted` and by nothing else.
"""

from collections.abc import Sequence

from vard_http.raft import messages as msg
from vard_http.raft.configuration import Change, ChangeRefused, decode_change
from vard_http.raft.dispatch import handle_message
from vard_http.raft.election import handle_timeout
from vard_http.raft.log import batches
from vard_http.raft.membership import (
    begin_transfer,
    check_quorum,
    continue_transfer,
    propose_change,
    step_down_if_removed,
)
from vard_http.raft.messages import CONFIGURATION, NOBODY, AnyMessage, Entry, Propose, Ready
from vard_http.raft.read_index import handle_read_index
from vard_http.raft.replication import advance_commit_index, do_leader
from vard_http.raft.snapshots import receive_queued_chunk, record_chunk_size, snapshot_taken
from vard_http.raft.state import Chance, Recovered, Settings, State

MAX_COMMITTED_ENTRIES_PER_READY = 4096
MAX_COMMIT_LAG_ENTRIES = 1000
"""Entries by which the stored commit index may lag: it only saves a start some replay."""


class Raft:
    """One server. `state` is for reading only."""

    __slots__ = ("_ready_outstanding", "state")

    def __init__(
        self, me: int, recovered: Recovered, settings: Settings, chance: Chance, now: int
    ) -> None:
        """A follower with what it had made durable; `now` is monotonic milliseconds."""
        self.state = State(me, recovered, settings, chance, now)
        self._ready_outstanding = False

    @property
    def term(self) -> int:
        return self.state.current_term

    @property
    def leader_id(self) -> int:
        """The leader this server knows of, or NOBODY."""
        return self.state.leader_id

    @property
    def is_leader(self) -> bool:
        return self.state.is_leader

    @property
    def commit_index(self) -> int:
        return self.state.commit_index

    @property
    def last_applied(self) -> int:
        """The last entry handed out to be applied."""
        return self.state.last_applied

    @property
    def snapshot_index(self) -> int:
        """The index at which the latest durable snapshot ends."""
        return self.state.snapshot.index

    @property
    def configuration(self) -> msg.Configuration:
        return self.state.log.configuration

    @property
    def accepts_proposals(self) -> bool:
        """Whether `propose` would put an entry into the log, or send it to who may."""
        return self.state.leader_id != NOBODY and self.state.transferee == NOBODY

    @property
    def change_pending(self) -> bool:
        """Whether the configuration in force is not applied yet."""
        return self.state.log.configuration_index > self.state.last_applied

    def deadline(self) -> int:
        """When `tick` has something to do next, in milliseconds."""
        state = self.state
        if state.is_leader:
            return min(state.heartbeat_deadline, state.flush_deadline)
        return state.election_deadline

    def tick(self, now: int) -> None:
        """Time has come to `now`."""
        state = self.state
        state.now = max(state.now, now)
        if state.is_leader:
            if state.now >= state.heartbeat_deadline:
                check_quorum(state)
            continue_transfer(state)
        elif state.now >= state.election_deadline:
            handle_timeout(state)

    def propose(self, proposals: Sequence[msg.Proposal]) -> bool:
        """Raft.v `handleClientRequest`: append as leader, or pass on to the leader.

        False: there is nobody to take them now; keep them and try again. True promises nothing but
        that they are on their way. A change of configuration that must not be made now is dropped.
        """
        state = self.state
        if not self.accepts_proposals:
            return False
        if not state.is_leader:
            for batch in batches(proposals, state.settings.max_append_bytes):
                state.send(state.leader_id, Propose(tuple(batch)))
            return True
        for proposal in proposals:
            if proposal.kind == CONFIGURATION:
                try:
                    propose_change(state, decode_change(proposal.data))
                except ChangeRefused:
                    continue
            else:
                state.log.append_own(state.current_term, proposal.kind, proposal.data)
        return True

    def propose_change(self, change: Change) -> int:
        """Append a change of configuration; returns its index. Raises ChangeRefused."""
        if not self.is_leader:
            raise ChangeRefused("not the leader")
        return propose_change(self.state, change)

    def read_index(self, context: int) -> bool:
        """Ask from which index on a read that came in now is linearizable.

        A ReadState with this `context` follows, or nothing if messages are lost or leaders change:
        then ask again. A later read needs another `context`, after a restart too: an answer to an
        earlier one may still be on its way. False: there is no leader to ask.
        """
        state = self.state
        if state.is_leader:
            handle_read_index(state, state.me, msg.ReadIndex(context))
        elif state.leader_id != NOBODY:
            state.send(state.leader_id, msg.ReadIndex(context))
        return state.leader_id != NOBODY

    def transfer_leadership(self, to: int | None = None) -> int:
        """Hand over to `to`, or to the most advanced voter; returns whom, or NOBODY."""
        return begin_transfer(self.state, to)

    def is_in_sync(self, node: int) -> bool:
        """As leader: whether another server has nine tenths of the log, as etcd asks of voters."""
        progress = self.state.progress.get(node)
        return progress is not None and 10 * progress.match_index >= 9 * self.state.log.last_index

    def applied_position(self) -> msg.SnapshotMeta:
        """What a snapshot of the state after `last_applied` covers."""
        state = self.state
        index = state.last_applied
        term = state.log.term_at(index)
        assert term is not None
        return msg.SnapshotMeta(index, term, state.log.configuration_at(index))

    def snapshot_taken(self, meta: msg.SnapshotMeta, keep: int) -> None:
        """A snapshot of what was applied is durable; `keep` entries before it stay in memory."""
        snapshot_taken(self.state, meta, keep)

    def snapshots_in_use(self) -> set[int]:
        """Indexes of the snapshots that are current or being sent: chunks may be asked for."""
        sent = {p.snapshot.index for p in self.state.progress.values() if p.snapshot is not None}
        return sent | {self.state.snapshot.index}

    def send_anew(self, to: int) -> None:
        """A chunk can't be had any more: `to` gets the newest snapshot, from its first chunk on."""
        if (progress := self.state.progress.get(to)) is not None:
            progress.become_snapshot(self.state.snapshot)

    def filled(
        self, to: int, m: msg.InstallSnapshot, data: bytes, last: bool, transfer: int = 0
    ) -> msg.InstallSnapshot:
        """The chunk that `m` asks for, as it leaves: how much is on its way to `to` is bounded."""
        if (progress := self.state.progress.get(to)) is not None:
            record_chunk_size(progress, len(data), last)
        return msg.InstallSnapshot(m.term, m.meta, m.chunk, data, last, transfer)

    def step(self, source: int, message: AnyMessage) -> None:
        """Raft.v `handleMessage`: a message from another server."""
        assert not self._ready_outstanding
        if type(message) is Propose:
            self.propose(message.proposals)
            if (progress := self.state.progress.get(source)) is not None:
                progress.awaited_index = self.state.log.last_index
        else:
            handle_message(self.state, source, message)

    def ready(self) -> Ready | None:
        """All that is to be done now, or None (Raft.v `doLeader`, `doGenericServer`)."""
        assert not self._ready_outstanding
        state = self.state
        if state.queued_chunks:
            receive_queued_chunk(state)
        step_down_if_removed(state)
        voted = (state.current_term, state.voted_for) == state.durable_term_vote
        appends: list[tuple[int, AnyMessage]] = []
        if state.is_leader:
            # A leader may speak before its entries are durable, but never before its term is: the
            # only voter, elected this very turn, could come back and lead the same term anew.
            (appends if voted else state.messages).extend(do_leader(state))
        entries = state.log.unstable()
        hard_state = self._hard_state(entries) if entries or not voted else None
        committed = self._newly_committed() if state.commit_index > state.last_applied else []
        messages, read_states, chunk = state.messages, state.read_states, state.chunk
        if not (appends or chunk or hard_state or entries or messages or committed or read_states):
            return None
        more = bool(chunk or hard_state or (state.is_leader and (entries or messages)))
        more = more or state.commit_index > state.last_applied
        ready = Ready(appends, chunk, hard_state, entries, messages, committed, read_states, more)
        state.messages, state.read_states, state.chunk = [], [], None
        self._ready_outstanding = True
        return ready

    def _hard_state(self, entries: Sequence[Entry]) -> msg.HardState | None:
        """What must become durable of term and vote; the commit index only travels along.

        It does so with every change of configuration: if that takes the quorum away, a server that
        restarts meanwhile must know by itself what was committed before.
        """
        state = self.state
        commit = state.commit_index
        if state.chunk is not None and state.chunk.last:
            # Storage may install before it appends, and then the log ends with the snapshot.
            commit = state.snapshot.index
        same = (state.current_term, state.voted_for) == state.durable_term_vote
        may_lag = (
            0
            if state.log.configuration_index >= state.log.unstable_from
            else MAX_COMMIT_LAG_ENTRIES
        )
        if same and commit - state.durable_commit <= may_lag:
            return None
        return msg.HardState(state.current_term, state.voted_for, commit)

    def _newly_committed(self) -> list[Entry]:
        state = self.state
        last = min(state.commit_index, state.last_applied + MAX_COMMITTED_ENTRIES_PER_READY)
        committed = state.log.slice(state.last_applied + 1, last + 1)
        state.last_applied = last
        return committed

    def persisted(self, ready: Ready) -> None:
        """Step 2 of `ready` is durable."""
        self._ready_outstanding = False
        state = self.state
        if ready.hard_state is not None:
            state.durable_term_vote = (ready.hard_state.term, ready.hard_state.vote)
            state.durable_commit = ready.hard_state.commit
        if ready.entries:
            state.log.unstable_from = ready.entries[-1].index + 1
            if state.is_leader:
                advance_commit_index(state)

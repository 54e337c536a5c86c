"""`Raft`, the state machine that one server runs for consensus.

The core performs no I/O and has no clock or random source of its own. The caller feeds it inputs
and receives the resulting work as `Ready` objects. One Ready cycle looks like this:

1. Call `tick`, then `step`, `propose` and `read_index` any number of times.
2. Call `ready`, persist what it returns, and call `persisted`.
3. Repeat step 2 until `ready` returns None or a Ready whose `more` is false.

Further cycles may run during the write of step 2. Their Readys have nothing to persist, because
whatever needs the disk waits in the core for the next write. So writes never overlap.
"""

from collections.abc import Sequence

from vard_http.raft import messages as msg
from vard_http.raft.configuration import Change, ChangeRejected, decode_change
from vard_http.raft.dispatch import handle_message
from vard_http.raft.election import handle_timeout
from vard_http.raft.log import Archive, batches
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
from vard_http.raft.snapshots import (
    next_chunk,
    receive_queued_chunk,
    record_chunk_size,
    snapshot_taken,
)
from vard_http.raft.state import RandomSource, Recovered, Settings, State

MAX_COMMITTED_ENTRIES_PER_READY = 4096
MAX_COMMIT_LAG_ENTRIES = 1000
"""The stored commit index may lag this far behind, because it only shortens replay at startup."""


class Raft:
    """Runs the Raft algorithm for one server. Callers may read `state` but must not change it."""

    __slots__ = ("state",)

    def __init__(
        self,
        me: int,
        recovered: Recovered,
        settings: Settings,
        chance: RandomSource,
        now: int,
        archive: Archive | None = None,
    ) -> None:
        """Starts as a follower with the durable state in `recovered`.

        `me` is this server's ID. `chance` randomizes election timeouts. `now` is a monotonic time
        in milliseconds. Without an `archive`, only the entries in memory are sent to followers.
        """
        self.state = State(me, recovered, settings, chance, now, archive)

    @property
    def term(self) -> int:
        return self.state.current_term

    @property
    def leader_id(self) -> int:
        """Returns the ID of the known leader, or NOBODY."""
        return self.state.leader_id

    @property
    def is_leader(self) -> bool:
        return self.state.is_leader

    @property
    def commit_index(self) -> int:
        """Returns the highest index that is known to be committed."""
        return self.state.commit_index

    @property
    def last_delivered(self) -> int:
        """Returns the index of the last entry that a Ready has given to the caller to apply.

        Only the caller knows what it has applied: that entry may still wait behind a long command.
        """
        return self.state.last_delivered

    @property
    def snapshot_index(self) -> int:
        """Returns the last index that the latest durable snapshot covers."""
        return self.state.snapshot.index

    @property
    def configuration(self) -> msg.Configuration:
        """Returns the latest configuration in the log, whether or not it is committed."""
        return self.state.log.configuration

    @property
    def accepts_proposals(self) -> bool:
        """Returns whether `propose` would append entries or forward them to the leader."""
        return self.state.leader_id != NOBODY and self.state.transferee == NOBODY

    def has_change_after(self, applied: int) -> bool:
        """Returns whether `configuration` is newer than the state at the index `applied`."""
        return self.state.log.configuration_index > applied

    def deadline(self) -> int:
        """Returns the time, in milliseconds, at which `tick` next has work to do."""
        state = self.state
        if not state.is_leader:
            return state.election_deadline
        if state.flush_deadline < state.heartbeat_deadline:
            return state.flush_deadline
        return state.heartbeat_deadline

    def tick(self, now: int) -> None:
        """Advances the clock to `now` and handles the timers that have expired."""
        state = self.state
        if now > state.now:
            state.now = now
        if state.is_leader:
            if state.now >= state.heartbeat_deadline:
                check_quorum(state)
            if state.transferee != NOBODY:
                continue_transfer(state)
        elif state.now >= state.election_deadline:
            handle_timeout(state)

    def propose(self, proposals: Sequence[msg.Proposal]) -> bool:
        """Appends proposals as leader, or forwards them to it (Raft.v `handleClientRequest`).

        Returns False if there is no leader or leadership is being transferred; the caller should
        retry later. True does not guarantee that the proposals will commit. A configuration change
        that is not allowed now is dropped.
        """
        state = self.state
        if not self.accepts_proposals:
            return False
        if not state.is_leader:
            for batch in batches(proposals, state.settings.max_append_bytes):
                # A server whose stored term is still its first has thus never proposed anything.
                # The detection of lost data relies on that.
                may_send = state.has_written or state.is_term_durable
                send = state.send_early if may_send else state.send
                send(state.leader_id, Propose(tuple(batch)))
            return True
        for proposal in proposals:
            if proposal.kind == CONFIGURATION:
                try:
                    propose_change(state, decode_change(proposal.data))
                except ChangeRejected:
                    continue
            else:
                state.log.append_own(state.current_term, proposal.kind, proposal.data)
        return True

    def propose_change(self, change: Change) -> int:
        """Appends a configuration change and returns its index. Raises ChangeRejected."""
        if not self.is_leader:
            raise ChangeRejected("not the leader")
        return propose_change(self.state, change)

    def read_index(self, context: int) -> bool:
        """Requests the index at which a read that arrives now is linearizable.

        A later Ready contains a ReadState with this `context`. If messages are lost or the leader
        changes, none arrives and the caller must retry. A later read needs a new `context`, even
        after a restart, because the reply to an earlier one may still be in flight. Returns False
        if no leader is known.
        """
        state = self.state
        if state.is_leader:
            handle_read_index(state, state.me, msg.ReadIndex(context))
        elif state.leader_id != NOBODY:
            state.send_early(state.leader_id, msg.ReadIndex(context, state.current_term))
        return state.leader_id != NOBODY

    def transfer_leadership(self, to: int | None = None) -> int:
        """Starts a leadership transfer to `to`, or by default to the most up-to-date voter.

        Returns the chosen server, or NOBODY if no server qualifies.
        """
        return begin_transfer(self.state, to)

    def step_down(self) -> None:
        """Stops leading without a successor, so that the others elect one."""
        if self.is_leader:
            self.state.become_follower(self.term, NOBODY)

    def set_status(self, status: msg.FollowerStatus) -> None:
        """Sets what this server reports to its leader, in the replies to heartbeats."""
        self.state.status = status

    def set_snapshot_room(self, size: int) -> None:
        """Sets how large a snapshot this server could store, which its replies to chunks report."""
        self.state.snapshot_room_bytes = size

    def is_in_sync(self, node: int) -> bool:
        """Returns whether `node` has 90% of this leader's log, as etcd requires of new voters."""
        progress = self.state.progress.get(node)
        return progress is not None and 10 * progress.match_index >= 9 * self.state.log.last_index

    def applied_position(self) -> msg.SnapshotMeta:
        """Returns the metadata for a snapshot. The caller must have applied `last_delivered`."""
        return self.position_at(self.state.last_delivered)

    def position_at(self, index: int) -> msg.SnapshotMeta:
        """Returns the metadata for a snapshot of the state after a delivered entry."""
        state = self.state
        term = state.log.term_at(index)
        assert term is not None
        return msg.SnapshotMeta(index, term, state.log.configuration_at(index))

    def snapshot_taken(self, meta: msg.SnapshotMeta, keep: int) -> None:
        """Records a durable snapshot and compacts the log, except for `keep` entries before it."""
        snapshot_taken(self.state, meta, keep)

    def snapshots_in_use(self) -> set[int]:
        """Returns the indexes of the snapshots that must stay readable: current or being sent."""
        sent = {p.snapshot.index for p in self.state.progress.values() if p.snapshot is not None}
        return sent | {self.state.snapshot.index}

    def restart_snapshot_transfer(self, to: int) -> None:
        """Sends `to` the newest snapshot from its first chunk.

        The caller uses this when it can no longer read a chunk of the snapshot being sent.
        """
        if (progress := self.state.progress.get(to)) is not None:
            progress.become_snapshot(self.state.snapshot)

    def next_snapshot_chunk(self, to: int) -> msg.InstallSnapshot | None:
        """Returns the message that follows the chunk just filled, unless flow control blocks it.

        A Ready has at most one chunk for each follower. With this, the caller can send more.
        """
        progress = self.state.progress.get(to)
        return None if progress is None else next_chunk(self.state, progress)

    def fill_chunk(
        self, to: int, m: msg.InstallSnapshot, data: bytes, last: bool, transfer: int = 0
    ) -> msg.InstallSnapshot:
        """Returns the InstallSnapshot message `m` with its chunk data filled in.

        It also records the size of the chunk, so that the bytes in flight to `to` stay bounded.
        """
        if (progress := self.state.progress.get(to)) is not None:
            record_chunk_size(progress, len(data), last)
        return msg.InstallSnapshot(m.term, m.meta, m.chunk, data, last, transfer)

    def step(self, source: int, message: AnyMessage) -> None:
        """Handles a message from the server `source` (Raft.v `handleMessage`)."""
        if type(message) is Propose:
            self.propose(message.proposals)
            if (progress := self.state.progress.get(source)) is not None:
                # That follower's clients wait for these entries, so their replication is urgent.
                progress.awaited_index = self.state.log.last_index
        else:
            handle_message(self.state, source, message)

    def ready(self, is_storage_busy: bool = False) -> Ready | None:
        """Returns the outstanding work, or None (Raft.v `doLeader`, `doGenericServer`).

        If the caller `is_storage_busy` with work of its own, the result is as during a write.
        """
        state = self.state
        log = state.log
        state.may_use_storage = not (is_storage_busy or state.is_writing)
        if state.queued_chunks and state.may_use_storage and log.durable_index == log.last_index:
            receive_queued_chunk(state)
        if state.is_leader and state.me not in log.configuration.voters:
            step_down_if_removed(state)
        is_term_durable = state.is_term_durable
        appends = do_leader(state) if state.is_leader else []
        if appends and not is_term_durable:
            # A leader may send entries before they are durable, but never before its term is.
            # Otherwise a sole voter that was elected in this cycle could crash, restart, and lead
            # the same term again with different entries.
            while appends:
                state.send(*appends.pop(0))
        if state.early_messages:
            appends += state.early_messages
            state.early_messages = []
        ready = Ready(appends, None, None, [], [], [], state.read_states, False)
        is_changed = log.unstable_from <= log.last_index or not is_term_durable
        if state.may_use_storage and (is_changed or state.chunk is not None):
            self._begin_write(ready, is_changed)
        elif state.messages and not (is_changed or state.is_writing):
            ready.messages = state.messages
            state.messages = []
            ready.more = state.is_leader  # It may have another snapshot chunk.
        # The entries after a snapshot must not be applied before it is installed.
        if state.commit_index > state.last_delivered and not state.is_installing:
            ready.committed = self._newly_committed()
            ready.more |= state.commit_index > state.last_delivered
        if not (ready.appends or ready.more or ready.committed or ready.messages or ready.reads):
            return None
        state.read_states = []
        return ready

    def _begin_write(self, ready: Ready, is_changed: bool) -> None:
        """Moves all that is not durable into `ready`, with the messages that wait for it."""
        state = self.state
        if is_changed:
            ready.entries = state.log.unstable()
            ready.hard_state = self._hard_state()
        ready.chunk = state.chunk
        ready.messages = state.messages
        ready.more = True
        state.chunk = None
        state.messages = []
        state.log.begin_write()
        state.is_writing = True
        state.write_started_at = state.now

    def _hard_state(self) -> msg.HardState | None:
        """Returns the HardState to persist, or None if the stored one is still good enough.

        The term and the vote must be durable; the commit index is only written along with other
        data. It is always written with a configuration change: if the change costs the cluster its
        quorum, a server that restarts must know by itself what was committed before.
        """
        state = self.state
        commit = state.commit_index
        writes_configuration = state.log.configuration_index >= state.log.unstable_from
        allowed_lag = 0 if writes_configuration else MAX_COMMIT_LAG_ENTRIES
        if state.is_term_durable and commit - state.durable_commit <= allowed_lag:
            return None
        return msg.HardState(state.current_term, state.voted_for, commit)

    def _newly_committed(self) -> list[Entry]:
        """Returns the next committed entries to apply and advances `last_delivered` past them."""
        state = self.state
        limit = state.last_delivered + MAX_COMMITTED_ENTRIES_PER_READY
        last = limit if state.commit_index > limit else state.commit_index
        committed = state.log.slice(state.last_delivered + 1, last + 1)
        state.last_delivered = last
        return committed

    def persisted(self, ready: Ready) -> None:
        """Records that the chunk, entries and hard state of `ready` are durable."""
        if not ready.needs_write:
            return
        state = self.state
        state.is_writing = False
        state.is_installing = False
        state.log.end_write()
        if ready.hard_state is not None:
            term_vote = (ready.hard_state.term, ready.hard_state.vote)
            if term_vote != state.durable_term_vote and state.leader_id == NOBODY:
                state.allow_for_slow_votes()
            state.durable_term_vote = term_vote
            state.durable_commit = ready.hard_state.commit
            state.has_written = True
        if ready.entries:
            state.has_written = True
            if state.is_leader:
                advance_commit_index(state)

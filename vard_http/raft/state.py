"""A server's Raft state, its settings and its role changes.

The handlers in the other modules of this package operate on `State`.
"""

from collections import deque
from collections.abc import Sequence
from enum import Enum
from typing import Final, NamedTuple, Protocol

import msgspec

from vard_http.raft import messages as msg
from vard_http.raft.log import Archive, Log
from vard_http.raft.messages import NOBODY, NOOP, AnyMessage, Configuration, Entry, SnapshotMeta
from vard_http.raft.progress import Progress
from vard_http.raft.read_queue import ReadQueue

NEVER: Final = 1 << 62
"""This deadline is never reached."""

MAX_WAITING_MESSAGES: Final = 4096
"""Further messages are dropped while this many wait for a disk, which may never respond."""

_MAX_VOTE_WAIT_TIMEOUTS: Final = 4
_WRITES_PER_VOTE: Final = 3
"""A voter may have to finish a write, and some maintenance, before it writes its vote."""


class Role(Enum):
    """Lists the roles: Raft.v's `serverType`, plus the pre-candidate of thesis 9.6."""

    FOLLOWER = "Follower"
    PRE_CANDIDATE = "PreCandidate"
    CANDIDATE = "Candidate"
    LEADER = "Leader"


class RandomSource(Protocol):
    """Supplies the core with random numbers. `random.Random` satisfies this protocol."""

    def randrange(self, start: int, stop: int) -> int:
        """Returns a random integer from `start` up to, but not including, `stop`."""


class Settings(msgspec.Struct, frozen=True):
    """Configures the core. Times are in milliseconds, and byte limits count entry data.

    `notice_delay` is the longest time for which a leader defers a message (see replication.py).
    `initial_election_advance` shortens the first election timeout after a start.
    `max_unstable_bytes` bounds the log that waits for the disk; see `State.is_backlogged`.
    `catch_up_factor` multiplies that bound on a follower that is behind the commit index.
    """

    heartbeat_interval: int = 100
    election_timeout: int = 1000
    pre_vote: bool = True
    notice_delay: int = 5
    initial_election_advance: bool = True
    max_append_bytes: int = 1 << 20
    max_inflight_bytes: int = 8 << 20
    max_unstable_bytes: int = 16 << 20
    catch_up_factor: int = 4


class Recovered(msgspec.Struct):
    """Holds the durable state that storage recovered at startup."""

    hard_state: msg.HardState
    snapshot: SnapshotMeta
    entries: Sequence[Entry] = ()


class IncomingSnapshot(NamedTuple):
    """Identifies the snapshot transfer that a follower is receiving, and its next chunk."""

    term: int
    meta: SnapshotMeta
    transfer: int
    next_chunk: int


class State:
    """Holds Raft.v's `raft_data`, plus fields for the departures in docs/internals/raft.md."""

    # CPython reads attributes more slowly from an instance that has 30 or more without slots.
    __slots__ = (
        "archive",
        "chunk",
        "commit_index",
        "congested_at",
        "current_term",
        "durable_commit",
        "durable_term_vote",
        "early_messages",
        "election_deadline",
        "flush_deadline",
        "flush_due",
        "has_conflict",
        "has_written",
        "heartbeat_deadline",
        "is_installing",
        "is_leader",
        "is_repeating_pre_vote",
        "is_writing",
        "last_delivered",
        "last_flush",
        "leader_contact",
        "leader_id",
        "log",
        "may_use_storage",
        "me",
        "messages",
        "now",
        "progress",
        "queued_chunks",
        "randomized_timeout",
        "read_states",
        "reads",
        "received_index",
        "receiving",
        "replied_round",
        "rng",
        "role",
        "settings",
        "snapshot",
        "snapshot_room_bytes",
        "status",
        "transfer_deadline",
        "transfer_term",
        "transferee",
        "vote_deadline",
        "voted_for",
        "votes_received",
        "write_started_at",
    )

    def __init__(
        self,
        me: int,
        recovered: Recovered,
        settings: Settings,
        rng: RandomSource,
        now: int,
        archive: Archive | None = None,
    ) -> None:
        self.me = me
        self.settings = settings
        self.rng = rng
        self.now = now

        self.current_term = recovered.hard_state.term
        self.voted_for = recovered.hard_state.vote
        self.log = Log(recovered.snapshot, recovered.entries)
        self.archive = archive
        self.snapshot = recovered.snapshot
        self.last_delivered = recovered.snapshot.index
        """Raft.v's `lastApplied`. The state machine may be behind it; see `Raft.last_delivered`."""
        self.commit_index = max(recovered.hard_state.commit, recovered.snapshot.index)
        assert self.commit_index <= self.log.last_index
        self.has_conflict = False
        """A leader has contradicted a committed entry; see `accepts_leader_entry`."""

        self._set_role(Role.FOLLOWER)
        self.leader_id = NOBODY
        self.leader_contact = now
        self.votes_received: set[int] = set()
        self.is_repeating_pre_vote = False
        """True for a pre-candidate whose previous pre-vote has timed out."""
        self.progress: dict[int, Progress] = {}
        self.congested_at: int | None = None
        """The latest time at which this server, as a leader, saw its link congested."""
        self.reads = ReadQueue()
        self.receiving: IncomingSnapshot | None = None
        self.transferee = NOBODY
        """The target of a leadership transfer in progress, or NOBODY."""
        self.transfer_deadline = 0
        self.transfer_term = 0
        """The latest term that is known to have begun with a leadership transfer."""
        self.status: msg.FollowerStatus | None = None
        self.snapshot_room_bytes: int | None = None
        self.received_index = 0
        """A follower's log in memory matches its leader's up to here."""
        self.replied_round = 0
        """The latest read round of its leader that a follower has replied to without waiting."""

        self.is_writing = False
        """True from a Ready that needs a write until `Raft.persisted`."""
        self.is_installing = False
        """True while that write installs a snapshot, which has already replaced the log."""
        self.write_started_at = now
        self.has_written = False
        self.may_use_storage = True
        """`Raft.ready` sets it. If it is false, the leader reads neither archive nor snapshot."""
        # These are the values that storage holds, to decide when a new HardState is needed.
        self.durable_term_vote = (self.current_term, self.voted_for)
        self.durable_commit = self.commit_index
        # These outputs accumulate until the next Ready.
        self.messages: list[tuple[int, AnyMessage]] = []
        self.early_messages: list[tuple[int, AnyMessage]] = []
        """These go into `Ready.appends`, which is sent before the write."""
        self.read_states: list[msg.ReadState] = []
        self.chunk: msg.Chunk | None = None
        self.queued_chunks: deque[tuple[int, msg.InstallSnapshot]] = deque()

        self.election_deadline = 0
        self.vote_deadline = 0
        """Until then, a candidate whose timer fires asks again instead of starting a new term."""
        self.heartbeat_deadline = 0
        # These schedule the flush of deferred messages (see replication.py).
        self.flush_deadline = NEVER
        self.flush_due = False
        self.last_flush = now
        self.reset_election_deadline()
        self.advance_first_election()

    @property
    def configuration(self) -> Configuration:
        """Returns the latest configuration in the log.

        It is in effect before it is committed (thesis 4.1).
        """
        return self.log.configuration

    @property
    def promotable(self) -> bool:
        """Returns whether this server may start an election.

        A removed server may do so until its removal is committed, because it may be the only one
        whose log is long enough to lead. Its own vote does not count then (thesis 4.2.2).
        """
        log = self.log
        if self.has_conflict:
            return False
        if self.me in log.configuration.voters:
            return True
        changed_at = log.configuration_index
        return (
            changed_at > self.commit_index
            and self.me in log.configuration_at(changed_at - 1).voters
        )

    @property
    def is_term_durable(self) -> bool:
        """Returns whether the disk has the current term and vote."""
        return (self.current_term, self.voted_for) == self.durable_term_vote

    @property
    def is_backlogged(self) -> bool:
        """Returns whether the disk is so far behind that the log should stop growing."""
        return self.log.unstable_bytes >= self.settings.max_unstable_bytes

    def accepts_leader_entry(self, index: int, term: int) -> bool:
        """Checks a leader's `term` at a committed `index` (Leader Completeness).

        It can differ only if other servers have lost durable state. What this one has applied
        cannot be undone, so it then takes no further part, and the caller has to stop it.
        """
        own_term = self.log.term_at(index)
        if own_term == term or (own_term is None and term <= self.log.offset_term):
            return True
        self.has_conflict = True
        self.become_follower(self.current_term, NOBODY)
        return False

    def peers(self) -> list[int]:
        """Returns all other servers, including learners."""
        members = self.configuration.voters + self.configuration.learners
        return [node for node in members if node != self.me]

    def send(self, to: int, message: AnyMessage) -> None:
        """Queues a message to be sent once all earlier state changes are durable."""
        if len(self.messages) < MAX_WAITING_MESSAGES:
            self.messages.append((to, message))

    def send_early(self, to: int, message: AnyMessage) -> None:
        """Queues a message that need not wait for a write, as it promises nothing new of this disk.

        A proposal is only a request, and a read index is committed already. The term in a ReadIndex
        or a reply says that this server has promised nothing in a later one, which no crash can
        make false.
        """
        self.early_messages.append((to, message))

    def reset_election_deadline(self) -> None:
        """Restarts the election timer with a random 1.1 to 1.7 election timeouts.

        The lower bound exceeds the lease that voters grant their leader, so the first candidate is
        not rejected for being a millisecond early. The upper bound keeps the time without a leader
        below two timeouts, except after `record_congestion`.
        """
        timeouts = self._timeouts()
        self.randomized_timeout = self.rng.randrange(timeouts.start, timeouts.stop)
        self.election_deadline = self.now + self.randomized_timeout

    def _timeouts(self) -> range:
        """Returns the values that the election timer can start with."""
        timeout = self.settings.election_timeout
        return range(timeout + timeout // 10, timeout + timeout * 7 // 10)

    def record_leader_contact(self) -> None:
        """Renews the leader's lease and restarts the election timer."""
        self.leader_contact = self.now
        self.election_deadline = self.now + self.randomized_timeout

    def record_congestion(self) -> None:
        """Makes this server wait longer for its peers, whose messages may be queued on the link.

        A follower waits half an election timeout longer. For a leader, see `check_quorum`.
        """
        if self.is_leader:
            self.congested_at = self.now
        elif self.leader_id != NOBODY:
            timeout = self.randomized_timeout + self.settings.election_timeout // 2
            self.election_deadline = max(self.election_deadline, self.leader_contact + timeout)

    def advance_first_election(self) -> None:
        """Shortens the first election timeout after a start.

        A live leader makes contact within two heartbeats, and pre-vote keeps this server from
        disrupting it. A sole voter does not wait at all.

        A server that has led its last term, or tried to, waits for the longest timeout instead.
        Otherwise a leader that keeps crashing would win each election that it causes.
        """
        settings = self.settings
        if self.configuration.voters == (self.me,):
            self.election_deadline = self.now
        elif self.voted_for == self.me:
            self.election_deadline = self.now + self._timeouts().stop
        elif settings.initial_election_advance:
            advance = settings.election_timeout - 2 * settings.heartbeat_interval
            self.election_deadline -= max(0, advance)

    def retry_election_soon(self) -> None:
        """Schedules the next campaign after a quarter to half of an election timeout."""
        timeout = self.settings.election_timeout
        self.election_deadline = self.now + self.rng.randrange(timeout // 4, timeout // 2 + 1)

    def allow_for_slow_votes(self) -> None:
        """Extends the election timer, in case the others write their votes as slowly as we did.

        Otherwise a campaign on slow disks would always be given up before its votes arrive.
        """
        write_ms = self.now - self.write_started_at
        limit = _MAX_VOTE_WAIT_TIMEOUTS * self.settings.election_timeout
        self.election_deadline += min((1 + _WRITES_PER_VOTE) * write_ms, limit)

    def lease_holds(self) -> bool:
        """Returns whether this server has heard from a leader within the minimum election timeout.

        If so, it rejects vote requests (thesis 4.2.3). Raft.v rejects them while `leaderId` is
        known.
        """
        if self.is_leader:
            return True
        age = self.now - self.leader_contact
        return self.leader_id != NOBODY and age < self.settings.election_timeout

    def _set_role(self, role: Role) -> None:
        self.role = role
        self.is_repeating_pre_vote = False
        # A plain attribute, because every message and every cycle tests it.
        self.is_leader = role is Role.LEADER

    def become_follower(self, term: int, leader: int) -> None:
        """Becomes a follower of `leader`, which may be NOBODY.

        The vote is cleared only if the term is new (Raft.v `advanceCurrentTerm`).
        """
        if term > self.current_term:
            self.current_term = term
            self.voted_for = NOBODY
        # Only a leader's message or a role change restarts the election timer. Other traffic must
        # not keep a follower from noticing that its leader is gone.
        if leader != NOBODY or self.role is Role.LEADER:
            self.reset_election_deadline()
        elif self.role is not Role.FOLLOWER:
            # A higher term ended our campaign. Its candidate may be unable to win, so retry soon
            # rather than let it stay one term ahead forever.
            self.retry_election_soon()
        self._set_role(Role.FOLLOWER)
        self.leader_id = leader
        self.received_index = 0
        self.replied_round = 0
        self.votes_received = set()
        self.progress = {}
        self.transferee = NOBODY
        self.reads.clear()

    def become_pre_candidate(self) -> None:
        """Starts a pre-vote, without changing the term or the vote (thesis 9.6)."""
        is_repeating = self.role is Role.PRE_CANDIDATE
        self._set_role(Role.PRE_CANDIDATE)
        self.is_repeating_pre_vote = is_repeating
        self.leader_id = NOBODY
        self.votes_received = {self.me}
        self.retry_election_soon()

    def become_candidate(self) -> None:
        """Starts a new term and votes for this server (Raft.v `tryToBecomeLeader`)."""
        self._set_role(Role.CANDIDATE)
        self.current_term += 1
        self.voted_for = self.me
        self.leader_id = NOBODY
        self.votes_received = {self.me}
        if self.settings.pre_vote:
            self.retry_election_soon()
            # A slow disk can delay a vote, which a new term would only discard.
            self.vote_deadline = self.now + _MAX_VOTE_WAIT_TIMEOUTS * self.settings.election_timeout
        else:
            # Without a pre-vote we may be unable to win, and each attempt ends the campaigns of the
            # others. Wait a full timeout.
            self.reset_election_deadline()

    def become_leader(self) -> None:
        """Becomes leader and appends a no-op, so that earlier entries can commit (thesis 6.4)."""
        self._set_role(Role.LEADER)
        self.leader_id = self.me
        self.votes_received = set()
        self.reads.clear()
        self.receiving = None
        self.progress = {}
        self.refresh_progress()
        self.append_own(NOOP, b"")
        self.heartbeat_deadline = self.now + self.settings.heartbeat_interval
        self.flush_deadline = NEVER

    def append_own(self, kind: int, data: bytes) -> int:
        """Returns the new index. This server counts toward its quorum only once it is durable."""
        index = self.log.last_index + 1
        self.log.append((Entry(index, self.current_term, kind, data),))
        return index

    def refresh_progress(self) -> None:
        """Starts probing servers that joined the configuration and drops those that left."""
        peers = self.peers()
        for node in peers:
            if node not in self.progress:
                # It counts as contacted now, or the quorum check would depose a new leader.
                self.progress[node] = Progress(self.log.last_index + 1, self.now)
        for node in self.progress.keys() - set(peers):
            del self.progress[node]

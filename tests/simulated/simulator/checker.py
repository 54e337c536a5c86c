"""Checks Raft's safety properties while a simulation runs.

Properties have Verdi's names where it has one. The checker keeps ghost state that no single server
has, such as which votes were granted and which entries are committed.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from typing import Protocol

from tests.simulated.simulator.durability import DurabilityChecker, DurableState, Violation, require
from vard_http.raft import NORMAL, Configuration, Entry, Raft, ReadState, Ready
from vard_http.raft.configuration import is_quorum


class Replica(Protocol):
    """Describes a state machine after `index` entries. Equal digests mean equal states."""

    @property
    def index(self) -> int: ...
    @property
    def digest(self) -> Hashable: ...
    def apply(self, entry: Entry) -> None: ...


def _ignore(*_: object) -> None:
    """Does nothing; this is the default callback."""


class Checker(DurabilityChecker):
    """Receives every step of every server, and raises Violation if a property fails."""

    def __init__(self, disks: Mapping[int, DurableState], reference: Replica) -> None:
        """`reference` must be at index 0. The checker applies every committed entry to it."""
        super().__init__(disks)
        self._leaders: dict[int, int] = {}
        self._terms: dict[int, int] = {}
        self._commits: dict[int, int] = {}
        self._entries: dict[tuple[int, int], tuple[int, Entry]] = {}
        self.committed: dict[int, Entry] = {}
        self.last_committed = 0
        self._committed_in: dict[int, int] = {}
        self._applied: dict[int, int] = {}
        self._reference = reference
        self._digests: dict[int, Hashable] = {0: reference.digest}
        self.last_applied = 0
        self._reads: dict[int, int] = {}
        self._proposed: dict[bytes, tuple[int, int]] = {}
        self.acknowledged: set[bytes] = set()
        self.reads_served = 0
        self.elections = 0
        self.elected: Callable[[int, int], None] = _ignore
        """This callback receives the leader and the term of each election."""

    # Client requests and responses

    def proposed(self, data: bytes, node: int, incarnation: int) -> None:
        self._proposed[data] = (node, incarnation)

    def read_requested(self, context: int) -> None:
        """Records that the read must see everything that any server has applied so far."""
        self._reads[context] = self.last_applied

    def readable(self, state: ReadState) -> None:
        seen = self._reads[state.context]
        self.reads_served += 1
        require(
            state.index >= seen,
            "linearizable_reads",
            f"read {state.context} may be served at {state.index}, but {seen} was applied before",
        )

    # Checks before a write

    def before_persist(self, node: int, raft: Raft, ready: Ready) -> None:
        self.observe(node, raft)
        if ready.entries:
            installs = ready.chunk is not None and ready.chunk.last
            end = raft.state.snapshot.index if installs else self._disks[node].last_index
            self.appending(node, raft, ready.entries, end)

    def crashed(self, node: int) -> None:
        """Forgets what a sole voter did as the leader of a term that never became durable."""
        durable = self._disks[node].hard_state.term
        for index, term in list(self._entries):
            if term > durable and self._leaders.get(term) == node:
                del self._entries[index, term]
        for term, leader in list(self._leaders.items()):
            if term > durable and leader == node:
                del self._leaders[term]

    def appending(self, node: int, raft: Raft, entries: Sequence[Entry], end: int) -> None:
        """Checks `entries`, which are about to be stored in a log that ends at `end`."""
        first = entries[0].index
        require(
            first <= end + 1,
            "entries_contiguous",
            f"{node} leaves a gap: its log ends at {end}, the entries start at {first}",
        )
        term = raft.state.log.term_at(first - 1)
        if term is None:
            raise Violation(f"entries_contiguous: {node} has nothing before {first}")
        for position, entry in enumerate(entries):
            require(
                entry.index == first + position,
                "entries_contiguous",
                f"{node} has {entry} at {first + position}",
            )
            require(
                term <= entry.term <= raft.term,
                "entries_sorted",
                f"{node} in term {raft.term} has {entry} after term {term}",
            )
            self._log_matching(node, entry, term)
            term = entry.term

    def _log_matching(self, node: int, entry: Entry, previous_term: int) -> None:
        """Checks that an index and a term identify one entry with one predecessor.

        By induction, all earlier entries then match too.
        """
        known = self._entries.setdefault((entry.index, entry.term), (previous_term, entry))
        require(
            known[0] == previous_term and known[1] == entry,
            "log_matching",
            f"{node} has {entry} after term {previous_term}, another has {known}",
        )

    # Checks after a step

    def started(self, node: int, raft: Raft) -> None:
        self.restarted(node, raft.term)
        self._terms[node] = raft.term
        self._applied[node] = raft.last_delivered
        self._commits[node] = raft.commit_index
        self._register_commits(node, raft, raft.last_delivered + 1)

    def observe(self, node: int, raft: Raft, before: Configuration | None = None) -> None:
        """Checks a core after it has changed.

        If it may have changed several times, `before` is its configuration before those changes.
        """
        state = raft.state
        term = state.current_term
        if term != self._terms[node]:
            require(
                term > self._terms[node],
                "terms_never_go_back",
                f"{node} from {self._terms[node]} to {term}",
            )
            self._terms[node] = term
        led_before = self._leaders.get(term) == node
        if state.is_leader and not led_before:
            require(
                term not in self._leaders,
                "one_leader_per_term",
                f"{self._leaders.get(term)} and {node} in term {term}",
            )
            self._leaders[term] = node
            self.elections += 1
            self.elected(node, term)
            self._leader_completeness(node, raft)
        commit = state.commit_index
        if commit != self._commits[node]:
            require(
                commit > self._commits[node],
                "commit_index_monotonic",
                f"{node} from {self._commits[node]} to {commit}",
            )
            if state.is_leader and led_before:
                self._commit_is_justified(node, raft, commit, before)
            self._register_commits(node, raft, self._commits[node] + 1)
            self._commits[node] = commit

    def _leader_completeness(self, node: int, raft: Raft) -> None:
        """Checks that a new leader has the entries committed in earlier terms.

        Later terms do not count, because a delayed vote can elect a leader for a term that is over.
        """
        log = raft.state.log
        for index in range(max(1, log.offset), self.last_committed + 1):
            committed = self.committed.get(index)
            require(
                committed is None
                or self._committed_in[index] >= raft.term
                or log.term_at(index) == committed.term,
                "leader_completeness",
                f"{node} leads term {raft.term} without {committed}",
            )

    def _commit_is_justified(
        self, node: int, raft: Raft, commit: int, before: Configuration | None
    ) -> None:
        """Checks that the entry has the leader's term and is on a majority (thesis 3.6.2)."""
        term = raft.state.log.term_at(commit)
        is_alone = raft.configuration.voters == (node,)  # See `commit_alone`, for a full disk.
        require(
            term == raft.term or is_alone,
            "commits_own_term_only",
            f"{node} leads term {raft.term} and commits {commit} of term {term}",
        )
        holders = [peer for peer, disk in self._disks.items() if disk.holds(commit, term)]
        require(
            is_quorum(raft.configuration, holders)
            or (before is not None and is_quorum(before, holders)),
            "committed_by_quorum",
            f"{node} commits {commit} of term {term}, durable only on {holders}"
            f" of {raft.configuration}",
        )

    def _register_commits(self, node: int, raft: Raft, start: int) -> None:
        log = raft.state.log
        start = max(start, log.offset + 1)
        for committed in log.slice(start, raft.commit_index + 1):
            known = self.committed.setdefault(committed.index, committed)
            self._committed_in.setdefault(committed.index, raft.term)
            require(
                known == committed,
                "state_machine_safety",
                f"{node} committed {committed}, but another server committed {known}",
            )
        self.last_committed = max(self.last_committed, raft.commit_index)
        while (entry := self.committed.get(self._reference.index + 1)) is not None:
            self._reference.apply(entry)
            self._digests[entry.index] = self._reference.digest

    def applied(self, node: int, incarnation: int, entries: Iterable[Entry], m: Replica) -> None:
        index = self._applied[node]
        for entry in entries:
            index += 1
            require(
                entry.index == index,
                "applied_entries_monotonic",
                f"{node} applies {entry} at {index}",
            )
            if entry.kind == NORMAL and self._proposed.get(entry.data) == (node, incarnation):
                self.acknowledged.add(entry.data)
        self._applied[node] = index
        self.last_applied = max(self.last_applied, index)
        self._same_state(node, m)

    def reached(self, node: int, index: int, digest: Hashable) -> None:
        """Checks the state that a server has reached, by applying entries or from a snapshot."""
        require(
            index >= self._applied[node],
            "applied_entries_monotonic",
            f"{node} goes back from {self._applied[node]} to {index}",
        )
        self._applied[node] = index
        self.last_applied = max(self.last_applied, index)
        require(
            self._digests.get(index) == digest,
            "state_machine_safety",
            f"{node} has the state {digest} at {index}, not {self._digests.get(index)}",
        )

    def installed(self, node: int, machine: Replica) -> None:
        require(
            machine.index > self._applied[node],
            "applied_entries_monotonic",
            f"{node} goes back from {self._applied[node]} to {machine.index}",
        )
        self._applied[node] = machine.index
        self._same_state(node, machine)

    def _same_state(self, node: int, machine: Replica) -> None:
        require(
            self._digests.get(machine.index) == machine.digest,
            "state_machine_safety",
            f"{node} has another state at {machine.index}",
        )

    def finish(self) -> None:
        """Checks that every acknowledged write is in the committed log."""
        lost = self.acknowledged - {entry.data for entry in self.committed.values()}
        require(not lost, "acknowledged_entries_kept", lost)

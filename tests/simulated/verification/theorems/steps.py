"""States the theorems about two consecutive Views.

Within one incarnation, a server's state in memory never goes backward. Across a crash, its durable
state never does.
"""

from collections.abc import Iterator

from msgspec import Struct

from tests.simulated.verification.theorems.theorem import Theorems, Violations
from tests.simulated.verification.theorems.view import (
    Log,
    Packet,
    RequestVote,
    Role,
    Server,
    View,
)

STEPS: Theorems[Transition] = Theorems()


class Transition(Struct, frozen=True):
    """Describes one handler call.

    `delivered` is the message that it handled. It is None for a timeout, a client request, a
    completed write or a crash.
    """

    before: View
    after: View
    delivered: Packet | None = None

    def changed(self) -> Iterator[tuple[Server, Server]]:
        """Yields the old and the new state of each server that changed."""
        earlier = {server.node: server for server in self.before.servers}
        for server in self.after.servers:
            before = earlier.get(server.node, server)
            if before is not server:
                yield before, server


@STEPS.define("TermsNeverGoBack", "Raft/SpecLemmas.v")
def terms_never_go_back(step: Transition) -> Violations:
    for before, after in step.changed():
        if after.stored.term < before.stored.term or after.term < after.stored.term:
            yield f"{after.node} goes from {before.stored} to {after.stored}"
        if after.incarnation == before.incarnation and after.term < before.term:
            yield f"{after.node} goes from term {before.term} to {after.term}"


@STEPS.define("VotesAreKept", "Raft/VotesCorrectInterface.v")
def votes_are_kept(step: Transition) -> Violations:
    """A stored vote does not change within its term."""
    for before, after in step.changed():
        old = before.stored
        new = after.stored
        if old.term == new.term and old.voted_for not in (None, new.voted_for):
            yield f"{after.node} voted as in {old}, and now as in {new}"


@STEPS.define("LeaderAppendOnly", "thesis 3.2")
def leader_append_only(step: Transition) -> Violations:
    """A leader only appends to its log."""
    for before, after in step.changed():
        leads = before.role is after.role is Role.LEADER and before.term == after.term
        if leads and not preserves(before.log, after.log, before.log.last_index):
            yield f"{after.node} changed its log while leading term {after.term}"


@STEPS.define("CommitIndexMonotonic", "Raft/SpecLemmas.v")
def commit_index_monotonic(step: Transition) -> Violations:
    """The commit index never decreases, and committed entries stay in the log or a snapshot."""
    for before, after in step.changed():
        if after.incarnation != before.incarnation:
            continue
        if after.commit_index < before.commit_index:
            yield f"{after.node} goes from {before.commit_index} committed to {after.commit_index}"
        elif not preserves(before.log, after.log, before.commit_index):
            yield f"{after.node} lost some of {before.commit_index} committed entries"


def preserves(old: Log, new: Log, index: int) -> bool:
    """Returns whether all entries up to `index` are still in `new`, or compacted."""
    length = max(0, index - old.start_index)
    gone = max(0, new.start_index - old.start_index)
    if new.start_index >= old.start_index:
        return new.entries[: max(0, length - gone)] == old.entries[gone:length]
    return all(new.at(entry.index) == entry for entry in old.before(index).entries)


@STEPS.define("AppliedEntriesMonotonic", "Raft/AppliedEntriesMonotonicInterface.v")
def applied_entries_monotonic(step: Transition) -> Violations:
    """The applied entries only grow, on each server and in the cluster as a whole.

    Crashes are exempt, because a production server then reapplies the entries after its snapshot.
    """
    if any(before.incarnation != after.incarnation for before, after in step.changed()):
        return
    for before, after in step.changed():
        if after.last_applied < before.last_applied:
            yield f"{after.node} goes from {before.last_applied} applied to {after.last_applied}"
    old = applied_entries(step.before)
    new = applied_entries(step.after)
    if not preserves(old, new, old.last_index):
        yield f"{old} was applied, and now {new}"


def applied_entries(view: View) -> Log:
    """Returns the uncompacted part of CommonDefinitions.v's `applied_entries`."""
    server = max(view.servers, key=lambda server: server.last_applied)
    return server.log.before(server.last_applied)


@STEPS.define("PreVoteChangesNothing", "thesis 9.6")
def pre_vote_changes_nothing(step: Transition) -> Violations:
    """Sending or receiving a pre-vote request changes neither term, vote nor log."""
    for before, after in step.changed():
        receives = receives_pre_vote(after, step.delivered)
        sends = step.delivered is None and after.role is Role.PRE_CANDIDATE
        same_incarnation = before.incarnation == after.incarnation
        if (receives or sends) and same_incarnation and position(after) != position(before):
            yield f"{after.node} took a pre-vote for a vote: term {before.term} to {after.term}"


def position(server: Server) -> tuple[int, int | None, int, int]:
    """Returns the term, the vote and the log's end. The start may move by compaction."""
    return server.term, server.voted_for, server.log.last_index, server.log.last_term


def receives_pre_vote(server: Server, delivered: Packet | None) -> bool:
    """Returns whether this step delivers a pre-vote request to `server`."""
    if delivered is None or delivered.target != server.node:
        return False
    return isinstance(delivered.message, RequestVote) and delivered.message.pre_vote

"""Checks the theorems incrementally, which is fast enough for long runs.

The definitions over a View compare everything with everything. `Checker` receives what changed and
checks that alone, in time that depends on the change: a run of n steps costs n, not n times the
size of the cluster. It keeps its own ghosts, so callers need no Views, and it also sees conflicts
with past states. On one View it finds what the definitions find (test_incremental.py).

    checker = Checker()
    checker.observe(servers)                        # all of them, once
    checker.observe([server], sent, delivered)      # then only the changes; raises Violation
"""

from collections.abc import Iterable, Iterator

from tests.simulated.verification.theorems.commitment import (
    last_applied_le_commit_index,
    other_state,
)
from tests.simulated.verification.theorems.elections import candidates_vote_for_selves
from tests.simulated.verification.theorems.memory import (
    Commits,
    Elections,
    Logs,
    NamedViolation,
    named,
)
from tests.simulated.verification.theorems.production import (
    campaigning_learner,
    not_durable,
    unfounded_message,
    unfounded_snapshot,
    unsafe_changes,
)
from tests.simulated.verification.theorems.steps import STEPS, Transition
from tests.simulated.verification.theorems.theorem import Violation
from tests.simulated.verification.theorems.view import Configuration, Ghost, Packet, Server, View


class Checker:
    """Checks every change of a cluster. A server that leaves simply stops changing."""

    def __init__(self) -> None:
        self.servers: dict[int, Server] = {}
        self._elections = Elections()
        self._logs = Logs()
        self._commits = Commits(self._elections, self._logs)

    def founded(self, term: int, configuration: Configuration) -> None:
        """Declares that the cluster is bootstrapped with entries of `term`.

        That term has no leader, but its entries are committed once a quorum holds them.
        """
        self._elections.led_with[term][1] = configuration

    def observe(
        self,
        changed: Iterable[Server],
        sent: Iterable[Packet] = (),
        delivered: Packet | None = None,
    ) -> None:
        """Checks one step, given the changed servers and the sent packets. Raises Violation.

        `delivered` is the message that caused the step, if any.
        """
        for name, detail in self.violations(changed, sent, delivered):
            raise Violation(name, detail)

    def violations(
        self,
        changed: Iterable[Server],
        sent: Iterable[Packet] = (),
        delivered: Packet | None = None,
    ) -> Iterator[NamedViolation]:
        """Works like `observe`, but yields the name and the detail of each violation."""
        pairs = [(self.servers.get(server.node), server) for server in changed]
        for before, after in pairs:
            self.servers[after.node] = after
            self._elections.note(before, after)
            self._logs.note(before, after)
        for before, after in pairs:
            if before is not None:
                yield from _step(before, after, delivered)
            yield from self._elections.check(before, after)
            yield from self._logs.check(before, after)
        for before, after in pairs:
            yield from self._commits.note(before, after)
        for before, after in pairs:
            yield from self._commits.check(before, after)
            yield from self._alone(after)
        for packet in sent:
            yield from self._packet(packet)

    def _alone(self, server: Server) -> Iterator[NamedViolation]:
        """Checks one server against the commits recorded so far."""
        view = View((server,), (Ghost(),))
        commits = self._commits
        yield from named("CandidatesVoteForSelves", candidates_vote_for_selves(view))
        yield from named("LastAppliedLeCommitIndex", last_applied_le_commit_index(view))
        yield from named(
            "StateMachineCorrect", other_state(commits, server, server.last_applied, server.state)
        )
        yield from named("SnapshotIsAppliedPrefix", unfounded_snapshot(commits, server))
        yield from named("LearnersNeverVote", campaigning_learner(server))
        if len(server.configurations) > 1:
            changes = unsafe_changes(server, commits.highest)
            yield from named("AdjacentQuorumsIntersect", changes)

    def _packet(self, packet: Packet) -> Iterator[NamedViolation]:
        yield from self._elections.check_packet(packet)
        yield from self._logs.check_packet(packet)
        yield from self._commits.check_packet(packet, self.servers.values())
        yield from named("SnapshotIsAppliedPrefix", unfounded_message(self._commits, packet))
        if packet.source in self.servers:
            details = not_durable(packet, self.servers[packet.source])
            yield from named("SpokenIsDurable", details)


def _step(before: Server, after: Server, delivered: Packet | None) -> Iterator[NamedViolation]:
    ghosts = (Ghost(),)
    step = Transition(View((before,), ghosts), View((after,), ghosts), delivered)
    for theorem in STEPS.all:
        yield from named(theorem.name, theorem.violations(step))

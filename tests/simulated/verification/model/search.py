"""Searches the cluster states of a scope breadth-first, for a shortest counterexample.

A scope sets the initial state and the bounds of a search, and a `World` is one cluster state.
"""

from array import array
from collections.abc import Callable

import msgspec

from tests.simulated.verification.model.choices import Choice, choices
from tests.simulated.verification.model.counterexample import format_counterexample
from tests.simulated.verification.model.properties import Violation
from tests.simulated.verification.model.scope import Scope
from tests.simulated.verification.model.script import Script
from tests.simulated.verification.model.world import World


class SearchResult(msgspec.Struct, frozen=True):
    """Summarizes a search.

    `states` counts distinct worlds up to renaming of servers, and `transitions` the steps between
    them. `depth` is the largest distance from the start. `finished` is true if every world within
    the bounds was visited. `violation` and `trace` describe a failure.
    """

    states: int
    transitions: int
    depth: int
    finished: bool
    violation: Violation | None = None
    trace: str = ""


Progress = Callable[[SearchResult], None]


def explore(scope: Scope, limit: int = 0, progress: Progress | None = None) -> SearchResult:
    """Visits all worlds of `scope`, or at most about `limit` if that is not 0."""
    return _Search(scope, limit, progress).run()


class _Search:
    def __init__(self, scope: Scope, limit: int, progress: Progress | None) -> None:
        self._scope = scope
        self._limit = limit
        self._progress = progress
        self._script = Script(scope)
        self._space = self._script.space
        self._seen: set[bytes] = set()
        self._reached_at_depth: set[World] = set()
        """Independent steps reach the same world in any order. This saves hashing it again."""
        self._parents = array("q")
        self._taken: list[Choice | None] = []
        self._transitions = 0
        self._depth = 0

    def run(self) -> SearchResult:
        try:
            self._scope.prologue(self._script)
        except Violation as violation:
            return self._result(
                False, violation, format_counterexample(self._scope, self._space, [], violation)
            )
        frontier = self._admit([], self._script.world, -1, None)
        while frontier:
            next_frontier: list[tuple[World, int]] = []
            self._reached_at_depth.clear()
            for world, number in frontier:
                for choice in choices(self._space, self._scope, world):
                    try:
                        self._follow(next_frontier, world, number, choice)
                    except Violation as violation:
                        return self._result_of_violation(number, choice, violation)
                if self._limit and len(self._seen) >= self._limit:
                    return self._result(False)
            self._depth += bool(next_frontier)
            frontier = next_frontier
            if self._progress is not None:
                self._progress(self._result(False))
        return self._result(True)

    def _follow(
        self, next_frontier: list[tuple[World, int]], world: World, number: int, choice: Choice
    ) -> None:
        node, event, taken, budget = choice
        outcome = self._space.outcome(world.servers[node - 1], event)
        if outcome.server.raft.term > self._scope.terms:
            return
        after = self._space.step(world, node, event, taken, budget)
        # A step that only uses up budget leads nowhere new. Neither does one that only consumes a
        # message, because the message could also have been lost.
        if after is not world:
            self._transitions += 1
            self._admit(next_frontier, after, number, choice)

    def _admit(
        self,
        next_frontier: list[tuple[World, int]],
        world: World,
        parent: int,
        choice: Choice | None,
    ) -> list[tuple[World, int]]:
        """Appends `world` to the frontier unless it has been seen, and returns the frontier."""
        if world in self._reached_at_depth:
            return next_frontier
        self._reached_at_depth.add(world)
        digest = self._space.digest(world)
        if digest not in self._seen:
            self._seen.add(digest)
            self._parents.append(parent)
            self._taken.append(choice)
            next_frontier.append((world, len(self._parents) - 1))
        return next_frontier

    def _result_of_violation(self, number: int, last: Choice, violation: Violation) -> SearchResult:
        """Follows the parent links from state `number` to the start, and reports that path."""
        path = [last]
        while (choice := self._taken[number]) is not None:
            path.append(choice)
            number = self._parents[number]
        path.reverse()
        self._depth = len(path)
        return self._result(
            False, violation, format_counterexample(self._scope, self._space, path, violation)
        )

    def _result(
        self, finished: bool, violation: Violation | None = None, trace: str = ""
    ) -> SearchResult:
        return SearchResult(
            len(self._seen), self._transitions, self._depth, finished, violation, trace
        )

"""Defines how a theorem is declared and checked."""

from collections.abc import Callable, Iterator

from msgspec import Struct

Violations = Iterator[str]
"""A theorem yields one message for each violation, and nothing if it holds."""


class Violation(AssertionError):
    """A theorem failed. The message starts with the theorem's name."""

    def __init__(self, theorem: str, detail: str) -> None:
        super().__init__(f"{theorem}: {detail}")
        self.theorem = theorem


class Theorem[Subject](Struct, frozen=True):
    """Pairs a theorem's name with its check.

    `stated_in` is a file below theories/ in uwplse/verdi-raft, or a section of Ongaro's thesis for
    features that Verdi Raft lacks.
    """

    name: str
    stated_in: str
    violations: Callable[[Subject], Violations]

    def holds(self, subject: Subject) -> bool:
        return next(self.violations(subject), None) is None


class Theorems[Subject]:
    """Collects the theorems about one kind of subject, in definition order."""

    def __init__(self, *parts: Theorems[Subject]) -> None:
        self.all: list[Theorem[Subject]] = [theorem for part in parts for theorem in part.all]

    def define(
        self, name: str, stated_in: str
    ) -> Callable[[Callable[[Subject], Violations]], Callable[[Subject], Violations]]:
        """Returns a decorator that registers a generator of violations as a theorem."""

        def add(
            check: Callable[[Subject], Violations],
        ) -> Callable[[Subject], Violations]:
            self.all.append(Theorem(name, stated_in, check))
            return check

        return add

    def violated(self, subject: Subject) -> list[str]:
        """Returns the names of the theorems that fail."""
        return [theorem.name for theorem in self.all if not theorem.holds(subject)]

    def require(self, subject: Subject) -> None:
        """Raises Violation for the first theorem that fails."""
        for theorem in self.all:
            for detail in theorem.violations(subject):
                raise Violation(theorem.name, detail)

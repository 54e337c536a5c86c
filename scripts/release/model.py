"""Describes a release's checks."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class Part:
    """One shell command. It is the unit that is recorded, and so the most that a stop can lose."""

    command: str
    missing: Callable[[], str | None] = lambda: None
    """Returns what this machine lacks to run it."""


@dataclass(frozen=True)
class Step:
    name: str
    parts: Sequence[Part]
    unread: tuple[str, ...] = ()
    """Git pathspecs of files that cannot affect the step. Its results outlive a change to them."""
    shares_machine: bool = False
    """Consecutive steps that have this set run two at a time. They must not change any file."""

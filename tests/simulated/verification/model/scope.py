"""A scope: the bounds and the initial state of one search."""

from collections.abc import Callable
from typing import Any

import msgspec

from tests.simulated.verification.model.world import Budget
from vard_http.raft import Change, Configuration, Settings
from vard_http.raft.state import NEVER


class Scope(msgspec.Struct, frozen=True):
    """Configures one search.

    - about: Describes the purpose of the scope.
    - members, joiners: The initial configuration, and the servers that start without knowing it.
    - terms, bounds: The highest term, and how often each kind of event may happen.
    - wider, wider_terms: The larger bounds that `--wide` selects.
    - changes: The membership changes that an operator may request.
    - forward: Followers also receive client writes.
    - notice: Followers learn of commits through a separate CommitIndex message.
    - holds_back: The leader defers messages to followers outside its last quorum. Otherwise it
      sends everything immediately, which needs fewer events.
    - cut: These links deliver nothing once the search begins.
    - chunks: The number of chunks in a snapshot.
    - groups: The groups of interchangeable servers, which start in the same state.
    - prologue: Drives a Script through the events before the search. These use up no `bounds`.
    """

    name: str
    about: str
    bounds: Budget
    members: Configuration = Configuration((1, 2, 3))
    joiners: tuple[int, ...] = ()
    terms: int = 2
    wider: Budget = Budget()
    wider_terms: int = 2
    changes: tuple[Change, ...] = ()
    forward: bool = False
    pre_vote: bool = False
    cut: frozenset[tuple[int, int]] = frozenset()
    chunks: int = 1
    notice: bool = False
    holds_back: bool = False
    max_append_bytes: int = 1
    groups: tuple[tuple[int, ...], ...] = ((1, 2, 3),)
    prologue: Callable[[Any], None] = lambda script: None

    @property
    def configurations(self) -> dict[int, Configuration]:
        """Returns each server's initial configuration."""
        members = self.members.voters + self.members.learners
        return dict.fromkeys(members, self.members) | dict.fromkeys(self.joiners, Configuration(()))

    @property
    def settings(self) -> Settings:
        """Returns settings with 1 ms heartbeats, so that heartbeats never make a lease expire."""
        return Settings(
            heartbeat_interval=1,
            election_timeout=1000,
            pre_vote=self.pre_vote,
            notice_delay=0 if self.notice else NEVER,
            initial_election_advance=False,
            max_append_bytes=self.max_append_bytes,
        )

"""Records what a member with a continuous backup has written, and models what its files hold."""

import asyncio
from typing import NamedTuple

from vard_http._backup.continuous.pieces import FULL, parse_piece
from vard_http._backup.locations.local import LocalDirectory

PAUSE_SECONDS = 0.55


class State(NamedTuple):
    index: int
    sent_ns: int
    acknowledged_ns: int
    """The write that has led to it took effect between these times, by the member's clock."""
    data: frozenset

    @property
    def revision(self):
        return 1 + sum(number % 2 == 0 for number in self.data)


class Recording:
    """Follows a single member that starts empty."""

    def __init__(self, cluster):
        self.states = [State(0, 0, 0, frozenset())]
        (self.host,) = cluster.hosts
        self._cluster = cluster

    @property
    def data(self):
        return self.states[-1].data

    @property
    def now_ns(self):
        return self.host.clock.time_ns(self._cluster.world.system.scheduler.now)

    async def write(self, api):
        replica = self.host.replica
        indexes = {}

        def note_index():
            indexes.setdefault(
                (replica.store.index, replica.mvcc.revisions.revision), replica.applied
            )

        self.host.process.after_callback = note_index
        sent_ns = self.now_ns
        data = self.data | await self._cluster.write(self.host, api)
        self.states.append(State(max(indexes.values()), sent_ns, self.now_ns, data))

    async def write_for(self, seconds, rng):
        for _ in range(round(seconds / PAUSE_SECONDS)):
            await self.write(rng.choice((2, 3, 3)))
            await asyncio.sleep(PAUSE_SECONDS)

    def at_index(self, index):
        return [state for state in self.states if state.index <= index][-1]


def pieces_in(location):
    """Returns them in the order of the log."""
    pieces = filter(None, map(parse_piece, LocalDirectory(location.directory).files()))
    return sorted(pieces, key=lambda piece: (piece.index, piece.time_ns))


def fulls_in(location):
    return [piece for piece in pieces_in(location) if piece.kind == FULL]


def spans_of(pieces):
    """Returns the first and the last piece of each stretch of the log that can be rebuilt."""
    spans = []
    for full in (piece for piece in pieces if piece.kind == FULL):
        if spans and full.index <= spans[-1][1].index:
            continue
        last = full
        for piece in pieces:
            if piece.kind != FULL and piece.after <= last.index < piece.index:
                last = piece
        spans.append((full, last))
    return spans

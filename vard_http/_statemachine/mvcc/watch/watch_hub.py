"""Delivers changes to a member's watchers, completely and in order (v3 contract 4).

A watcher is in one of three states:

| state | its next revision is | it receives |
| --- | --- | --- |
| synced | the store's next one, or later | the events of each entry as soon as it is applied |
| unsynced | in the past | events that `catch_up` reads from storage, in slices |
| compacted | no longer readable | nothing; it remains until the client cancels it |

A watcher starts unsynced if it requests a past revision. It becomes unsynced when its client
applies backpressure. Only its next revision is remembered then, so a slow client costs no memory
and misses no event.

Watchers also become unsynced so that they do not hold up applying:

- a group for which the log entry's budget of responses does not suffice,
- a group whose prev_kv has to be read from the disk,
- all watchers, when a revision is too large to hold its events in memory.

A client cannot tell that from being synced: each revision still has a response of its own.
"""

from collections.abc import Sequence
from typing import Final

from vard_http._statemachine.mvcc.keys.keyvalue import key_of
from vard_http._statemachine.mvcc.keys.readers import Pause
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.watch.catch_up import CatchUp
from vard_http._statemachine.mvcc.watch.delivery import (
    RESPONSE_COST_BYTES,
    RESPONSES_PER_SLICE,
    EventEncoder,
    buffered_revisions,
    split_into_sends,
)
from vard_http._statemachine.mvcc.watch.watcher import RangeWatcher
from vard_http._statemachine.mvcc.watch.watcher_groups import WatcherGroup, WatcherGroups

RESPONSES_PER_ROW: Final = 2
"""Each row adds this to the budget, so the watchers of other keys cannot use up its share."""

MAX_FLUSHED_SLICES: Final = 16

_RECENT_REVISIONS: Final = 16
"""A watch that starts no further back, as after a list, is not a replay."""


class WatchHub:
    """Tracks all synced and unsynced watchers of one member, and sends them their events."""

    def __init__(self, revisions: Revisions) -> None:
        self.revisions = revisions
        self._groups = WatcherGroups()
        self._catch_up = CatchUp(revisions, self._groups)
        self._owes_events = False
        """True if `publish` has postponed watchers that may not have caught up yet."""
        self.spare_responses = RESPONSES_PER_SLICE
        """The budget of `publish`. The applier resets it for each log entry."""
        self.memory_bytes = 0
        """The streams maintain this total of `memory_bytes` over all uncancelled watchers."""
        self.events = 0
        """Counts the events sent, for the metrics."""

    def __len__(self) -> int:
        return self._groups.watcher_count

    def list_watchers(self) -> list[RangeWatcher]:
        """Returns all watchers, synced or not."""
        return [watcher for group in self._groups for watcher in (*group.synced, *group.unsynced)]

    def add(self, watcher: RangeWatcher) -> None:
        """Subscribes a watcher to all events from its next revision on."""
        watcher.is_replaying = watcher.next_revision < self.revisions.revision - _RECENT_REVISIONS
        watcher.is_behind = watcher.next_revision <= self.revisions.revision
        self._groups.add(watcher, synced=not watcher.is_behind)

    def remove(self, watcher: RangeWatcher) -> None:
        self._groups.remove(watcher)

    @property
    def unsynced_count(self) -> int:
        return sum(len(group.unsynced) for group in self._groups.unsynced)

    @property
    def pending_revisions(self) -> int:
        """Sums how far the watchers are behind. Counting their events would take reading them."""
        end = self.revisions.revision + 1
        oldest = max(self.revisions.compacted, 1)
        return sum(
            max(0, end - max(oldest, watcher.next_revision))
            for group in self._groups.unsynced
            for watcher in group.unsynced
        )

    def is_unsynced(self, watcher: RangeWatcher) -> bool:
        return self._groups.is_unsynced(watcher)

    @property
    def is_watched(self) -> bool:
        """Returns whether there is a synced watcher, so that writes have to be published."""
        return bool(self._groups.synced)

    def publish(self, changes: Sequence[Row]) -> bool:
        """Sends the rows of a revision that was just applied to the synced watchers.

        Returns whether `catch_up` has to run for watchers whose clients are ready for events.
        """
        if len(changes) > 1 and not any(buffered_revisions(self.revisions, changes)):
            self.postpone_all(changes[0].revision)
            return True
        rows_by_group: dict[WatcherGroup, list[Row]] = {}
        for row in changes:
            for group in self._groups.synced.watchers_of(key_of(row.kv)):
                if group.subscription.passes_filters(row):
                    rows_by_group.setdefault(group, []).append(row)
        if not rows_by_group:
            return False
        self.spare_responses += RESPONSES_PER_ROW * len(changes)
        encoder = EventEncoder(self.revisions)
        has_postponed = False
        revision = changes[0].revision
        for group, rows in rows_by_group.items():
            watchers = [each for each in group.synced if each.next_revision <= revision]
            if watchers and not self._send(group, watchers, rows, encoder):
                self._groups.postpone(group, watchers, revision)
                has_postponed = True
                self._owes_events = True
        return has_postponed

    def _send(
        self,
        group: WatcherGroup,
        watchers: list[RangeWatcher],
        rows: list[Row],
        encoder: EventEncoder,
    ) -> bool:
        """Sends the events of `rows`. Returns False instead if `catch_up` has to send them."""
        revision = rows[0].revision
        events = self.spare_responses and encoder.encode(rows, group.subscription.prev_kv)
        if not events:
            return False
        size = sum(map(len, events))
        # The first copy of the events costs less than the write itself.
        cost = 1 + (len(watchers) - 1) * (1 + size // RESPONSE_COST_BYTES)
        if cost > self.spare_responses:
            return False
        self.spare_responses -= cost
        for sharing in split_into_sends(watchers, size):
            stream = sharing[0].stream
            if stream.client.accepts(size):
                stream.deliver(sharing, revision, events)
            else:
                # An earlier send may have closed the stream.
                remaining = [watcher for watcher in sharing if watcher in group.synced]
                self._groups.postpone(group, remaining, revision)
        return True

    def postpone_all(self, revision: int) -> None:
        """Leaves the events from `revision` up to the store's revision to `catch_up`."""
        last = self.revisions.revision
        if revision > last:
            return
        for group in list(self._groups.synced):
            started = [watcher for watcher in group.synced if watcher.next_revision <= last]
            self._groups.postpone(group, started, revision)

    def switch_store(self, revisions: Revisions) -> None:
        """Moves all watchers to a store that was restored from a newer snapshot."""
        next_revision = self.revisions.revision + 1
        self.revisions = revisions
        self._catch_up = CatchUp(revisions, self._groups)
        self.postpone_all(next_revision)

    def catch_up(self) -> bool:
        """Sends a slice of stored events to the unsynced watchers whose clients are not busy.

        Returns whether it should be called again, after `pause`.
        """
        has_more = self._catch_up.run_slice()
        self._owes_events &= has_more
        return has_more

    def flush_postponed(self) -> None:
        """Sends the postponed events, for up to MAX_FLUSHED_SLICES slices.

        This precedes a compaction, which would cancel watchers whose clients are not to blame.
        """
        for _ in range(MAX_FLUSHED_SLICES):
            if self._owes_events:
                self.catch_up()

    @property
    def pause(self) -> Pause:
        """Returns what the next call of `catch_up` should wait for."""
        return self._catch_up.pause or Pause.SLICE

    @property
    def has_replayed(self) -> bool:
        """Returns whether the last call of `catch_up` served only watchers that replay history."""
        return self._catch_up.is_replay

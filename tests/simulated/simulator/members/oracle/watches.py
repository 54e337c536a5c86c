"""Checks the responses of one v3 Watch stream (v3 contract 4)."""

from collections import deque

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.oracle.plain import key_value
from tests.simulated.simulator.members.oracle.steps import Interval
from tests.simulated.simulator.members.oracle.v3_responses import V3Call
from tests.simulated.simulator.model.state import NO_END, selects
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode

_ALL_WATCHERS = -1
_EMPTY_RANGE = "mvcc: watcher range is empty"
_DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"


class _Watcher:
    def __init__(self, request, call, revision):
        self.request = request
        self.call = call
        self.next = request.start_revision or revision + 1
        self.fragments = []
        self.is_cancelled = False

    def due(self, latest):
        """Returns the undelivered events up to that revision, each with its previous value."""
        return [
            (kv, revision.previous.keys.get(kv.key) if kv.version != 1 else None)
            for revision in latest.since(self.next)
            for kv in revision.events
            if selects(self.request, kv.key) and _type_of(kv) not in self.request.filters
        ]


class WatchStream:
    def __init__(self, order, host, token):
        self.watchers = {}
        self.cancelled_ids = set()
        """A cancellation that crosses a compaction would hit a later watcher with its ID."""
        self._order = order
        self._host = host
        self._token = token
        self._interval = Interval(order, host)
        self._creating = deque()
        self._progress = 0
        self._compacted_ids = set()
        """As in etcd, they stay taken until they are cancelled."""

    @property
    def state(self):
        return self._interval.last.state

    @property
    def is_creating(self):
        return bool(self._creating)

    def creating(self, request):
        call = V3Call(self._order, self._host, request, self._token)
        earliest = self._order.step_of(self._interval.replica).state.latest.number
        self._creating.append((request, call, earliest))

    def has_delivered(self, latest):
        waits = (each.is_cancelled or each.due(latest) for each in self.watchers.values())
        return not (self._creating or any(waits))

    def lacks_progress(self, latest):
        """Kubernetes repeats its request until it has a response."""
        has_begun = all(
            each.request.start_revision <= latest.number for each in self.watchers.values()
        )
        return self.watchers and has_begun and self._progress < latest.number

    def received(self, response):
        if response.created:
            self._created(response)
            return
        if response.watch_id == _ALL_WATCHERS:
            self._progress = response.header.revision
            for watcher in self.watchers.values():
                self._check_events(watcher, [], response.header.revision)
            return
        watcher = self.watchers.get(response.watch_id)
        if watcher is None:
            require(response.canceled, "watch_complete", f"nobody waits for {response}")
            self._compacted_ids.discard(response.watch_id)
        elif response.canceled and response.cancel_reason.endswith("permission denied"):
            call = watcher.call
            is_justified = call.has_lacked_permission or call.has_outlived_password
            require(is_justified, "permissions_hold", response)
            self._order.world.count("watch ended without permission")
            del self.watchers[response.watch_id]
        elif response.canceled:
            is_compacted = watcher.next < response.compact_revision <= self.state.compacted
            require(is_compacted or watcher.is_cancelled, "watch_complete", response)
            self._order.world.count("watch compacted" if is_compacted else "watch cancelled")
            del self.watchers[response.watch_id]
            if response.compact_revision:
                self._compacted_ids.add(response.watch_id)
        else:
            require(response.events or watcher.request.progress_notify, "watch_complete", response)
            self._check_size(watcher, response)
            watcher.fragments += [decode(pb.Event, each) for each in response.events]
            if not response.fragment:
                events, watcher.fragments = watcher.fragments, []
                end = key_value(events[-1].kv).mod_revision if events else response.header.revision
                self._check_events(watcher, events, end)

    def _check_size(self, watcher, response):
        """A client that asks for fragments may reject a larger response."""
        limit = self._order.world.choices.fragment_bytes
        if not watcher.request.fragment:
            require(not response.fragment, "watch_complete", "a fragment was not asked for")
        elif limit and len(response.events) > 1:
            size = sum(map(len, response.events))
            require(size <= limit, "watch_complete", f"a fragment has {size} bytes")

    def _created(self, response):
        request, call, earliest = self._creating.popleft()
        if response.cancel_reason in (_EMPTY_RANGE, _DUPLICATE_ID):
            require(response.cancel_reason == self._objection(request), "watch_complete", response)
            return
        if response.canceled:
            require("rpc error" in response.cancel_reason, "watch_complete", response)
            if self._objection(request) != _EMPTY_RANGE:  # It needs permissions for both ends.
                call.rejected(response.cancel_reason)
            return
        call.responded({})
        revision = response.header.revision
        is_right = earliest <= revision <= self.state.latest.number
        is_right &= request.watch_id in (0, response.watch_id) and not self._objection(request)
        require(is_right and response.watch_id not in self.watchers, "watch_complete", response)
        self.watchers[response.watch_id] = _Watcher(request, call, revision)

    def _objection(self, request):
        if request.range_end not in (b"", NO_END) and request.range_end <= request.key:
            return _EMPTY_RANGE
        is_taken = request.watch_id in {*self.watchers, *self._compacted_ids}
        return _DUPLICATE_ID if request.watch_id and is_taken else None

    def _check_events(self, watcher, events, end):
        """A response, even one without events, promises that nothing up to `end` is missing."""
        state = self.state
        require(end <= state.latest.number, "watch_complete", f"revision {end} does not exist")
        due = watcher.due(state.latest.at(end))
        found = [(each.type, key_value(each.kv)) for each in events]
        expected = [(_type_of(kv), kv) for kv, _ in due]
        if watcher.next <= state.compacted:
            found, expected = (_without_overwritten(each) for each in (found, expected))
        require(found == expected, "watch_complete", (found, "instead of", expected))
        previous = dict(due) if watcher.request.prev_kv else {}
        for event in events:
            kv = key_value(event.kv)
            given = key_value(event.prev_kv) if event.prev_kv else None
            is_compacted = given is None and kv.mod_revision <= state.compacted
            require(given == previous.get(kv) or is_compacted, "watch_complete", (kv, given))
        watcher.next = max(watcher.next, end + 1)
        self._order.world.count("watched revision" if events else "watch progress")


def _without_overwritten(events):
    """A Txn can change a key twice, and a compaction at its revision keeps only the last change."""
    return sorted({(kv.key, kv.mod_revision): (kind, kv) for kind, kv in events}.values())


def _type_of(kv):
    """The filter that leaves a type out has the same number."""
    return pb.EventType.PUT if kv.version else pb.EventType.DELETE

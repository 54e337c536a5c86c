"""Computes the expected state, events and responses from the committed log."""

from __future__ import annotations

from collections.abc import Hashable, Sequence

from tests.simulation.durability import require
from tests.unit.statemachine.mvcc.outcomes import finished
from tests.unit.statemachine.mvcc.rows import MemoryRows
from vard_http.pb.messages import (
    RangeRequest,
)
from vard_http.pb.protobuf import Message, encode
from vard_http.raft import Entry
from vard_http.statemachine import ServerMachine, replay
from vard_http.statemachine.mvcc.errors import StatusError
from vard_http.statemachine.mvcc.log.apply import V3Applier
from vard_http.statemachine.mvcc.log.batches import KIND_BATCH, TOO_COSTLY, decode_batch
from vard_http.statemachine.mvcc.watch.events import encode_event
from vard_http.statemachine.v2 import Event, digest_in_slices

USER_KEYS = b"/1/"
EXPIRE = "expire"


def visible_fields(event: Event) -> tuple[object, ...]:
    """Returns the fields of an event that a client can see."""
    return (event.action, event.path, event.index, event.node, event.prev)


def digest_of_v2(machine: ServerMachine) -> str:
    """Returns the digest of the v2 state only: after a restart, v3 may be ahead of the log."""
    return "".join(digest_in_slices(machine.image()))


class V3Reference(V3Applier):
    """Applies the committed log to a v3 store, and records the expected results.

    `responses` is keyed by the request's author, `keys` and `events` by revision, and `digests` by
    log index.
    """

    def __init__(self) -> None:
        self.responses: dict[str, bytes] = {}
        self.keys: dict[int, Sequence[bytes]] = {1: ()}
        self.events: dict[int, list[bytes]] = {}
        self.digests = {0: ""}
        super().__init__(MemoryRows())

    @property
    def revision(self) -> int:
        return self.store.revisions.revision

    def apply(self, index: int, kind: str, body: bytes) -> object:
        before = self.revision
        while (response := super().apply(index, kind, body)) is None:
            pass  # A long command takes several slices.
        revisions = self.store.revisions
        response = finished(response)
        if kind == KIND_BATCH:
            for write, outcome in zip(decode_batch(body).writes, response, strict=True):
                if outcome is not TOO_COSTLY:
                    self.responses[write.client] = encode_outcome(outcome)
        else:
            self.responses[revisions.by] = encode_outcome(response)
        self.digests[index] = "".join(self.digest())
        for revision in range(before + 1, self.revision + 1):
            rows = [row for row in revisions.since(revision) if row.revision == revision]
            self.events[revision] = [encode_event(row, None) for row in rows]
            self.keys[revision] = finished(self.store.range(_all_at(revision))).kvs
        return response


def _all_at(revision: int) -> RangeRequest:
    return RangeRequest(b"\0", b"\0", revision=revision)


def encode_outcome(response: Message | StatusError) -> bytes:
    """Returns the bytes of a response or error that a client can see."""
    return response.text.encode() if isinstance(response, StatusError) else encode(response)


class Reference:
    """Applies each committed entry once, in order, for the simulation's checker.

    `events` lists the events that a watcher of all user keys must receive, oldest first.
    """

    def __init__(self) -> None:
        self.index = 0
        self.v3 = V3Reference()
        self.machine = ServerMachine((self.v3,))
        self.store = self.machine.store
        self.events: list[Event] = []
        self.expired = 0
        self._events_by_index: dict[int, Event] = {}

    @property
    def digest(self) -> Hashable:
        return digest_of_v2(self.machine)

    def apply(self, entry: Entry) -> None:
        before = self.store.index
        replay(self.machine, entry)
        self.index = entry.index
        for event in self.store.history.since(before + 1):
            self._events_by_index[event.index] = event
            if event.path.startswith(USER_KEYS) and not event.refresh:
                self.events.append(event)
            if event.action == EXPIRE:
                self.expired += 1
                due = event.prev is not None and 0 < event.prev.expires <= event.now
                require(due, "nothing_expires_early", event)

    def check_response(self, event: Event) -> None:
        """Checks the response to a write against the log (Verdi's OutputCorrect)."""
        expected = self._events_by_index.get(event.index)
        require(
            expected is not None and visible_fields(expected) == visible_fields(event),
            "output_correct",
            f"a client received {event}, the log has {expected}",
        )

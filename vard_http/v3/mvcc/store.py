"""The replicated state of the v3 API, and what its requests do with it (contract 3 and 5).

Requests have passed checks.py. What raises StatusError has changed nothing. The header of an answer
has the store's revision; who sends it fills in the rest. A response with values is a
PendingResponse: they are read after the request was applied.
"""

import hashlib
import struct
from collections.abc import Iterator, Mapping, Sequence
from heapq import heapify, heappop
from typing import Final

import msgspec

from vard_http.v3.mvcc.alarms import Alarms
from vard_http.v3.mvcc.auth_store import Access
from vard_http.v3.mvcc.deferred import DeferredValues
from vard_http.v3.mvcc.errors import KEY_NOT_FOUND
from vard_http.v3.mvcc.keys import Item
from vard_http.v3.mvcc.keyvalue import fields_of
from vard_http.v3.mvcc.leases import Leases
from vard_http.v3.mvcc.pending import PendingResponse
from vard_http.v3.mvcc.ranges import is_plain
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.mvcc.rows import Busy, Row, Rows
from vard_http.v3.mvcc.stamps import fitting, size_of, start_of
from vard_http.v3.mvcc.transactions import (
    MAX_KEYS,
    Chosen,
    check_chosen,
    check_ranges,
    check_values,
    choose,
    value_ranges,
)
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.administration import Headed
from vard_http.v3.pb.protobuf import Message

_State: Final = struct.Struct(">QqqQ")
"""The last entry applied, and `Revisions.state`."""

DELETED_AT_ONCE: Final = 5000
DELETED_BYTES: Final = 4 << 20
"""Keys that a write deletes before other work may run, and bytes of those keys: some 20 ms."""

# Names of facts.
_STATE: Final = "state"
_LEASE: Final = "lease/"


class Done(msgspec.Struct):
    """How often what was done since the process started."""

    puts: int = 0
    deletes: int = 0
    ranges: int = 0
    txns: int = 0
    granted: int = 0
    renewed: int = 0
    revoked: int = 0
    expired: int = 0


class MvccStore:
    """One member's copy. `changes` are the rows of the last write; none if it changed nothing."""

    def __init__(self, rows: Rows, done: Done | None = None) -> None:
        """The state that `rows` keeps."""
        self.done = done or Done()
        self.revisions = Revisions(rows)
        self.leases = Leases()
        self.access = Access(rows.set)
        self.alarms = Alarms(rows.set)
        self.changes: Sequence[Row] = ()
        self._deleted = DeferredValues()
        """What a deletion under way has to tell of the keys that it has deleted already."""
        self._revoking: list[bytes] = []
        """A heap of the keys that a revocation under way has still to delete."""
        self.applied = 0
        """The index of the last entry of the log that was applied."""
        self._load(rows.facts())

    def _load(self, facts: Mapping[str, bytes]) -> None:
        if _STATE not in facts:
            self.revisions.rows.cut(0)
            return
        self.applied, *state = _State.unpack(facts[_STATE])
        self.access.load(facts)
        self.alarms.load(facts)
        for name, value in facts.items():
            if name.startswith(_LEASE):
                self.leases.grant(int(name[len(_LEASE) :]), int.from_bytes(value, "big"))
        for item in self.revisions.load(*state):
            # Versions 0.4 and 0.5 could bring back a key whose lease was revoked.
            if self.leases.get(item.lease) is not None:
                self.leases.move(item.key, 0, item.lease)

    def facts(self) -> dict[str, bytes]:
        """What is kept beside rows."""
        leases = {f"{_LEASE}{lease.id}": lease.ttl.to_bytes(8, "big") for lease in self.leases}
        return {_STATE: self._state()} | leases | self.access.facts() | self.alarms.facts()

    def digest(self) -> Iterator[str]:
        """A fingerprint of keys, their history and leases, last of all; empty texts between slices.

        That of a store never written to is empty, too.
        """
        if not self.applied:
            yield ""
            return
        leases = sorted((lease.id, lease.ttl) for lease in self.leases)
        more = sorted((self.access.facts() | self.alarms.facts()).items())
        fingerprint = hashlib.sha256(repr([leases, *more] if more else leases).encode())
        for _ in self.revisions.fingerprint(fingerprint):
            yield ""
        yield fingerprint.hexdigest()

    def keep(self) -> None:
        """Have the rows kept together with how far they go."""
        self.revisions.rows.set(_STATE, self._state)

    def _state(self) -> bytes:
        return _State.pack(self.applied, *self.revisions.state())

    @property
    def size(self) -> int:
        """Bytes of all keys, their history and their values."""
        return self.revisions.rows.size

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse | PendingResponse:
        """Read the last whole revision, also between the slices of a write.

        Raises StatusError if the revision that is asked for cannot be read.
        """
        revisions = self.revisions
        revisions.check(request.revision)
        self.done.ranges += 1
        pending = self._pending()
        bound = start_of(revisions.revision + 1) if revisions.is_writing else revisions.end
        return pending.around(pending.add_range(request, bound, revisions.revision))

    def range_at_once(self, request: pb.RangeRequest, max_bytes: int) -> pb.RangeResponse | None:
        """Answer a plain request for one key; None if it has to take the way of `range`."""
        kv = self.newest_at_once(request.key, max_bytes) if is_plain(request) else None
        if kv is None:
            return None
        self.done.ranges += 1
        kvs = (kv,) if kv else ()
        return pb.RangeResponse(header=self._header(), kvs=kvs, count=len(kvs))

    def newest_at_once(self, key: bytes, max_bytes: int) -> bytes | None:
        """Return the KeyValue of a key, empty if there is none.

        None if it is larger than `max_bytes`, or cannot be read right now.
        """
        revisions = self.revisions
        if revisions.is_writing:
            return None
        if (item := revisions.living(key)) is None:
            return b""
        try:
            return revisions.newest(item) if size_of(item.last) <= max_bytes else None
        except Busy:
            return None

    def put(self, request: pb.PutRequest) -> pb.PutResponse | PendingResponse:
        """Raises StatusError for an unknown lease, or a missing key of which a part shall stay."""
        if request.lease:
            self.leases.find(request.lease)
        keeps = request.ignore_value or request.ignore_lease
        if keeps and self.revisions.living(request.key) is None:
            raise KEY_NOT_FOUND.error()
        pending = self._pending()
        response = self._put(request, pending)
        self.changes = self.revisions.commit()
        return pending.around(response)

    def delete_range(
        self, request: pb.DeleteRangeRequest
    ) -> pb.DeleteRangeResponse | PendingResponse | None:
        """None: a slice is done, and the same has to be called again before anything else."""
        revisions = self.revisions
        found = revisions.some_living(request.key, request.range_end, DELETED_AT_ONCE)
        items = found[: fitting([len(item.key) for item in found], DELETED_BYTES)]
        if request.prev_kv:
            self._deleted.extend([item.last for item in items])
        self._delete(items)
        if len(items) < len(found) or len(found) == DELETED_AT_ONCE:
            return None
        before, self._deleted = self._deleted, DeferredValues()
        response = pb.DeleteRangeResponse(header=self._header(), deleted=revisions.changed)
        pending = self._pending()
        pending.defer(response, "prev_kvs", before)
        self.changes = revisions.commit()
        return pending.around(response)

    def txn(self, request: pb.TxnRequest) -> pb.TxnResponse | PendingResponse:
        """Raises StatusError if an operation of the chosen branches cannot be."""
        check_ranges(self.revisions, request, MAX_KEYS)
        chosen = choose(self.revisions, request)
        check_chosen(self.revisions, self.leases, chosen)
        pending = self._pending()
        response = self._run(chosen, pending)
        self.done.txns += len(response.responses) > 1  # as etcd counts them
        response.header = self._header()
        self.changes = self.revisions.commit()
        return pending.around(response)

    def check_txn(self, request: pb.TxnRequest) -> None:
        """Raises StatusError if applying the transaction would read too many bytes of values."""
        if any(value_ranges(request)):
            check_ranges(self.revisions, request, MAX_KEYS)  # bounds the work of the next line
            check_values(self.revisions, request)

    def read_only_txn(self, request: pb.TxnRequest) -> pb.TxnResponse | PendingResponse:
        """Carry out a transaction without writes outside the log. Raises StatusError, and Busy."""
        if self.revisions.is_writing:
            raise Busy
        self.check_txn(request)
        return self.txn(request)

    def compact(self, request: pb.CompactionRequest) -> pb.CompactionResponse:
        """Raises StatusError for a revision that is compacted already, or not reached yet."""
        self.revisions.compact(request.revision)
        return pb.CompactionResponse(header=self._header())

    def grant(self, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse:
        """Raises StatusError if the id is taken, or the TTL too large."""
        lease = self.leases.grant(request.ID, request.TTL)
        self.revisions.rows.set(f"{_LEASE}{lease.id}", lease.ttl.to_bytes(8, "big"))
        self.done.granted += 1
        return pb.LeaseGrantResponse(header=self._header(), ID=lease.id, TTL=lease.ttl)

    def alarm(self, request: pb.AlarmRequest) -> pb.AlarmResponse:
        """Its answer has no header."""
        return self.alarms.carry_out(request)

    def administer(self, request: Message) -> Headed:
        """Change users and roles, or ask about them. Raises StatusError."""
        answer = self.access.carry_out(request)
        answer.header = self._header()
        return answer

    def revoke(self, request: pb.LeaseRevokeRequest) -> pb.LeaseRevokeResponse | None:
        """Delete the lease's keys in one revision, in slices as `delete_range`.

        Raises StatusError for an unknown lease.
        """
        lease = self.leases.find(request.ID)
        if not self._revoking:
            self._revoking = list(lease.keys)
            heapify(self._revoking)
        keys: list[bytes] = []
        size = 0
        while self._revoking and len(keys) < DELETED_AT_ONCE and size < DELETED_BYTES:
            keys.append(heappop(self._revoking))
            size += len(keys[-1])
        self.done.deletes += len(keys)
        self._delete([item for key in keys if (item := self.revisions.living(key))])
        if lease.keys:
            return None
        self.done.revoked += 1
        self.leases.end(lease)
        self.revisions.rows.set(f"{_LEASE}{lease.id}", None)
        response = pb.LeaseRevokeResponse(header=self._header())
        self.changes = self.revisions.commit()
        return response

    # Within a write.

    def _header(self) -> pb.ResponseHeader:
        return pb.ResponseHeader(revision=self.revisions.current)

    def _pending(self) -> PendingResponse:
        return PendingResponse(self.revisions, self.revisions.revision)

    def _put(self, request: pb.PutRequest, pending: PendingResponse) -> pb.PutResponse:
        self.done.puts += 1
        revisions = self.revisions
        item = revisions.living(request.key)
        value, lease = request.value, request.lease
        response = pb.PutResponse()
        if item is not None and request.prev_kv:
            pending.defer(response, "prev_kv", DeferredValues((item.last,)))
        # A key to be kept is missing here only if the same transaction has just deleted it.
        if item is not None and request.ignore_value:
            value = fields_of(revisions.newest(item)).value
        old_lease = 0 if item is None else item.lease
        if request.ignore_lease:
            lease = old_lease
        if old_lease != lease:
            self.leases.move(request.key, old_lease, lease)
        revisions.put(request.key, value, lease, item)
        response.header = self._header()
        return response

    def _delete_range(
        self, request: pb.DeleteRangeRequest, pending: PendingResponse
    ) -> pb.DeleteRangeResponse:
        self.done.deletes += 1
        items = self.revisions.living_between(request.key, request.range_end)
        response = pb.DeleteRangeResponse(deleted=len(items))
        if request.prev_kv:
            pending.defer(response, "prev_kvs", DeferredValues([item.last for item in items]))
        self._delete(items)
        response.header = self._header()
        return response

    def _delete(self, items: Sequence[Item]) -> None:
        for item in items:
            if item.lease:
                self.leases.move(item.key, item.lease, 0)
        self.revisions.delete(items)

    def _run(self, chosen: Chosen, pending: PendingResponse) -> pb.TxnResponse:
        """Carry out what was chosen; each operation sees those before it."""
        responses = []
        for number, operation in enumerate(chosen.operations):
            if operation.request_put is not None:
                response = pb.ResponseOp(response_put=self._put(operation.request_put, pending))
            elif operation.request_range is not None:
                self.done.ranges += 1
                revisions = self.revisions
                answer = pending.add_range(
                    operation.request_range, revisions.end, revisions.current
                )
                response = pb.ResponseOp(response_range=answer)
            elif operation.request_delete_range is not None:
                deleted = self._delete_range(operation.request_delete_range, pending)
                response = pb.ResponseOp(response_delete_range=deleted)
            else:
                inner = self._run(chosen.within[number], pending)
                inner.header = pb.ResponseHeader()
                response = pb.ResponseOp(response_txn=inner)
            responses.append(response)
        return pb.TxnResponse(succeeded=chosen.succeeded, responses=responses)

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

from vard_http.v3.mvcc.alarms import AlarmStore
from vard_http.v3.mvcc.auth_store import AuthStore
from vard_http.v3.mvcc.deferred import DeferredValues
from vard_http.v3.mvcc.errors import KEY_NOT_FOUND
from vard_http.v3.mvcc.key_index import Item
from vard_http.v3.mvcc.keyvalue import fields_of
from vard_http.v3.mvcc.leases import Leases
from vard_http.v3.mvcc.pending import PendingResponse
from vard_http.v3.mvcc.ranges import is_single_key_read
from vard_http.v3.mvcc.revisions import Revisions
from vard_http.v3.mvcc.rows import Busy, Row, Rows
from vard_http.v3.mvcc.stamps import count_fitting, size_of, start_of
from vard_http.v3.mvcc.transactions import (
    MAX_KEYS,
    ChosenBranch,
    check_branch,
    check_ranges,
    check_values,
    choose_branch,
    value_ranges,
)
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.administration import Headed
from vard_http.v3.pb.protobuf import Message

_STATE_FORMAT: Final = struct.Struct(">QqqQ")
"""The last entry applied, and `Revisions.state`."""

DELETE_SLICE_KEYS: Final = 5000
DELETE_SLICE_BYTES: Final = 4 << 20
"""Keys that a write deletes before other work may run, and bytes of those keys: some 20 ms."""

# Names of facts.
_STATE_NAME: Final = "state"
_LEASE_PREFIX: Final = "lease/"


class StoreCounters(msgspec.Struct):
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

    def __init__(self, rows: Rows, counters: StoreCounters | None = None) -> None:
        """The state that `rows` keeps."""
        self.counters = counters or StoreCounters()
        self.revisions = Revisions(rows)
        self.leases = Leases()
        self.auth = AuthStore(rows.set_metadata)
        self.alarms = AlarmStore(rows.set_metadata)
        self.changes: Sequence[Row] = ()
        self._deleted = DeferredValues()
        """What a deletion under way has to tell of the keys that it has deleted already."""
        self._revoking: list[bytes] = []
        """A heap of the keys that a revocation under way has still to delete."""
        self.applied = 0
        """The index of the last entry of the log that was applied."""
        self._load(rows.metadata())

    def _load(self, metadata: Mapping[str, bytes]) -> None:
        if _STATE_NAME not in metadata:
            self.revisions.rows.truncate(0)
            return
        self.applied, *state = _STATE_FORMAT.unpack(metadata[_STATE_NAME])
        self.auth.load(metadata)
        self.alarms.load(metadata)
        for name, value in metadata.items():
            if name.startswith(_LEASE_PREFIX):
                self.leases.grant(int(name[len(_LEASE_PREFIX) :]), int.from_bytes(value, "big"))
        for item in self.revisions.load(*state):
            # Versions 0.4 and 0.5 could bring back a key whose lease was revoked.
            if self.leases.get(item.lease) is not None:
                self.leases.move(item.key, 0, item.lease)

    def metadata(self) -> dict[str, bytes]:
        """What is kept beside rows."""
        leases = {
            f"{_LEASE_PREFIX}{lease.id}": lease.ttl.to_bytes(8, "big") for lease in self.leases
        }
        return (
            {_STATE_NAME: self._encode_state()}
            | leases
            | self.auth.metadata()
            | self.alarms.metadata()
        )

    def digest(self) -> Iterator[str]:
        """A fingerprint of keys, their history and leases, last of all; empty texts between slices.

        That of a store never written to is empty, too.
        """
        if not self.applied:
            yield ""
            return
        leases = sorted((lease.id, lease.ttl) for lease in self.leases)
        more = sorted((self.auth.metadata() | self.alarms.metadata()).items())
        fingerprint = hashlib.sha256(repr([leases, *more] if more else leases).encode())
        for _ in self.revisions.fingerprint(fingerprint):
            yield ""
        yield fingerprint.hexdigest()

    def persist_state(self) -> None:
        """Have the rows kept together with how far they go."""
        self.revisions.rows.set_metadata(_STATE_NAME, self._encode_state)

    def _encode_state(self) -> bytes:
        return _STATE_FORMAT.pack(self.applied, *self.revisions.state())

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
        self.counters.ranges += 1
        pending = self._pending()
        bound = start_of(revisions.revision + 1) if revisions.is_writing else revisions.end
        return pending.wrap(pending.add_range(request, bound, revisions.revision))

    def try_fast_range(self, request: pb.RangeRequest, max_bytes: int) -> pb.RangeResponse | None:
        """Answer a plain request for one key; None if it has to take the way of `range`."""
        kv = self.try_get_newest(request.key, max_bytes) if is_single_key_read(request) else None
        if kv is None:
            return None
        self.counters.ranges += 1
        kvs = (kv,) if kv else ()
        return pb.RangeResponse(header=self._header(), kvs=kvs, count=len(kvs))

    def try_get_newest(self, key: bytes, max_bytes: int) -> bytes | None:
        """Return the KeyValue of a key, empty if there is none.

        None if it is larger than `max_bytes`, or cannot be read right now.
        """
        revisions = self.revisions
        if revisions.is_writing:
            return None
        if (item := revisions.get_live(key)) is None:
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
        if keeps and self.revisions.get_live(request.key) is None:
            raise KEY_NOT_FOUND.error()
        pending = self._pending()
        response = self._put(request, pending)
        self.changes = self.revisions.commit()
        return pending.wrap(response)

    def delete_range(
        self, request: pb.DeleteRangeRequest
    ) -> pb.DeleteRangeResponse | PendingResponse | None:
        """None: a slice is done, and the same has to be called again before anything else."""
        revisions = self.revisions
        found = revisions.first_live(request.key, request.range_end, DELETE_SLICE_KEYS)
        items = found[: count_fitting([len(item.key) for item in found], DELETE_SLICE_BYTES)]
        if request.prev_kv:
            self._deleted.extend([item.last for item in items])
        self._delete(items)
        if len(items) < len(found) or len(found) == DELETE_SLICE_KEYS:
            return None
        before, self._deleted = self._deleted, DeferredValues()
        response = pb.DeleteRangeResponse(header=self._header(), deleted=revisions.changed)
        pending = self._pending()
        pending.defer(response, "prev_kvs", before)
        self.changes = revisions.commit()
        return pending.wrap(response)

    def txn(self, request: pb.TxnRequest) -> pb.TxnResponse | PendingResponse:
        """Raises StatusError if an operation of the chosen branches cannot be."""
        check_ranges(self.revisions, request, MAX_KEYS)
        chosen = choose_branch(self.revisions, request)
        check_branch(self.revisions, self.leases, chosen)
        pending = self._pending()
        response = self._execute_branch(chosen, pending)
        self.counters.txns += len(response.responses) > 1  # as etcd counts them
        response.header = self._header()
        self.changes = self.revisions.commit()
        return pending.wrap(response)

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
        self.revisions.rows.set_metadata(f"{_LEASE_PREFIX}{lease.id}", lease.ttl.to_bytes(8, "big"))
        self.counters.granted += 1
        return pb.LeaseGrantResponse(header=self._header(), ID=lease.id, TTL=lease.ttl)

    def alarm(self, request: pb.AlarmRequest) -> pb.AlarmResponse:
        """Its answer has no header."""
        return self.alarms.execute(request)

    def execute_auth(self, request: Message) -> Headed:
        """Change users and roles, or ask about them. Raises StatusError."""
        answer = self.auth.execute(request)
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
        while self._revoking and len(keys) < DELETE_SLICE_KEYS and size < DELETE_SLICE_BYTES:
            keys.append(heappop(self._revoking))
            size += len(keys[-1])
        self.counters.deletes += len(keys)
        self._delete([item for key in keys if (item := self.revisions.get_live(key))])
        if lease.keys:
            return None
        self.counters.revoked += 1
        self.leases.end(lease)
        self.revisions.rows.set_metadata(f"{_LEASE_PREFIX}{lease.id}", None)
        response = pb.LeaseRevokeResponse(header=self._header())
        self.changes = self.revisions.commit()
        return response

    # Within a write.

    def _header(self) -> pb.ResponseHeader:
        return pb.ResponseHeader(revision=self.revisions.current)

    def _pending(self) -> PendingResponse:
        return PendingResponse(self.revisions, self.revisions.revision)

    def _put(self, request: pb.PutRequest, pending: PendingResponse) -> pb.PutResponse:
        self.counters.puts += 1
        revisions = self.revisions
        item = revisions.get_live(request.key)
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
        self.counters.deletes += 1
        items = self.revisions.live_in_range(request.key, request.range_end)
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

    def _execute_branch(self, chosen: ChosenBranch, pending: PendingResponse) -> pb.TxnResponse:
        """Carry out what was chosen; each operation sees those before it."""
        responses = []
        for number, operation in enumerate(chosen.operations):
            if operation.request_put is not None:
                response = pb.ResponseOp(response_put=self._put(operation.request_put, pending))
            elif operation.request_range is not None:
                self.counters.ranges += 1
                revisions = self.revisions
                answer = pending.add_range(
                    operation.request_range, revisions.end, revisions.current
                )
                response = pb.ResponseOp(response_range=answer)
            elif operation.request_delete_range is not None:
                deleted = self._delete_range(operation.request_delete_range, pending)
                response = pb.ResponseOp(response_delete_range=deleted)
            else:
                inner = self._execute_branch(chosen.nested[number], pending)
                inner.header = pb.ResponseHeader()
                response = pb.ResponseOp(response_txn=inner)
            responses.append(response)
        return pb.TxnResponse(succeeded=chosen.succeeded, responses=responses)

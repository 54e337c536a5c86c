"""The replicated state of the v3 API, and what its requests do with it (contract 3 and 5).

Requests have passed checks.py. What raises StatusError has changed nothing. The header of an answer
has the store's revision; who sends it fills in the rest.
"""

import contextlib
import hashlib
import struct
from collections.abc import Iterator, Mapping, Sequence
from heapq import nsmallest
from typing import Final

import msgspec

from vard_http.etcdpb import messages as pb
from vard_http.etcdpb.administration import Headed
from vard_http.etcdpb.protobuf import Message
from vard_http.mvcc.access import Access
from vard_http.mvcc.alarms import Alarms
from vard_http.mvcc.errors import KEY_NOT_FOUND, StatusError
from vard_http.mvcc.keys import Item
from vard_http.mvcc.keyvalue import fields_of
from vard_http.mvcc.leases import Leases
from vard_http.mvcc.ranges import Pause, read_in_slices, read_key, read_range
from vard_http.mvcc.revisions import Revisions
from vard_http.mvcc.rows import Busy, Row, Rows
from vard_http.mvcc.transactions import MAX_KEYS, Chosen, check_chosen, check_ranges, choose

_State: Final = struct.Struct(">QqqQ")
"""The last entry applied, and `Revisions.state`."""

DELETED_AT_ONCE: Final = 5000
"""Keys that a write deletes before other things have their turn, some 20 ms."""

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
        self._deleted: list[bytes] = []
        """What a deletion under way has to tell of the keys that it has deleted already."""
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

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse:
        """Raises StatusError if the revision cannot be read."""
        self.revisions.check(request.revision)
        self.done.ranges += 1
        return read_range(self.revisions, request)

    def range_at_once(self, request: pb.RangeRequest) -> pb.RangeResponse | None:
        """The answer to the usual request, for one key; None to others, and while that is Busy."""
        if not self.revisions.is_writing:
            with contextlib.suppress(Busy):
                if (answer := read_key(self.revisions, request)) is not None:
                    self.done.ranges += 1
                    return answer
        return None

    def range_in_slices(self, request: pb.RangeRequest) -> Iterator[pb.RangeResponse | Pause]:
        """As `range`; others may have their turn at each pause."""
        self.done.ranges += 1
        while self.revisions.is_writing:
            yield Pause.BUSY
        self.revisions.check(request.revision)
        while True:
            try:
                yield from read_in_slices(self.revisions, request)
                return
            except StatusError:
                if request.revision > 0:
                    raise
                # The newest revision was compacted in a pause: there is a newer one.

    def txn_when_free(self, request: pb.TxnRequest) -> Iterator[pb.TxnResponse | Pause]:
        """As `txn`, for one that only reads."""
        response = None
        while response is None:
            while self.revisions.is_writing:
                yield Pause.BUSY
            try:
                response = self.txn(request)
            except Busy:
                yield Pause.BUSY
        yield response

    def put(self, request: pb.PutRequest) -> pb.PutResponse:
        """Raises StatusError for an unknown lease, or a missing key of which a part shall stay."""
        if request.lease:
            self.leases.find(request.lease)
        keeps = request.ignore_value or request.ignore_lease
        if keeps and self.revisions.living(request.key) is None:
            raise KEY_NOT_FOUND.error()
        response = self._put(request)
        self.changes = self.revisions.commit()
        return response

    def delete_range(self, request: pb.DeleteRangeRequest) -> pb.DeleteRangeResponse | None:
        """None: a slice is done, and the same has to be called again before anything else."""
        revisions = self.revisions
        items = revisions.some_living(request.key, request.range_end, DELETED_AT_ONCE)
        if request.prev_kv:
            self._deleted += map(revisions.newest, items)
        self._delete(items)
        if len(items) == DELETED_AT_ONCE:
            return None
        before, self._deleted = self._deleted, []
        response = pb.DeleteRangeResponse(
            header=self._header(), deleted=revisions.changed, prev_kvs=before
        )
        self.changes = self.revisions.commit()
        return response

    def txn(self, request: pb.TxnRequest) -> pb.TxnResponse:
        """Raises StatusError if an operation of the chosen branches cannot be."""
        check_ranges(self.revisions, request, MAX_KEYS)
        chosen = choose(self.revisions, request)
        check_chosen(self.revisions, self.leases, chosen)
        response = self._run(chosen)
        self.done.txns += len(response.responses) > 1  # as etcd counts them
        response.header = self._header()
        self.changes = self.revisions.commit()
        return response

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
        keys = nsmallest(DELETED_AT_ONCE, lease.keys)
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

    def _put(self, request: pb.PutRequest) -> pb.PutResponse:
        self.done.puts += 1
        revisions = self.revisions
        item = revisions.living(request.key)
        value, lease = request.value, request.lease
        before = None
        if item is not None and (request.prev_kv or request.ignore_value):
            before = revisions.newest(item)
        # A key to be kept is missing here only if the same transaction has just deleted it.
        if request.ignore_value and before is not None:
            value = fields_of(before).value
        old_lease = 0 if item is None else item.lease
        if request.ignore_lease:
            lease = old_lease
        if old_lease != lease:
            self.leases.move(request.key, old_lease, lease)
        revisions.put(request.key, value, lease, item)
        return pb.PutResponse(header=self._header(), prev_kv=before if request.prev_kv else None)

    def _delete_range(self, request: pb.DeleteRangeRequest) -> pb.DeleteRangeResponse:
        self.done.deletes += 1
        revisions = self.revisions
        items = revisions.living_between(request.key, request.range_end)
        before = [revisions.newest(item) for item in items] if request.prev_kv else []
        self._delete(items)
        return pb.DeleteRangeResponse(header=self._header(), deleted=len(items), prev_kvs=before)

    def _delete(self, items: Sequence[Item]) -> None:
        for item in items:
            if item.lease:
                self.leases.move(item.key, item.lease, 0)
        self.revisions.delete(items)

    def _run(self, chosen: Chosen) -> pb.TxnResponse:
        """Carry out what was chosen; each operation sees those before it."""
        responses = []
        for number, operation in enumerate(chosen.operations):
            if operation.request_put is not None:
                response = pb.ResponseOp(response_put=self._put(operation.request_put))
            elif operation.request_range is not None:
                self.done.ranges += 1
                answer = read_range(self.revisions, operation.request_range)
                response = pb.ResponseOp(response_range=answer)
            elif operation.request_delete_range is not None:
                deleted = self._delete_range(operation.request_delete_range)
                response = pb.ResponseOp(response_delete_range=deleted)
            else:
                inner = self._run(chosen.within[number])
                inner.header = pb.ResponseHeader()
                response = pb.ResponseOp(response_txn=inner)
            responses.append(response)
        return pb.TxnResponse(succeeded=chosen.succeeded, responses=responses)

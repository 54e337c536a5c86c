"""Holds the v3 API's replicated state and executes requests on it.

It implements the KV and Lease requests of v3 contract 3 and 5, and delegates alarms and auth.
Requests have already passed validation.py. A method that raises StatusError has changed nothing.

A response's header has only the store's revision; the service that sends it fills in the rest. A
response that contains values is returned as a PendingResponse, which reads them after the apply.

Only one member has the client of a write. The others pass `responds=False`, which has the same
effect on the store, but may return an empty response. So an operation's response is built by a
method of its own, from the state before the operation.
"""

import hashlib
import struct
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from heapq import heapify, heappop
from itertools import chain
from typing import Final

import msgspec

from vard_http._protobuf import messages as pb
from vard_http._protobuf.administration import Headed
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.alarms import AlarmStore
from vard_http._statemachine.mvcc.auth.auth_store import AuthStore
from vard_http._statemachine.mvcc.errors import KEY_NOT_FOUND
from vard_http._statemachine.mvcc.keys.copying import load_index
from vard_http._statemachine.mvcc.keys.deletion_gaps import DeletionGaps
from vard_http._statemachine.mvcc.keys.fingerprint import hash_readable
from vard_http._statemachine.mvcc.keys.key_index import Item
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.revisions import (
    FIRST_REVISION,
    NEVER_COMPACTED,
    PRELOAD_ROWS,
    Revisions,
)
from vard_http._statemachine.mvcc.keys.rows import Row, Rows
from vard_http._statemachine.mvcc.keys.stamps import count_fitting, number_of, size_of
from vard_http._statemachine.mvcc.lease.checkpoints import Checkpoint
from vard_http._statemachine.mvcc.lease.leases import Lease, Leases
from vard_http._statemachine.mvcc.reads.deferred import DeferredValues
from vard_http._statemachine.mvcc.reads.pending import PendingResponse, UncachedKey
from vard_http._statemachine.mvcc.reads.ranges import is_single_key_read
from vard_http._statemachine.mvcc.slice_budget import (
    OPERATION_KEYS,
    ROW_READ_KEYS,
    SliceBudget,
    Sliced,
    run_all,
)
from vard_http._statemachine.mvcc.standby.state import (
    Phase,
    StandbyState,
    decode_state,
    encode_state,
)
from vard_http._statemachine.mvcc.transactions import ChosenBranch, Evaluation, decide_simple
from vard_http._statemachine.mvcc.validation import count_operations

# One slice of a write deletes at most this many keys, and bytes of keys. That takes about 20 ms.
DELETE_SLICE_KEYS: Final = 5000
DELETE_SLICE_BYTES: Final = 4 << 20

# The store's metadata has one entry "state", and an entry "lease/ID" with the TTL of each lease.
# A lease with a checkpoint also has an entry "checkpoint/ID" with its seconds.
_STATE_NAME: Final = "state"
_LEASE_PREFIX: Final = "lease/"
_CHECKPOINT_PREFIX: Final = "checkpoint/"
_TTL_BYTES: Final = 8

_STATE_FORMAT: Final = struct.Struct(">QqqQ")
"""It holds the applied index, followed by the three numbers of `Revisions.state`."""


_HISTORY_NAME: Final = "history"
_HISTORY_FORMAT: Final = struct.Struct(">qB")
"""The entry "history" exists after a compaction. It holds two attributes of ObsoleteRows."""

_GAPS_NAME: Final = "history-gaps"
_EXPIRED_WITH_GAPS: Final = 2
"""As `has_expired`, this says that the entry with the DeletionGaps is up to date.

A 1 was written by 0.9, which dropped rows without updating that entry.
"""

_BUMP_NAME: Final = "bump"
"""This entry holds `Revisions.bumped_to` in decimal, unless that is 0."""

_STANDBY_NAME: Final = "standby"
_STAGED_NAME: Final = "staged"
"""These entries hold the StandbyState, and `Revisions.staged` in decimal, if there are any."""

_PAGE_BYTES: Final = 4096
_FIXED_PAGES: Final = 4

_EMPTY_PUT_RESPONSE: Final = pb.PutResponse()
_EMPTY_TXN_RESPONSE: Final = pb.TxnResponse()


class StoreCounters(msgspec.Struct):
    """Counts the store's operations since the process started, for the metrics."""

    puts: int = 0
    deletes: int = 0
    ranges: int = 0
    txns: int = 0
    granted: int = 0
    renewed: int = 0
    revoked: int = 0
    expired: int = 0


class MvccStore:
    """Holds one member's copy of the keys, leases, users and alarms."""

    def __init__(
        self, rows: Rows, counters: StoreCounters | None = None, *, load: bool = True
    ) -> None:
        """Loads the state that `rows` has stored, unless a StoreBuilder is going to supply it."""
        self.counters = counters or StoreCounters()
        self.revisions = Revisions(rows)
        self.leases = Leases()
        self.auth = AuthStore(rows.set_metadata)
        self.alarms = AlarmStore(rows.set_metadata)
        self.changes: Sequence[Row] = ()
        """The rows of the last write, for the watchers."""
        self._deleted = DeferredValues()
        """Collects the prev_kvs of a DeleteRange across its slices."""
        self._revoking: list[bytes] = []
        """A heap of the keys that the revocation in progress has yet to delete."""
        self.applied = 0
        """The index of the last applied log entry."""
        self.standby: StandbyState | None = None
        self.is_standby = False
        if load:
            self._load(rows.metadata())

    def _load(self, metadata: Mapping[str, bytes]) -> None:
        if _STATE_NAME not in metadata:
            # Any rows are from an interrupted first write or restore, and will be created again.
            self.revisions.rows.truncate(0)
            return
        self.load_state(self.load_leases(metadata))
        load_index(self.revisions, self.load_attachment)

    def load_leases(self, metadata: Mapping[str, bytes]) -> dict[str, bytes]:
        """Loads the leases and checkpoints in a part of the metadata, and returns the rest."""
        rest = {}
        checkpoints = {}
        for name, value in metadata.items():
            if name.startswith(_LEASE_PREFIX):
                self.leases.grant(int(name.removeprefix(_LEASE_PREFIX)), int.from_bytes(value))
            elif name.startswith(_CHECKPOINT_PREFIX):
                checkpoints[int(name.removeprefix(_CHECKPOINT_PREFIX))] = int.from_bytes(value)
            else:
                rest[name] = value
        for lease_id, seconds in checkpoints.items():
            if (lease := self.leases.get(lease_id)) is not None:
                lease.checkpoint = seconds
        return rest

    def load_state(self, metadata: Mapping[str, bytes]) -> None:
        """Loads all of the metadata that `load_leases` has left."""
        self.applied, revision, compacted, next_number = _STATE_FORMAT.unpack(metadata[_STATE_NAME])
        self.revisions.revision = revision
        self.revisions.compacted = compacted
        self.revisions.next_number = next_number
        self.auth.load(metadata)
        self.alarms.load(metadata)
        self.revisions.bumped_to = int(metadata.get(_BUMP_NAME, 0))
        self.revisions.staged = int(metadata.get(_STAGED_NAME, 0))
        if _STANDBY_NAME in metadata:
            self.set_standby(decode_state(metadata[_STANDBY_NAME]))
        obsolete = self.revisions.obsolete
        if _HISTORY_NAME in metadata:
            obsolete.history_start, expired = _HISTORY_FORMAT.unpack(metadata[_HISTORY_NAME])
            obsolete.has_expired = bool(expired)
            if expired == _EXPIRED_WITH_GAPS and _GAPS_NAME in metadata:
                obsolete.deletion_gaps = DeletionGaps.decode(metadata[_GAPS_NAME])
        elif compacted > 0:
            # An earlier version, or etcd, has dropped all compacted rows.
            obsolete.history_start = compacted
            self.persist_history()

    def load_attachment(self, key: bytes, old: int, new: int) -> None:
        """Works like `Leases.move` for a stored row, whose lease may have ended."""
        self.leases.move(key, old, 0 if self.leases.get(new) is None else new)

    def metadata(self, *, with_history: bool = True) -> Iterator[tuple[str, bytes]]:
        """Returns the whole state as of this call except the rows, as metadata entries.

        There may be millions of leases, so they are encoded as the result is read. Unless it is
        `with_history`, it says that all compacted rows have expired.
        """
        state = {_STATE_NAME: self._encode_state()}
        leases = ((_lease_name(lease), _encode_ttl(lease)) for lease in list(self.leases))
        if self.revisions.compacted > 0:
            expired = _HISTORY_FORMAT.pack(self.revisions.compacted, True)
            state[_HISTORY_NAME] = self._encode_history() if with_history else expired
        if with_history and self.revisions.obsolete.has_expired:
            state[_GAPS_NAME] = self._encode_gaps()
        if self.revisions.bumped_to:
            state[_BUMP_NAME] = b"%d" % self.revisions.bumped_to
        if self.revisions.staged:
            state[_STAGED_NAME] = b"%d" % self.revisions.staged
        if self.standby is not None:
            state[_STANDBY_NAME] = encode_state(self.standby)
        return chain(state.items(), leases, self._optional_metadata().items())

    def _optional_metadata(self) -> dict[str, bytes]:
        """Returns the entries for checkpoints, users and alarms, which many stores lack."""
        checkpoints = {
            _checkpoint_name(lease): _encode_checkpoint(lease)
            for lease in self.leases
            if lease.checkpoint
        }
        return checkpoints | self.auth.metadata() | self.alarms.metadata()

    def digest(self) -> Iterator[str]:
        """Computes a fingerprint of the keys, their history, the leases, users and alarms.

        It yields an empty string after each slice and the fingerprint last. The fingerprint of a
        store that was never written to is also empty.
        """
        if not self.applied:
            yield ""
            return
        leases = sorted((lease.id, lease.ttl) for lease in self.leases)
        others = sorted(self._optional_metadata().items())
        fingerprint = hashlib.sha256(repr([leases, *others] if others else leases).encode())
        for _ in hash_readable(self.revisions, fingerprint):
            yield ""
        yield fingerprint.hexdigest()

    def persist_state(self) -> None:
        """Schedules the applied index and the revision to be written together with the rows."""
        self.revisions.rows.set_metadata(_STATE_NAME, self._encode_state)

    def persist_history(self) -> None:
        """Schedules the start of the key history to be written together with the rows."""
        self.revisions.rows.set_metadata(_HISTORY_NAME, self._encode_history)
        if self.revisions.obsolete.has_expired:
            self.revisions.rows.set_metadata(_GAPS_NAME, self._encode_gaps)

    def persist_staged(self) -> None:
        staged = self.revisions.staged
        self.revisions.rows.set_metadata(_STAGED_NAME, b"%d" % staged if staged else None)

    def set_standby(self, state: StandbyState) -> None:
        self.standby = state
        self.is_standby = state.phase is not Phase.PROMOTED
        self.revisions.rows.set_metadata(_STANDBY_NAME, encode_state(state))

    def skip_to(self, revision: int) -> None:
        """Moves forward to `revision` without a write, and compacts there."""
        self.revisions.revision = revision
        self.set_bump(revision)
        self.compact(pb.CompactionRequest(revision))

    def set_bump(self, revision: int) -> None:
        self.revisions.bumped_to = revision
        self.revisions.rows.set_metadata(_BUMP_NAME, b"%d" % revision)

    def set_lease(self, lease_id: int, ttl: int) -> None:
        """Grants a lease, or changes its TTL."""
        lease = self.leases.get(lease_id) or self.leases.grant(lease_id, ttl)
        lease.ttl = ttl
        self.revisions.rows.set_metadata(_lease_name(lease), _encode_ttl(lease))
        self.counters.granted += 1

    @property
    def is_empty(self) -> bool:
        has_others = len(self.leases) or self.auth.users or self.auth.roles
        return self.revisions.revision == FIRST_REVISION and not has_others

    def _encode_history(self) -> bytes:
        obsolete = self.revisions.obsolete
        expired = _EXPIRED_WITH_GAPS if obsolete.has_expired else 0
        return _HISTORY_FORMAT.pack(obsolete.history_start, expired)

    def _encode_gaps(self) -> bytes:
        return self.revisions.obsolete.deletion_gaps.encode()

    def _encode_state(self) -> bytes:
        return _STATE_FORMAT.pack(self.applied, *self.revisions.state())

    @property
    def size(self) -> int:
        """Returns the size in bytes of all keys, values and leases, as the quota counts it.

        It includes past revisions until they are compacted.
        """
        return self.revisions.size + self.leases.size

    @property
    def size_in_use(self) -> int:
        """Returns etcd's dbSizeInUse: `size` in whole pages, of which etcd always has a few."""
        return (self.size // _PAGE_BYTES + _FIXED_PAGES) * _PAGE_BYTES

    @property
    def allocated_size(self) -> int:
        """Returns etcd's dbSize, which adds the dropped rows that are still on disk."""
        return self.size_in_use + self.revisions.rows.dropped_bytes // _PAGE_BYTES * _PAGE_BYTES

    def range(self, request: pb.RangeRequest) -> pb.RangeResponse | PendingResponse:
        """Executes a Range. Between the slices of a write it reads the last committed revision.

        Raises StatusError if the requested revision cannot be read.
        """
        revisions = self.revisions
        revisions.check(request.revision)
        self.counters.ranges += 1
        pending = self._pending()
        if is_single_key_read(request) and not revisions.is_writing:
            return pending.wrap(pending.add_key(request.key, revisions.revision))
        return pending.wrap(pending.add_range(request, revisions.committed_end, revisions.revision))

    def try_read_key(
        self, request: pb.RangeRequest, max_bytes: int
    ) -> pb.RangeResponse | UncachedKey | None:
        """Executes a Range of one key's current value, if that has at most `max_bytes`.

        Returns None for any other Range, which `range` then has to handle.
        """
        revisions = self.revisions
        if not is_single_key_read(request) or revisions.is_writing:
            return None
        item = revisions.get_live(request.key)
        if item is not None and size_of(item.last) > max_bytes:
            return None
        self.counters.ranges += 1
        response = pb.RangeResponse(pb.ResponseHeader(revision=revisions.revision))
        if item is None:
            return response
        response.count = 1
        kv = revisions.rows.cached(number_of(item.last))
        if kv is None:
            return UncachedKey(revisions, item.last, response)
        response.kvs = (kv,)
        return response

    def put(
        self, request: pb.PutRequest, responds: bool = True
    ) -> pb.PutResponse | PendingResponse:
        """Executes a Put.

        Raises StatusError for an unknown lease, or for ignore_value or ignore_lease on a key that
        does not exist.
        """
        if request.lease:
            self.leases.find(request.lease)
        needs_existing_key = request.ignore_value or request.ignore_lease
        if needs_existing_key and self.revisions.get_live(request.key) is None:
            raise KEY_NOT_FOUND.error()
        pending = self._pending() if responds and request.prev_kv else None
        response = self._put_response(request, pending) if responds else _EMPTY_PUT_RESPONSE
        self._put(request)
        self.changes = self.revisions.commit()
        return response if pending is None else pending.wrap(response)

    def delete_range(
        self, request: pb.DeleteRangeRequest
    ) -> pb.DeleteRangeResponse | PendingResponse | None:
        """Executes one slice of a DeleteRange.

        Returns None if keys may remain. The caller must then repeat the call before any other
        write.
        """
        revisions = self.revisions
        if self._delete_slice(request, self._deleted):
            return None
        self.counters.deletes += 1
        prev_kvs = self._deleted
        self._deleted = DeferredValues()
        response = pb.DeleteRangeResponse(header=self._header(), deleted=revisions.changed)
        pending = self._pending()
        pending.defer(response, "prev_kvs", prev_kvs)
        self.changes = revisions.commit()
        return pending.wrap(response)

    def txn(
        self, request: pb.TxnRequest, responds: bool = True
    ) -> pb.TxnResponse | PendingResponse:
        """Executes a Txn in one step, so the caller must have bounded its work."""
        revisions = self.revisions
        succeeded = decide_simple(revisions, self.leases, request)
        if succeeded is None:
            return run_all(self.txn_in_slices(request))
        operations = request.success if succeeded else request.failure
        pending = PendingResponse(revisions, revisions.revision) if responds else None
        responses = []
        for operation in operations:
            if pending is not None:
                responses.append(self._response_to(operation, pending))
            if (put := operation.request_put) is not None:
                self._put(put)
            elif (delete := operation.request_delete_range) is not None:
                self._delete_key(delete.key)
            else:
                self.counters.ranges += 1
        self._commit_txn(len(operations))
        if pending is None:
            return _EMPTY_TXN_RESPONSE
        header = pb.ResponseHeader(revision=revisions.revision)
        return pending.wrap(pb.TxnResponse(header, succeeded, responses))

    def txn_in_slices(
        self, request: pb.TxnRequest, operations: int = 0
    ) -> Sliced[pb.TxnResponse | PendingResponse]:
        """Executes a Txn. No other write may run between its slices.

        `operations` is passed to the PendingResponse. Raises StatusError if an operation of the
        chosen branch would fail.
        """
        revisions = self.revisions
        budget = SliceBudget()
        branch = yield from Evaluation(revisions, self.leases, budget).choose_branch(request)
        pending = PendingResponse(revisions, revisions.revision, operations)
        response = yield from self._execute_branch(branch, pending, budget)
        self._commit_txn(len(branch.operations))
        response.header = self._header()
        return pending.wrap(response)

    def _commit_txn(self, operations: int) -> None:
        # etcd's metric counts only transactions with several operations.
        if operations > 1:
            self.counters.txns += 1
        self.changes = self.revisions.commit()

    def read_only_txn(self, request: pb.TxnRequest) -> PendingResponse:
        """Prepares a Txn that has only Ranges, which runs outside the log like a long Range."""
        revisions = self.revisions
        operations = (*request.success, *request.failure)
        past = [read.revision for op in operations if (read := op.request_range) and read.revision]
        oldest = max(revisions.compacted, min([revisions.revision, *past]))
        pending = PendingResponse(revisions, oldest, count_operations(request))
        response = pb.TxnResponse(pb.ResponseHeader(revision=revisions.revision))
        budget = SliceBudget()
        evaluation = Evaluation(revisions, self.leases, budget)
        pending.message = response
        pending.prepare = partial(self._read_branch, request, response, evaluation, budget)
        return pending

    def _read_branch(
        self,
        request: pb.TxnRequest,
        response: pb.TxnResponse,
        evaluation: Evaluation,
        budget: SliceBudget,
        pending: PendingResponse,
    ) -> Sliced[None]:
        branch = yield from evaluation.choose_branch(request)
        response.succeeded = branch.succeeded
        reads = [read for op in branch.operations if (read := op.request_range) is not None]
        self.counters.ranges += len(reads)
        if len(reads) > 1:
            self.counters.txns += 1
        if (yield from pending.add_short_ranges(response, reads, evaluation.bound)):
            return
        responses = []
        for read in reads:
            if is_single_key_read(read) and evaluation.bound == self.revisions.end:
                result = pending.add_key(read.key, evaluation.revision)
            else:
                result = pending.add_range(read, evaluation.bound, evaluation.revision)
            responses.append(pb.ResponseOp(response_range=result))
            if budget.ends_slice(OPERATION_KEYS):
                yield
        response.responses = responses

    def compact(self, request: pb.CompactionRequest) -> pb.CompactionResponse:
        """Executes a Compact. Raises StatusError for a compacted or a future revision."""
        self.revisions.compact(request.revision)
        self.persist_history()
        return pb.CompactionResponse(header=self._header())

    def grant(self, request: pb.LeaseGrantRequest) -> pb.LeaseGrantResponse:
        """Grants a lease. Raises StatusError if the ID is taken or the TTL is too large."""
        lease = self.leases.grant(request.ID, request.TTL)
        self.revisions.rows.set_metadata(_lease_name(lease), _encode_ttl(lease))
        self.counters.granted += 1
        return pb.LeaseGrantResponse(header=self._header(), ID=lease.id, TTL=lease.ttl)

    def checkpoint(self, checkpoints: Sequence[Checkpoint]) -> Headed:
        """Records or clears the remaining time of leases. Those that have ended are skipped."""
        for lease_id, seconds in checkpoints:
            if (lease := self.leases.get(lease_id)) is not None:
                lease.checkpoint = min(seconds, lease.ttl)
                value = _encode_checkpoint(lease) if seconds else None
                self.revisions.rows.set_metadata(_checkpoint_name(lease), value)
        return Headed(header=self._header())

    def alarm(self, request: pb.AlarmRequest) -> pb.AlarmResponse:
        """Executes an Alarm request. The response has no header."""
        return self.alarms.execute(request)

    def execute_auth(self, request: Message) -> Headed:
        """Executes a request that reads or changes users and roles. Raises StatusError."""
        response = self.auth.execute(request)
        # A read may run between the slices of a write, whose revision does not exist yet.
        response.header = pb.ResponseHeader(revision=self.revisions.revision)
        return response

    def revoke(self, request: pb.LeaseRevokeRequest) -> pb.LeaseRevokeResponse | None:
        """Revokes a lease and deletes its keys in one revision, in slices like `delete_range`.

        Raises StatusError for an unknown lease.
        """
        lease = self.leases.find(request.ID)
        if not self._revoking:
            # A heap yields the keys in order without sorting them all in the first slice.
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
        self.revisions.rows.set_metadata(_lease_name(lease), None)
        if lease.checkpoint:
            self.revisions.rows.set_metadata(_checkpoint_name(lease), None)
        response = pb.LeaseRevokeResponse(header=self._header())
        self.changes = self.revisions.commit()
        return response

    # These methods run inside a write and do not commit it.

    def _header(self) -> pb.ResponseHeader:
        return pb.ResponseHeader(revision=self.revisions.current)

    def _pending(self) -> PendingResponse:
        return PendingResponse(self.revisions, self.revisions.revision)

    def _put(self, request: pb.PutRequest) -> None:
        self.counters.puts += 1
        revisions = self.revisions
        value = request.value
        lease = request.lease
        if request.ignore_value or request.ignore_lease:
            # The key is missing only if the same transaction has just deleted it.
            item = revisions.get_live(request.key)
            if item is not None and request.ignore_value:
                value = fields_of(revisions.newest(item)).value
            if request.ignore_lease:
                lease = 0 if item is None else item.lease
        previous_lease = revisions.put(request.key, value, lease)
        if previous_lease != lease:
            self.leases.move(request.key, previous_lease, lease)

    def _delete_key(self, key: bytes) -> None:
        """Works like `_delete_range` for a request without a `range_end`."""
        self.counters.deletes += 1
        if (item := self.revisions.get_live(key)) is not None:
            self._delete((item,))

    def _response_to(self, operation: pb.RequestOp, pending: PendingResponse) -> pb.ResponseOp:
        """Returns the response to a Txn's next operation: a Put, a Range or a key's deletion."""
        if (put := operation.request_put) is not None:
            return pb.ResponseOp(response_put=self._put_response(put, pending))
        if (read := operation.request_range) is not None:
            return pb.ResponseOp(response_range=self._range_response(read, pending))
        assert operation.request_delete_range is not None
        deleted = self._delete_key_response(operation.request_delete_range, pending)
        return pb.ResponseOp(response_delete_range=deleted)

    def _put_response(
        self, request: pb.PutRequest, pending: PendingResponse | None
    ) -> pb.PutResponse:
        response = pb.PutResponse(pb.ResponseHeader(revision=self.revisions.revision + 1))
        if request.prev_kv and (item := self.revisions.get_live(request.key)) is not None:
            assert pending is not None
            pending.defer(response, "prev_kv", DeferredValues((item.last,)))
        return response

    def _range_response(
        self, request: pb.RangeRequest, pending: PendingResponse
    ) -> pb.RangeResponse:
        revisions = self.revisions
        if is_single_key_read(request):
            return pending.add_key(request.key, revisions.current)
        return pending.add_range(request, revisions.end, revisions.current)

    def _delete_key_response(
        self, request: pb.DeleteRangeRequest, pending: PendingResponse
    ) -> pb.DeleteRangeResponse:
        item = self.revisions.get_live(request.key)
        if item is None:
            return pb.DeleteRangeResponse(self._header())
        header = pb.ResponseHeader(revision=self.revisions.revision + 1)
        response = pb.DeleteRangeResponse(header, deleted=1)
        if request.prev_kv:
            pending.defer(response, "prev_kvs", DeferredValues((item.last,)))
        return response

    def _delete_range(
        self, request: pb.DeleteRangeRequest, pending: PendingResponse, budget: SliceBudget
    ) -> Sliced[pb.DeleteRangeResponse]:
        """Executes a DeleteRange of a transaction."""
        self.counters.deletes += 1
        revisions = self.revisions
        changed_before = revisions.changed
        prev_kvs = DeferredValues()
        while self._delete_slice(request, prev_kvs):
            yield
        response = pb.DeleteRangeResponse(self._header(), revisions.changed - changed_before)
        pending.defer(response, "prev_kvs", prev_kvs)
        budget.spend(response.deleted)
        if request.range_end:
            budget.spend_on_search(revisions.chunks)
        return response

    def _delete_slice(self, request: pb.DeleteRangeRequest, prev_kvs: DeferredValues) -> bool:
        """Deletes the first keys of a range, and returns whether more may remain."""
        candidates = self.revisions.first_live(request.key, request.range_end, DELETE_SLICE_KEYS)
        key_sizes = [len(item.key) for item in candidates]
        items = candidates[: count_fitting(key_sizes, DELETE_SLICE_BYTES)]
        if request.prev_kv:
            prev_kvs.extend([item.last for item in items])
        self._delete(items)
        return len(items) < len(candidates) or len(candidates) == DELETE_SLICE_KEYS

    def _delete(self, items: Sequence[Item]) -> None:
        for item in items:
            if item.lease:
                self.leases.move(item.key, item.lease, 0)
        self.revisions.delete(items)

    def _execute_branch(
        self, branch: ChosenBranch, pending: PendingResponse, budget: SliceBudget
    ) -> Sliced[pb.TxnResponse]:
        """Executes a branch's operations in order. Each sees the effects of those before it."""
        revisions = self.revisions
        responses = []
        for index, operation in enumerate(branch.operations):
            if index and index % PRELOAD_ROWS == 0:
                ahead = (op.request_put for op in branch.operations[index : index + PRELOAD_ROWS])
                revisions.preload_keys(put.key for put in ahead if put and put.ignore_value)
            size_before = revisions.size
            if operation.request_put is not None:
                response = self._response_to(operation, pending)
                self._put(operation.request_put)
                if operation.request_put.ignore_value:
                    budget.spend(ROW_READ_KEYS)
            elif operation.request_range is not None:
                response = self._response_to(operation, pending)
                self.counters.ranges += 1
            elif operation.request_delete_range is not None:
                deleted = yield from self._delete_range(
                    operation.request_delete_range, pending, budget
                )
                response = pb.ResponseOp(response_delete_range=deleted)
            else:
                nested = yield from self._execute_branch(branch.nested[index], pending, budget)
                nested.header = pb.ResponseHeader()
                response = pb.ResponseOp(response_txn=nested)
            responses.append(response)
            # The size shrinks if compacted rows are subtracted between two slices.
            budget.spend(OPERATION_KEYS, max(0, revisions.size - size_before))
            if budget.ends_slice():
                yield
        return pb.TxnResponse(succeeded=branch.succeeded, responses=responses)


def empty_metadata(applied: int) -> dict[str, bytes]:
    """Returns the metadata of a store without keys that has applied the log up to `applied`."""
    first_row_number = 1
    return state_metadata(applied, FIRST_REVISION, NEVER_COMPACTED, first_row_number)


def state_metadata(applied: int, revision: int, compacted: int, next_row: int) -> dict[str, bytes]:
    """Returns the metadata of a store without leases, users and alarms."""
    return {_STATE_NAME: _STATE_FORMAT.pack(applied, revision, compacted, next_row)}


def uncompacted_revisions(metadata: Mapping[str, bytes]) -> range:
    """Returns the revisions for each of which a store with this metadata must have a row."""
    if _STATE_NAME not in metadata:
        return range(0)
    _, revision, compacted, _ = _STATE_FORMAT.unpack(metadata[_STATE_NAME])
    return range(max(compacted, FIRST_REVISION) + 1, revision + 1)


def stored_revision(metadata: Mapping[str, bytes]) -> int:
    """Returns the revision that a store's metadata records."""
    _, revision, _, _ = _STATE_FORMAT.unpack(metadata[_STATE_NAME])
    return int(revision)


def compacted_at(metadata: Mapping[str, bytes], revision: int) -> dict[str, bytes]:
    """Returns the metadata of the same store, moved forward to `revision` and compacted there."""
    applied, _, _, next_number = _STATE_FORMAT.unpack(metadata[_STATE_NAME])
    state = _STATE_FORMAT.pack(applied, revision, revision, next_number)
    return {**metadata, _STATE_NAME: state, _BUMP_NAME: b"%d" % revision}


def without_standby(metadata: Mapping[str, bytes]) -> dict[str, bytes]:
    """Returns the metadata of an ordinary store with what a standby shows. A promotion stays."""
    state = metadata.get(_STANDBY_NAME)
    is_promoted = state is not None and decode_state(state).phase is Phase.PROMOTED
    omitted = () if is_promoted else (_STANDBY_NAME, _STAGED_NAME)
    return {name: value for name, value in metadata.items() if name not in omitted}


def _lease_name(lease: Lease) -> str:
    return f"{_LEASE_PREFIX}{lease.id}"


def _checkpoint_name(lease: Lease) -> str:
    return f"{_CHECKPOINT_PREFIX}{lease.id}"


def _encode_checkpoint(lease: Lease) -> bytes:
    return lease.checkpoint.to_bytes(_TTL_BYTES, "big")


def _encode_ttl(lease: Lease) -> bytes:
    return lease.ttl.to_bytes(_TTL_BYTES, "big")

"""The queue behind a lock or an election, made of ordinary requests (v3 contract 8.6).

A client joins the queue by putting the key NAME/LEASE_ID, attached to its lease. It holds the lock,
or leads, once no key under NAME/ is older than its own. While it waits, it watches only its
predecessor's key and its own. If its own key is deleted, for example because its lease expired, the
call fails. It never succeeds for a client that has lost its place.

However a call ends without the lock, `LockQueue._leave` deletes its key. A call reports a failure
only after that, and a member that stops closes its connections only after that.

The deletion can still come late, when the client has repeated its request with the same lease at
another member, and holds the lock by the same key. A call that finds its key therefore writes it
again, and the oldest key is deleted only if it has not been written since its creation.
"""

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass
from math import inf
from typing import Any, Final, NamedTuple

from vard_http._api.v3.backend.withdrawal import WITHDRAWN
from vard_http._api.v3.rpc.calls import Call, as_same_user, call_locally
from vard_http._api.v3.services.kv import KvService
from vard_http._api.v3.services.lease import LeaseService
from vard_http._api.v3.services.local_watch import LocalWatch
from vard_http._api.v3.services.watch import WatchService
from vard_http._listener.departure import Departure, RecordedDeparture
from vard_http._protobuf import administration as pb
from vard_http._protobuf import messages
from vard_http._protobuf.messages import RangeRequest, RequestOp, TxnRequest, TxnResponse
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.errors import UNAVAILABLE, UNKNOWN, Status, StatusError
from vard_http._statemachine.mvcc.keys.keyvalue import Fields, fields_of, key_of
from vard_http._util.futures import shielded

DEFAULT_LEASE_TTL_SECONDS: Final = 60
"""A client that names no lease is granted one with this TTL, and must keep it alive itself."""

# These are the positions of the operations in the Txn of `LockQueue._enqueue`.
_OWN_KEY: Final = 0
_OLDEST_KEY: Final = 1

_STOPPED: Final = Status(UNAVAILABLE, "etcdserver: server stopped")


class Acquired(NamedTuple):
    """Describes the key by which a client holds a lock or leads."""

    owner: pb.LeaderKey
    enqueued_header: messages.ResponseHeader | None
    acquired_header: messages.ResponseHeader | None
    """The header of the response that showed the key to be the oldest."""


@dataclass(eq=False)
class _Place:
    """Tracks one key for all calls at this member that use it. The last of them deletes it."""

    prefix: bytes
    key: bytes
    lease: int
    calls: int = 0
    created: int = 0
    """The create revision of the key to delete, or 0 if there is none or it has got the lock."""
    gives_up_lock: bool = False
    """The key is deleted even if it has become the oldest, unless it has been written again.

    As in etcd, that holds for a waiter's key, but not for that of a call that ends before it waits.
    """


class LockQueue:
    """Queues clients under any number of names, with the permissions of each caller."""

    def __init__(
        self, kv: KvService, watch: WatchService, lease: LeaseService, request_timeout: float
    ) -> None:
        """Nothing waits for the deletion of a key for longer than `request_timeout` seconds."""
        self._watch = watch
        self._request_timeout = request_timeout
        self._handlers: Mapping[type[Message], Callable[[Call, Any], None]] = {
            TxnRequest: kv.txn,
            RangeRequest: kv.range,
            messages.DeleteRangeRequest: kv.delete_range,
            messages.LeaseGrantRequest: lease.grant,
        }
        self._places: dict[bytes, _Place] = {}
        self._callers: set[asyncio.Task[Any]] = set()
        """The tasks that are in `acquire`."""
        self._writes: set[asyncio.Task[Any]] = set()
        """The tasks that create and delete keys. They outlive a call that is cancelled."""
        self._waits: dict[asyncio.Timeout, None] = {}
        """`drain` ends the waits for a predecessor by this ordered set of their timeouts."""
        self._is_draining = False
        self._is_closed = False

    async def execute(self, call: Call, request: Message) -> Any:
        """Returns the response to a KV or Lease request. Every error gets the code Unknown."""
        try:
            return await call_locally(call, self._handlers[type(request)], request)
        except StatusError as error:
            raise StatusError(UNKNOWN, error.text) from None

    async def acquire(
        self, call: Call, request: pb.LockRequest, if_deleted: Status, value: bytes | None = None
    ) -> Acquired:
        """Waits until the caller's key is the oldest. Raises `if_deleted` if it is deleted first.

        A key that is in the queue already keeps its place, and also its value if `value` is None.
        """
        place = await self._take_place(call, request)
        caller = asyncio.current_task()
        assert caller is not None
        self._callers.add(caller)
        # A Txn that the leader has cannot be cancelled, so its outcome is awaited in any case.
        enqueuing = self._spawn(self._enqueue(call, place, value))
        try:
            enqueued = await _await_enqueuing(call, enqueuing)
            created = _create_revision(enqueued)
            owner = pb.LeaderKey(name=request.name, key=place.key, rev=created, lease=place.lease)
            must_wait = _key_read_by(enqueued, _OLDEST_KEY).created != created
            header = enqueued.header
            if must_wait:
                place.created = created
                place.gives_up_lock = True
                header = await self._wait_until_first(call, place, created, if_deleted)
        except (Exception, asyncio.CancelledError) as error:
            if not self._is_closed:
                departure = RecordedDeparture(call.trace.departure.at)
                if isinstance(error, asyncio.CancelledError) or self._is_draining:
                    departure.record()  # The client may be at another member by now.
                leaving = self._spawn(self._leave(call, place, enqueuing, departure))
                await asyncio.wait([leaving], timeout=self._request_timeout)
            raise
        else:
            place.created = 0
            self._release_place(place)
        finally:
            self._callers.discard(caller)
            # Their exceptions refer to this frame, so keeping them would make a cycle.
            del caller, enqueuing
        return Acquired(owner, enqueued.header, header)

    async def drain(self) -> None:
        """Fails the calls that wait and all later ones, and waits until their keys are deleted."""
        self._is_draining = True
        for wait in self._waits:
            if not wait.expired():
                wait.reschedule(0)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._request_timeout):
                while tasks := self._callers | self._writes:
                    await asyncio.wait(tasks)

    def close(self) -> None:
        """Abandons the remaining writes. Their keys stay until their leases end."""
        self._is_closed = True
        for task in self._writes:
            task.cancel()

    def _spawn[T](self, write: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(write)
        self._writes.add(task)
        task.add_done_callback(self._writes.discard)
        return task

    async def _execute_unless_left(self, call: Call, request: Message) -> Any:
        """Works like `execute`, but fails if the client has left or the member is stopping."""
        if call.trace.departure.at < inf:
            raise WITHDRAWN.error()
        if self._is_draining:
            raise _STOPPED.error()
        return await self.execute(call, request)

    # Joining.

    async def _take_place(self, call: Call, request: pb.LockRequest) -> _Place:
        """Counts a call for the caller's key. It grants a lease if the request names none."""
        lease = request.lease
        if not lease:
            grant = messages.LeaseGrantRequest(TTL=DEFAULT_LEASE_TTL_SECONDS)
            lease = (await self._execute_unless_left(call, grant)).ID
        prefix = request.name + b"/"
        key = prefix + f"{lease:x}".encode()
        # No repetition can have the key of a lease that was granted here.
        new_location = _Place(prefix, key, lease, gives_up_lock=not request.lease)
        place = self._places.setdefault(key, new_location)
        place.calls += 1
        return place

    def _release_place(self, place: _Place) -> None:
        place.calls -= 1
        if not place.calls:
            del self._places[place.key]

    async def _enqueue(self, call: Call, place: _Place, value: bytes | None) -> TxnResponse:
        """Creates the caller's key or writes it again, and reads the oldest key."""
        put = messages.PutRequest(key=place.key, value=value or b"", lease=place.lease)
        put_again = messages.PutRequest(
            key=place.key, value=put.value, lease=place.lease, ignore_value=value is None
        )
        read_own = RequestOp(request_range=RangeRequest(key=place.key, keys_only=True))
        read_oldest = RequestOp(request_range=oldest_key_request(place.prefix, keys_only=True))
        txn = if_created_at(place.key, 0, RequestOp(request_put=put), read_oldest)
        txn.failure = [read_own, read_oldest]
        while True:
            enqueued: TxnResponse = await self._execute_unless_left(call, txn)
            created = _create_revision(enqueued)
            if enqueued.succeeded:
                place.created = created
                return enqueued
            # This is a request of its own, so that a call whose client has left writes nothing.
            rewrite = if_created_at(place.key, created, RequestOp(request_put=put_again))
            if (await self._execute_unless_left(call, rewrite)).succeeded:
                return enqueued

    # Waiting.

    async def _wait_until_first(
        self, call: Call, place: _Place, created: int, if_deleted: Status
    ) -> messages.ResponseHeader:
        """Waits until the key is the oldest, and returns the header of the read that shows it."""
        if call.trace.ticket is not None:
            call.trace.ticket.release()  # The holder's Unlock may be waiting for this place.
        wait = asyncio.timeout(0 if self._is_draining else None)
        self._waits[wait] = None
        try:
            async with wait:
                header = await self._wait_for_predecessors(call, place, created, if_deleted)
        except TimeoutError:
            raise _STOPPED.error() from None
        finally:
            del self._waits[wait]
            del wait  # It refers to this task, whose exception refers to this frame.
        if call.trace.departure.at < inf:  # Not every server cancels the call at once.
            raise WITHDRAWN.error()
        return header

    async def _wait_for_predecessors(
        self, call: Call, place: _Place, created: int, if_deleted: Status
    ) -> messages.ResponseHeader:
        # A key that was deleted and created again has a later place in the queue.
        read_own = RangeRequest(key=place.key, max_create_revision=created, keys_only=True)
        read_predecessor = oldest_key_request(place.prefix, keys_only=True)
        read_predecessor.sort_order = messages.SortOrder.DESCEND
        read_predecessor.max_create_revision = created - 1
        # One Txn reads both keys at the same revision.
        txn = TxnRequest(
            success=[RequestOp(request_range=read_own), RequestOp(request_range=read_predecessor)]
        )
        while True:
            response = await self.execute(call, txn)
            header: messages.ResponseHeader = response.header
            own, predecessor = (operation.response_range for operation in response.responses)
            if not own.kvs:
                raise if_deleted.error()
            if not predecessor.kvs:
                return header
            with closing(LocalWatch(self._watch, call)) as watch:
                for watched_key in (place.key, key_of(predecessor.kvs[0])):
                    watch.add(watched_key, header.revision + 1, only_deletes=True)
                await watch.next()

    # Leaving.

    async def _leave(
        self, call: Call, place: _Place, enqueuing: asyncio.Task[TxnResponse], departure: Departure
    ) -> None:
        """Deletes the key of a call that ends without the lock, unless another call here uses it.

        Like any write of a client that has left, the deletion does not wait for a leader. One that
        fails is repeated once. That is late, so it spares a key that has the lock.
        """
        await asyncio.wait([enqueuing])
        if not enqueuing.cancelled():
            enqueuing.exception()  # Retrieving it keeps asyncio from logging it.
        self._release_place(place)
        if place.calls or not place.created:
            return
        delete = RequestOp(request_delete_range=messages.DeleteRangeRequest(key=place.key))
        deletion = if_created_at(place.key, place.created, delete)
        unless_first = _if_any_is_older(place.prefix, place.created, deletion)
        if place.gives_up_lock:
            cleanup = as_same_user(call)
            cleanup.trace.departure = departure
            with suppress(StatusError):
                await self.execute(cleanup, _if_unchanged(place, delete, otherwise=unless_first))
                return
        with suppress(StatusError):
            await self.execute(as_same_user(call), unless_first)


async def _await_enqueuing(call: Call, enqueuing: asyncio.Task[TxnResponse]) -> TxnResponse:
    """Returns the task's result. A cancellation only withdraws its Txn, if that lacks a leader."""
    try:
        return await shielded(enqueuing)
    except asyncio.CancelledError:
        call.trace.departure = RecordedDeparture(call.trace.received_at)
        raise
    finally:
        del enqueuing  # Its exception refers to this frame, so keeping it would make a cycle.


def prefix_end(prefix: bytes) -> bytes:
    """Returns the range end for a prefix that ends with "/". The next character is "0"."""
    return prefix[:-1] + b"0"


def oldest_key_request(prefix: bytes, *, keys_only: bool = False) -> RangeRequest:
    """Returns a request for the key under `prefix` that was created first."""
    return RangeRequest(
        key=prefix,
        range_end=prefix_end(prefix),
        limit=1,
        keys_only=keys_only,
        sort_order=messages.SortOrder.ASCEND,
        sort_target=messages.SortTarget.CREATE,
    )


def _create_revision(enqueued: TxnResponse) -> int:
    """Returns the revision at which the caller's key was created."""
    if enqueued.succeeded:
        assert enqueued.header is not None
        return enqueued.header.revision
    return _key_read_by(enqueued, _OWN_KEY).created


def _key_read_by(response: TxnResponse, position: int) -> Fields:
    """Returns the fields of the key that the Range at `position` of a Txn has read."""
    range_response = response.responses[position].response_range
    assert range_response is not None
    return fields_of(range_response.kvs[0])


def if_created_at(key: bytes, revision: int, *operations: RequestOp) -> TxnRequest:
    """Returns a Txn that runs `operations` if `key` was created at `revision` (0: is absent)."""
    target = messages.CompareTarget.CREATE
    compare = messages.Compare(key=key, target=target, create_revision=revision)
    return TxnRequest(compare=[compare], success=list(operations))


def _if_any_is_older(prefix: bytes, revision: int, txn: TxnRequest) -> TxnRequest:
    """Returns a Txn that runs `txn` if a key under `prefix` was created before `revision`."""
    none_is_older = messages.Compare(
        key=prefix,
        range_end=prefix_end(prefix),
        target=messages.CompareTarget.CREATE,
        result=messages.CompareResult.GREATER,
        create_revision=revision - 1,
    )
    return TxnRequest(compare=[none_is_older], failure=[RequestOp(request_txn=txn)])


def _if_unchanged(place: _Place, operation: RequestOp, otherwise: TxnRequest) -> TxnRequest:
    """Returns a Txn that runs `operation` if the key has not been written since its creation."""
    target = messages.CompareTarget.MOD
    compare = messages.Compare(key=place.key, target=target, mod_revision=place.created)
    return TxnRequest(
        compare=[compare], success=[operation], failure=[RequestOp(request_txn=otherwise)]
    )

"""Assembles `Client` and `AsyncClient` for the v3 API."""

import inspect
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from vard_http.client.base import AsyncBaseClient, BaseClient, BlockingBaseClient
from vard_http.client.model import Member
from vard_http.client.requests import Call, Data, Request
from vard_http.client.runtime.methods import call_method, operation_method
from vard_http.client.runtime.streams import EventSource, stream_method
from vard_http.client.transport.exchange import Operation, awaiting
from vard_http.client.v3 import keys, leases, maintenance
from vard_http.client.v3._key_api import V3KeyApi as V3KeyApi
from vard_http.client.v3._paging import read_range
from vard_http.client.v3._transactions import AsyncTxn as AsyncTxn
from vard_http.client.v3._transactions import BaseTxn as BaseTxn
from vard_http.client.v3._transactions import Txn as Txn
from vard_http.client.v3._transactions import suppress_conflict
from vard_http.client.v3.keys import Range
from vard_http.client.v3.messages import Api, AuthenticatedBodyReader
from vard_http.client.v3.watching import Watcher


class Operations[TxnT: (Txn, AsyncTxn)](BaseClient):
    """Defines the v3 methods once, for both the blocking and the async client."""

    _txn: Callable[..., TxnT]
    api: Api

    get = call_method(keys.get)
    put = call_method(keys.put)
    delete = call_method(keys.delete)
    grant = call_method(keys.grant)
    revoke = call_method(keys.revoke)
    keep_alive = call_method(leases.keep_alive)
    time_to_live = call_method(leases.time_to_live)
    leases = call_method(leases.leases)

    compact = call_method(maintenance.compact)
    defragment = call_method(maintenance.defragment)
    alarms = call_method(maintenance.alarms)
    disarm = call_method(maintenance.disarm)

    @operation_method
    def range(
        self, first: Data, end: Data | None = None, *, revision: int = 0, quorum: bool = True
    ) -> Operation[Range]:
        """Returns the sorted keys with the prefix `first`, or those from `first` up to `end`.

        `end` is exclusive. All keys are read at one revision: the given one, or else the latest.
        `quorum` is as in `get`.
        """
        return read_range(self.api, first, end, revision, quorum)

    @stream_method
    def watch(
        self, key: Data, *, prefix: bool = False, revision: int = 0, previous: bool = False
    ) -> Watcher:
        """Yields each event of a key, or of all keys with that prefix, exactly once.

        `revision` is the first revision to report. Without it, events start after everything
        committed at the time of the call, or when an AsyncWatch is first awaited. Raises Compacted
        if the cluster no longer has the next events. With `previous`, each event also has the key
        as it was before.
        """
        return Watcher(self.api, key, prefix=prefix, revision=revision, previous=previous)

    def txn(self) -> TxnT:
        """Returns a transaction for `with`, which raises Conflict on a concurrent change."""
        return self._txn(self, self.api)

    @operation_method
    def _renew(self, lease: int, ttl: int) -> Operation[int]:
        """Works like `keep_alive`, but waits for slow members as a lock with that TTL does."""
        scheduler = self._key_api.scheduler
        timing = scheduler.timing(ttl, self._connections.timeout)._replace(limit=ttl)
        start = partial(self._exchange, leases.keep_alive(lease))
        return awaiting(lambda run: scheduler.request(run, start, timing, priority=0))

    def _set_up_api(self, login: tuple[str, str] | None) -> None:
        self.api = Api(self._endpoints, login)
        self._key_api = V3KeyApi(self.api)

    def _members_call(self) -> Call[Sequence[Member]]:
        return maintenance.members().returning(tuple)

    def _exchange[T](self, call: Call[T]) -> Operation[T]:
        return self.api.exchange(call)

    def _body_reader(self, endpoint: str, request: Request, timeout: float) -> EventSource[bytes]:
        return AuthenticatedBodyReader(self.api, endpoint, request, timeout)


class Client(BlockingBaseClient, Operations[Txn]):
    """A blocking client for etcd's v3 API. Threads may share one."""

    _txn = Txn

    def transact[T](self, function: Callable[[Txn], T]) -> T:
        """Calls `function` with a transaction, commits that, and returns the function's result.

        If another client has changed a key that was read, nothing is written, and the function is
        called again. So it should have no other effects. If it raises, nothing is written either.
        """
        while True:
            txn = self.txn()
            with suppress_conflict(txn), txn:
                result = function(txn)
                if inspect.iscoroutine(result):
                    result.close()
                    raise TypeError("a coroutine function needs the transact of an AsyncClient")
                return result


class AsyncClient(AsyncBaseClient, Operations[AsyncTxn]):
    """An asyncio client for etcd's v3 API. It belongs to one event loop."""

    _txn = AsyncTxn

    async def transact[T](self, function: Callable[[AsyncTxn], Awaitable[T]]) -> T:
        """Awaits `function` with a transaction, commits that, and returns the function's result.

        If another client has changed a key that was read, nothing is written, and the function is
        called again. So it should have no other effects. If it raises, nothing is written either.
        """
        while True:
            txn = self.txn()
            with suppress_conflict(txn):
                async with txn:
                    return await function(txn)

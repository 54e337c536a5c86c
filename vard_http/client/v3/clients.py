"""Assembles `Client` and `AsyncClient` for the v3 API, and their transactions."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Generic, TypeVar

from vard_http.client.base import AsyncBaseClient, BaseClient, BlockingBaseClient
from vard_http.client.errors import ClusterUnavailable, InvalidAnswer, KeyNotFound
from vard_http.client.key_api import KeyApi, Lease
from vard_http.client.model import Node
from vard_http.client.requests import Call, Data, Request, raw
from vard_http.client.runtime.methods import call_method, operation_method
from vard_http.client.runtime.streams import EventSource, stream_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource
from vard_http.client.transport.exchange import Operation
from vard_http.client.v3 import keys, leases, maintenance
from vard_http.client.v3.keys import Range
from vard_http.client.v3.messages import (
    NOT_FOUND,
    Api,
    AuthenticatedBodyReader,
    KeyValue,
    Refused,
    to_base64,
)
from vard_http.client.v3.watching import Compacted, Event, Watcher
from vard_http.client.watching import BaseWatcher

T = TypeVar("T")


class V3KeyApi(KeyApi):
    """Gives locks, keepalives and mirrors their key operations by the v3 API.

    Queues have the layout of `etcdctl lock` and `elect`: each key ends with the ID of its lease.
    """

    def __init__(self, api: Api) -> None:
        super().__init__(api.endpoints)
        self._api = api

    def prefix(self, name: str, kind: str = "") -> str:
        return name.rstrip("/") + "/"

    def entry_prefix(self, name: str, kind: str) -> str:
        # etcd's clients append a slash even to a name that ends with one, and see only such keys.
        return name + "/"

    def read(self, prefix: str, *, deep: bool = False) -> Operation[tuple[list[Node], int]]:
        kvs = yield from keys.read_range(self._api, prefix, None, 0)
        return [Node(kv.name, kv.text, created_index=kv.created) for kv in kvs], kvs.revision

    def write(self, key: str, value: str, lease: Lease) -> Operation[None]:
        try:
            yield from self._api.rpc("lease/grant", {"ID": lease.id, "TTL": lease.ttl})
        except Refused as error:
            if not error.lease_exists:
                raise
        yield from self._api.exchange(keys.put(key, value, lease=lease.id).repeatable())

    def post(self, key: str, text: str, lease: Lease) -> Operation[None]:
        return self.write(key, text, lease)

    def posted(self, value: str) -> str:
        return value

    def refresh(self, key: str, lease: Lease, timeout: float) -> Operation[None]:
        try:
            yield from self._api.exchange(leases.keep_alive(lease.id), timeout)
            exists = (yield from self._api.exchange(keys.get(key), timeout)) is not None
        except (Refused, InvalidAnswer) as error:
            # A member that is stopping may also end the stream without any message.
            if isinstance(error, InvalidAnswer) or error.is_transient:
                endpoint = self.endpoints.order()[0]
                self.endpoints.avoid(endpoint)
                raise ClusterUnavailable({endpoint: str(error)}) from error
            if error.code != NOT_FOUND:
                raise
            exists = False
        if not exists:
            raise KeyNotFound(100, "Key not found", key)

    def remove(self, key: str, lease: Lease) -> Operation[None]:
        yield from self._api.exchange(keys.revoke(lease.id))

    def watch(self, key: str, index: int) -> Watcher:
        return Watcher(self._api, key, prefix=key.endswith("/"), revision=index + 1)

    def has_changed(self, watch: BaseWatcher[Event], seconds: float) -> Operation[bool]:
        try:
            return (yield from super().has_changed(watch, seconds))
        except Compacted:
            return True

    def change(self, watch: BaseWatcher[Event]) -> Operation[Node | None]:
        try:
            kv, deleted = yield from watch.next()
        except Compacted:
            return None
        return Node(kv.name, None if deleted else kv.text)


class BaseTxn(ClientResource):
    """Reads and writes several keys atomically: `with client.txn() as txn:`, or `async with`.

    All reads see one revision, plus the transaction's own writes. At the end of the block, either
    all writes are applied or none: Conflict is raised if another client has changed a key that was
    read. If the block raises an exception, nothing is written.
    """

    def __init__(self, client: ClientResource, api: Api, *, again: bool = False) -> None:
        super().__init__(client)
        self._api = api
        self._will_retry = again
        self._read_revision = 0
        self._read_keys: dict[bytes, int] = {}
        self._written: dict[bytes, KeyValue | None] = {}
        self.revision: int | None = None
        """The revision of the commit, or None until the transaction has committed."""

    @operation_method
    def get(self, key: Data) -> Operation[KeyValue | None]:
        """Returns a key, or None if it does not exist."""
        if raw(key) in self._written:
            return self._written[raw(key)]
        end = raw(key) + b"\0"  # the next possible key
        kvs = yield from keys.read_range(self._api, key, end, self._read_revision)
        self._read_revision = kvs.revision
        kv = next(iter(kvs), None)
        self._read_keys[raw(key)] = 0 if kv is None else kv.revision
        return kv

    def put(self, key: Data, value: Data, *, lease: int = 0) -> None:
        """Writes a key when the transaction commits."""
        self._written[raw(key)] = KeyValue(raw(key), raw(value), lease, 0, 0)

    def delete(self, key: Data) -> None:
        """Deletes a key when the transaction commits."""
        self._written[raw(key)] = None

    async def _exit_block(self, failed: bool) -> None:
        if failed:
            return
        compare = [
            keys.compare_mod_revision(key, revision) for key, revision in self._read_keys.items()
        ]
        operations = [
            keys.put_operation(*kv[:3]) if kv else {"request_delete_range": {"key": to_base64(key)}}
            for key, kv in self._written.items()
        ]
        try:
            commit = self._api.exchange(keys.commit(compare, operations))
            self.revision = await self._execute(commit) if operations else self._read_revision
        except keys.Conflict:
            if not self._will_retry:
                raise


class Txn(Blocking, BaseTxn):
    __doc__ = BaseTxn.__doc__


class AsyncTxn(Asynchronous, BaseTxn):
    """A `Txn` for `async with`, whose `get` is awaited."""


TxnT = TypeVar("TxnT", Txn, AsyncTxn)


class Operations(BaseClient, Generic[TxnT]):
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
    def range(self, first: Data, end: Data | None = None, *, revision: int = 0) -> Operation[Range]:
        """Returns the sorted keys with the prefix `first`, or those from `first` up to `end`.

        `end` is exclusive. All keys are read at one revision: the given one, or else the latest.
        """
        return keys.read_range(self.api, first, end, revision)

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

    def attempts(self) -> Iterator[TxnT]:
        """Yields transactions until one commits without a conflict.

        Write `for txn in client.attempts():` and inside it `with txn:`, or `async with txn:`.
        """
        txn = None
        while txn is None or txn.revision is None:
            txn = self._txn(self, self.api, again=True)
            yield txn

    def _set_up_api(self, login: tuple[str, str] | None) -> None:
        self.api = Api(self._endpoints, login)
        self._key_api = V3KeyApi(self.api)

    def _client_urls(self) -> Operation[list[str]]:
        members = yield from self.api.exchange(maintenance.members())
        return [url for member in members for url in member.client_urls]

    def _exchange(self, call: Call[T]) -> Operation[T]:
        return self.api.exchange(call)

    def _body_reader(self, endpoint: str, request: Request, timeout: float) -> EventSource[bytes]:
        return AuthenticatedBodyReader(self.api, endpoint, request, timeout)


class Client(BlockingBaseClient, Operations[Txn]):
    """A blocking client for etcd's v3 API. Threads may share one."""

    _txn = Txn


class AsyncClient(AsyncBaseClient, Operations[AsyncTxn]):
    """An asyncio client for etcd's v3 API. It belongs to one event loop."""

    _txn = AsyncTxn

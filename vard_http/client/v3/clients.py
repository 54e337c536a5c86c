"""The clients of the v3 API and their transactions: what both can do, stated once."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Generic, TypeVar

from vard_http.client.base import AsyncBaseClient, BaseClient, BlockingBaseClient
from vard_http.client.errors import KeyNotFound
from vard_http.client.exchange import Operation
from vard_http.client.key_api import KeyApi, Lease
from vard_http.client.model import Node
from vard_http.client.requests import Call, Data, Request, raw
from vard_http.client.sync import (
    Asynchronous,
    Blocking,
    ClientResource,
    call_method,
    operation_method,
    stream_method,
)
from vard_http.client.v3 import keys
from vard_http.client.v3.keys import Range
from vard_http.client.v3.messages import Api, KeyValue, Refused, to_base64
from vard_http.client.v3.watching import Compacted, Event, Watcher
from vard_http.client.watching import BaseWatcher

T = TypeVar("T")


class V3KeyApi(KeyApi):
    """What locks, kept keys and mirrors need of an API, as v3 does it.

    Queues are as etcdctl's `lock` and `elect` have them: a key's last part is its lease.
    """

    def __init__(self, api: Api) -> None:
        super().__init__(api.endpoints)
        self._api = api

    def prefix(self, name: str, kind: str = "") -> str:
        return name.rstrip("/") + "/"

    def read(self, prefix: str, *, deep: bool = False) -> Operation[tuple[list[Node], int]]:
        found = yield from keys.read_range(self._api, prefix, None, 0)
        return [Node(kv.name, kv.text, created_index=kv.created) for kv in found], found.revision

    def write(self, key: str, value: str, lease: Lease) -> Operation[None]:
        try:
            yield from self._api.ask("lease/grant", {"ID": lease.id, "TTL": lease.ttl})
        except Refused as refusal:
            if not refusal.lease_exists:
                raise
        yield from self._api.exchange(keys.put(key, value, lease=lease.id).repeatable())

    def post(self, key: str, text: str, lease: Lease) -> Operation[None]:
        return self.write(key, text, lease)

    def posted(self, value: str) -> str:
        return value

    def refresh(self, key: str, lease: Lease, timeout: float) -> Operation[None]:
        answer = yield from self._api.ask("lease/keepalive", {"ID": lease.id}, timeout)
        alive = int(answer.get("result", {}).get("TTL", 0)) > 0
        if not alive or (yield from self._api.exchange(keys.get(key), timeout)) is None:
            raise KeyNotFound(100, "Key not found", key)

    def remove(self, key: str, lease: Lease) -> Operation[None]:
        yield from self._api.exchange(keys.revoke(lease.id))

    def watch(self, key: str, index: int) -> Watcher:
        return Watcher(self._api, key, prefix=key.endswith("/"), revision=index + 1)

    def change(self, watch: BaseWatcher[Event]) -> Operation[Node | None]:
        try:
            kv, deleted = yield from watch.next()
        except Compacted:
            return None
        return Node(kv.name, None if deleted else kv.text)


class BaseTxn(ClientResource):
    """Several keys at once: `with client.txn() as txn:`, or `async with`.

    All reads are of one revision, and see what the transaction has written itself. At the end of
    the block everything is written together, or nothing: Conflict is raised if somebody has changed
    a key that was read. An exception in the block writes nothing.
    """

    def __init__(self, client: ClientResource, api: Api, *, again: bool = False) -> None:
        super().__init__(client)
        self._api = api
        self._again = again
        self._at = 0
        self._read: dict[bytes, int] = {}
        self._written: dict[bytes, KeyValue | None] = {}
        self.revision: int | None = None
        """That of the writes, once they are done."""

    @operation_method
    def get(self, key: Data) -> Operation[KeyValue | None]:
        """A key; None if there is none."""
        if raw(key) in self._written:
            return self._written[raw(key)]
        found = yield from keys.read_range(self._api, key, raw(key) + b"\0", self._at)
        self._at, kv = found.revision, next(iter(found), None)
        self._read[raw(key)] = 0 if kv is None else kv.revision
        return kv

    def put(self, key: Data, value: Data, *, lease: int = 0) -> None:
        """Write a key at the end."""
        self._written[raw(key)] = KeyValue(raw(key), raw(value), lease, 0, 0)

    def delete(self, key: Data) -> None:
        """Delete a key at the end."""
        self._written[raw(key)] = None

    async def _exit_block(self, failed: bool) -> None:
        if failed:
            return
        compare = [keys.compare_mod_revision(key, revision) for key, revision in self._read.items()]
        wanted = [
            keys.put_operation(*kv[:3]) if kv else {"request_delete_range": {"key": to_base64(key)}}
            for key, kv in self._written.items()
        ]
        try:
            commit = self._api.exchange(keys.commit(compare, wanted))
            self.revision = await self._execute(commit) if wanted else self._at
        except keys.Conflict:
            if not self._again:
                raise


class Txn(Blocking, BaseTxn): ...


class AsyncTxn(Asynchronous, BaseTxn): ...


TxnT = TypeVar("TxnT", Txn, AsyncTxn)


class Operations(BaseClient, Generic[TxnT]):
    _txn: Callable[..., TxnT]

    def __init__(self, *endpoints: Any, **options: Any) -> None:
        super().__init__(*endpoints, **options)
        name, password = options.get("username"), options.get("password")
        self.api = Api(self._endpoints, None if name is None else (name, password or ""))
        self._key_api = V3KeyApi(self.api)

    get = call_method(keys.get)
    put = call_method(keys.put)
    delete = call_method(keys.delete)
    grant = call_method(keys.grant)
    revoke = call_method(keys.revoke)

    @operation_method
    def range(self, first: Data, end: Data | None = None, *, revision: int = 0) -> Operation[Range]:
        """All keys that begin with `first`, or from `first` to before `end`, in their order.

        They are as they were at one revision, the newest or the one that is given.
        """
        return keys.read_range(self.api, first, end, revision)

    @stream_method
    def watch(self, key: Data, *, prefix: bool = False, revision: int = 0) -> Watcher:
        """Events of a key, or of all that begin with it, none lost, none twice.

        `revision` is the first whose events are told; without it they begin behind all that is
        committed at the call, or when an AsyncWatch is first awaited. Raises Compacted if the
        cluster no longer has the events that are next.
        """
        return Watcher(self.api, key, prefix=prefix, revision=revision)

    def txn(self) -> TxnT:
        """A transaction, for `with`, which raises Conflict if somebody else was faster."""
        return self._txn(self, self.api)

    def attempts(self) -> Iterator[TxnT]:
        """The same transaction until nobody else was faster: `for txn in client.attempts():` and
        below that `with txn:`, or `async with txn:`."""
        txn = None
        while txn is None or txn.revision is None:
            txn = self._txn(self, self.api, again=True)
            yield txn

    def _client_urls(self) -> Operation[list[str]]:
        answer = yield from self.api.ask("cluster/member/list", {})
        return [url for member in answer["members"] for url in member.get("clientURLs", ())]

    def _exchange(self, call: Call[T]) -> Operation[T]:
        return self.api.exchange(call)

    def _with_credentials(self, request: Request) -> Request:
        return self.api.signed(request)


class Client(BlockingBaseClient, Operations[Txn]):
    """A client of etcd's v3 API that blocks. Threads may share one."""

    _txn = Txn


class AsyncClient(AsyncBaseClient, Operations[AsyncTxn]):
    """A client of etcd's v3 API for asyncio. It belongs to one event loop."""

    _txn = AsyncTxn

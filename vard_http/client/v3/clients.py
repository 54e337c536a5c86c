"""The clients of the v3 API: what both can do, stated once."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, Generic, TypeVar

from vard_http.client.asking import Asking, AsynchronousAsking, BlockingAsking
from vard_http.client.exchange import Operation
from vard_http.client.faces import calls, drives, tells
from vard_http.client.requests import Call, Data, Request
from vard_http.client.v3 import keys
from vard_http.client.v3.keys import Range
from vard_http.client.v3.messages import Api
from vard_http.client.v3.space import LeasedSpace
from vard_http.client.v3.transactions import AsyncTxn, Txn
from vard_http.client.v3.watching import Watching

T = TypeVar("T")
TxnT = TypeVar("TxnT", Txn, AsyncTxn)


class Operations(Asking, Generic[TxnT]):
    _txn: Callable[..., TxnT]

    def __init__(self, *endpoints: Any, **options: Any) -> None:
        super().__init__(*endpoints, **options)
        name, password = options.get("username"), options.get("password")
        self.api = Api(self._endpoints, None if name is None else (name, password or ""))
        self._space = LeasedSpace(self.api)

    get = calls(keys.get)
    put = calls(keys.put)
    delete = calls(keys.delete)
    grant = calls(keys.grant)
    revoke = calls(keys.revoke)

    @drives
    def range(self, first: Data, end: Data | None = None, *, revision: int = 0) -> Operation[Range]:
        """All keys that begin with `first`, or from `first` to before `end`, in their order.

        They are as they were at one revision, the newest or the one that is given.
        """
        return keys.read_range(self.api, first, end, revision)

    @tells
    def watch(self, key: Data, *, prefix: bool = False, revision: int = 0) -> Watching:
        """Events of a key, or of all that begin with it, none lost, none twice.

        `revision` is the first whose events are told; without it they begin behind all that is
        committed at the call, or when an AsyncWatch is first awaited. Raises Compacted if the
        cluster no longer has the events that are next.
        """
        return Watching(self.api, key, prefix=prefix, revision=revision)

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

    def _signed(self, request: Request) -> Request:
        return self.api.signed(request)


class Client(BlockingAsking, Operations[Txn]):
    """A client of etcd's v3 API that blocks. Threads may share one."""

    _txn = Txn


class AsyncClient(AsynchronousAsking, Operations[AsyncTxn]):
    """A client of etcd's v3 API for asyncio. It belongs to one event loop."""

    _txn = AsyncTxn

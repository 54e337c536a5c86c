"""Implements the v3 clients' transactions, and repeats them after conflicts."""

import contextlib
from collections.abc import Iterator

from vard_http.client._error_texts import ErrorText
from vard_http.client.errors import ClientError
from vard_http.client.requests import Data, raw
from vard_http.client.runtime.methods import operation_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource
from vard_http.client.transport.exchange import Operation
from vard_http.client.v3 import keys
from vard_http.client.v3._paging import read_range
from vard_http.client.v3.messages import Api, KeyValue, Refused, to_base64


class BaseTxn(ClientResource):
    """Reads and writes several keys atomically: `with client.txn() as txn:`, or `async with`.

    All reads see one revision, plus the transaction's own writes. At the end of the block, either
    all writes are applied or none: Conflict is raised if another client has changed a key that was
    read. If the block raises an exception, nothing is written.
    """

    def __init__(self, client: ClientResource, api: Api) -> None:
        super().__init__(client)
        self._api = api
        self._is_open = False
        self._read_revision = 0
        self._read_keys: dict[bytes, int] = {}
        self._written: dict[bytes, KeyValue | None] = {}
        self._conflict: ClientError | None = None
        """The error after which another attempt may succeed, if there was one."""
        self.revision: int | None = None
        """The revision of the commit, or None until the transaction has committed."""

    @operation_method
    def get(self, key: Data) -> Operation[KeyValue | None]:
        """Returns a key, or None if it does not exist."""
        if raw(key) in self._written:
            return self._written[raw(key)]
        end = raw(key) + b"\0"  # the next possible key
        try:
            kvs = yield from read_range(self._api, key, end, self._read_revision)
        except Refused as error:
            if ErrorText.COMPACTED.matches(error):
                self._conflict = error
            raise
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

    async def _begin(self) -> None:
        if self._is_open:  # The inner block would commit, and so make the outer one conflict.
            raise RuntimeError("the transaction is already open; transact() commits it by itself")
        self._is_open = True

    async def _end(self) -> None:
        self._is_open = False

    async def _exit_block(self, failed: bool) -> None:
        await self._end()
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
        except keys.Conflict as error:
            self._conflict = error
            raise


class Txn(Blocking, BaseTxn):
    __doc__ = BaseTxn.__doc__


class AsyncTxn(Asynchronous, BaseTxn):
    """A `Txn` for `async with`, whose `get` is awaited."""


@contextlib.contextmanager
def suppress_conflict(txn: BaseTxn) -> Iterator[None]:
    """Suppresses the error that `txn` itself raises if it has to be repeated, and no other."""
    try:
        yield
    except ClientError as error:
        if error is not txn._conflict:
            raise

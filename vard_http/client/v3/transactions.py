"""Transactions as Python reads: what was read is compared, what was written is sent, at the end."""

from __future__ import annotations

from typing import Any

from vard_http.client.exchange import Operation
from vard_http.client.faces import Asynchronous, Blocking, Shared, drives
from vard_http.client.requests import Data, raw
from vard_http.client.v3 import keys
from vard_http.client.v3.messages import Api, KeyValue, text


class Transacting(Shared):
    """Several keys at once: `with client.txn() as txn:`, or `async with`.

    All reads are of one revision, and see what the transaction has written itself. At the end of
    the block everything is written together, or nothing: Conflict is raised if somebody has changed
    a key that was read. An exception in the block writes nothing.
    """

    def __init__(self, client: Shared, api: Api, *, again: bool = False) -> None:
        super().__init__(client)
        self._api = api
        self._again = again
        self._at = 0
        self._read: dict[bytes, int] = {}
        self._written: dict[bytes, KeyValue | None] = {}
        self.revision: int | None = None
        """That of the writes, once they are done."""

    @drives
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

    async def _leave(self, failed: bool) -> None:
        if failed:
            return
        compare = [keys.changed_at(key, revision) for key, revision in self._read.items()]
        wanted = [_request(key, kv) for key, kv in self._written.items()]
        try:
            commit = self._api.exchange(keys.commit(compare, wanted))
            self.revision = await self._carry_out(commit) if wanted else self._at
        except keys.Conflict:
            if not self._again:
                raise


def _request(key: bytes, kv: KeyValue | None) -> dict[str, Any]:
    if kv is None:
        return {"request_delete_range": {"key": text(key)}}
    return keys.written(key, kv.value, kv.lease)


class Txn(Blocking, Transacting): ...


class AsyncTxn(Asynchronous, Transacting): ...

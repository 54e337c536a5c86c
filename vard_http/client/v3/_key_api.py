"""Implements the key operations of locks, keepalives and mirrors with the v3 API."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from vard_http.client._error_texts import ErrorText
from vard_http.client.errors import ClientError, ClusterUnavailable, InvalidAnswer, KeyNotFound
from vard_http.client.key_api import KeyApi, Lease
from vard_http.client.model import Node
from vard_http.client.requests import Call
from vard_http.client.transport.exchange import Operation, Runner, awaiting
from vard_http.client.v3 import keys, leases
from vard_http.client.v3._paging import read_range
from vard_http.client.v3.messages import NOT_FOUND, Api, KeyValue, Refused, rpc_call
from vard_http.client.v3.watching import Compacted, Event, Watcher
from vard_http.client.watching import BaseWatcher


class V3KeyApi(KeyApi):
    """Gives locks, keepalives and mirrors their key operations by the v3 API.

    Queues have the layout of `etcdctl lock` and `elect`: each key ends with the ID of its lease.
    """

    _REFRESHES_PER_REQUEST = 100
    """By default, etcd allows 128 operations in a Txn."""

    def __init__(self, api: Api) -> None:
        super().__init__(api.endpoints)
        self._api = api

    def prefix(self, name: str, kind: str = "") -> str:
        return name.rstrip("/") + "/"

    def entry_prefix(self, name: str, kind: str) -> str:
        # etcd's clients append a slash even to a name that ends with one, and see only such keys.
        return name + "/"

    def read(self, prefix: str, *, deep: bool = False) -> Operation[tuple[list[Node], int]]:
        kvs = yield from read_range(self._api, prefix, None, 0)
        return [_node(kv) for kv in kvs], kvs.revision

    def get(self, key: str) -> Operation[Node | None]:
        kv = yield from self._api.exchange(replace(keys.get(key), optional_quorum=False))
        return None if kv is None else _node(kv)

    def is_denied(self, error: ClientError) -> bool:
        return ErrorText.PERMISSION_DENIED.matches(error)

    def replace(
        self, key: str, value: str, lease: Lease, old: Node | None
    ) -> Operation[int | None]:
        try:
            revision = yield from self._put(key, value, lease, old.modified_index if old else 0)
        except keys.Conflict:
            return None
        return old.created_index if old else revision

    def write(self, key: str, value: str, lease: Lease) -> Operation[None]:
        yield from self._put(key, value, lease, None)

    def _put(self, key: str, value: str, lease: Lease, if_revision: int | None) -> Operation[int]:
        """Grants the lease unless it exists, writes the key, and returns the revision."""
        put = keys.put(key, value, lease=lease.id, if_revision=if_revision).repeatable()
        while True:
            try:
                yield from self._api.rpc("lease/grant", {"ID": lease.id, "TTL": lease.ttl})
            except Refused as error:
                if not error.lease_exists:
                    raise
            try:
                return (yield from self._api.exchange(put))
            except Refused as error:
                if error.code != NOT_FOUND:  # Otherwise the lease has expired in between.
                    raise

    def post(self, key: str, text: str, lease: Lease) -> Operation[None]:
        return self.write(key, text, lease)

    def posted(self, value: str) -> str:
        return value

    def refresh(
        self, leased: Sequence[tuple[str, Lease]]
    ) -> Operation[Sequence[int | ClientError]]:
        """Renews the leases on one stream, and meanwhile reads the keys in one Txn."""

        async def renew_and_read(run: Runner) -> list[int | ClientError]:
            ttls, indexes = await asyncio.gather(
                run(self._renew([lease.id for _, lease in leased])),
                run(self._api.exchange(_created_indexes([key for key, _ in leased]))),
                return_exceptions=True,  # A user who may not read a key still renews its lease.
            )
            if isinstance(ttls, BaseException):
                raise ttls
            if len(leased) == 1 and not any(ttls.values()):
                indexes = [0]
            if isinstance(indexes, BaseException):
                raise indexes
            return [
                index if index and ttls[lease.id] else KeyNotFound(100, "Key not found", key)
                for (key, lease), index in zip(leased, indexes, strict=True)
            ]

        try:
            return (yield from awaiting(renew_and_read))
        except (Refused, InvalidAnswer) as error:
            # A member that is stopping may also end the stream without any message.
            if isinstance(error, InvalidAnswer) or error.is_transient:
                endpoint = self.endpoints.order()[0]
                self.endpoints.avoid(endpoint)
                raise ClusterUnavailable({endpoint: str(error)}) from error
            if len(leased) == 1:
                return [error]
        # The refusal may concern one key, or the size of the Txn.
        middle = len(leased) // 2
        first_half = yield from self.refresh(leased[:middle])
        return [*first_half, *(yield from self.refresh(leased[middle:]))]

    def _renew(self, ids: Sequence[int]) -> Operation[dict[int, int]]:
        """Returns the new TTL of each lease, which is 0 if the lease has ended."""
        ttls: dict[int, int] = {}
        while missing := [lease for lease in ids if lease not in ttls]:
            ttls |= yield from self._api.exchange(leases.keep_all_alive(missing))
        return ttls

    def remove(self, key: str, lease: Lease) -> Operation[None]:
        yield from self._api.exchange(keys.revoke(lease.id).repeatable())

    def watch(self, key: str, index: int) -> Watcher:
        return Watcher(self._api, key, prefix=key.endswith("/"), revision=index + 1)

    def has_changed(self, watch: BaseWatcher[Event], seconds: float) -> Operation[bool]:
        try:
            return (yield from super().has_changed(watch, seconds))
        except Compacted:
            return True

    def change(
        self, watch: BaseWatcher[Event], is_in_doubt: Callable[[], bool] = lambda: False
    ) -> Operation[Node | None]:
        try:
            return (yield from super().change(watch, is_in_doubt))
        except Compacted:
            return None

    def _changed_node(self, item: Any) -> Node:
        kv, deleted = item
        return Node(kv.name, modified_index=kv.revision) if deleted else _node(kv)


def _created_indexes(names: Sequence[str]) -> Call[list[int]]:
    """Returns the revision at which each key was created, or 0 if it does not exist."""

    def read(response: Mapping[str, Any]) -> list[int]:
        found = (each["response_range"].get("kvs") for each in response["responses"])
        return [int(kvs[0]["create_revision"]) if kvs else 0 for kvs in found]

    ranges = [{"request_range": {**keys.key_range(key, False), "keys_only": True}} for key in names]
    return rpc_call("kv/txn", {"success": ranges}).returning(read)


def _node(kv: KeyValue) -> Node:
    return Node(kv.name, kv.text, created_index=kv.created, modified_index=kv.revision)

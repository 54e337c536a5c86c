"""Finds out whether the cluster that a v3 watch has reconnected to is the one that it left.

The cluster ID cannot tell. A cluster that is founded again with the same flags has the same ID,
and a standby that takes over has the same history under another ID. So a key that the watch has
seen is read again, at the watch's revision. The ID decides only if that is not possible.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from vard_http.client._error_texts import ErrorText
from vard_http.client.transport.exchange import Operation
from vard_http.client.v3.keys import key_range
from vard_http.client.v3.messages import COMPACTED, Api, KeyValue, Refused, read_keys, rpc_call


class Header(NamedTuple):
    """Says who has responded, and at which revision. A server that sends no IDs has None."""

    cluster_id: str | None
    member_id: str | None
    revision: int

    @classmethod
    def of(cls, message: Mapping[str, Any]) -> Header:
        header = message.get("header") or {}
        revision = int(header.get("revision", 0))
        return cls(header.get("cluster_id"), header.get("member_id"), revision)


class _Sample(NamedTuple):
    """From `revision` on, the range had the key `kv`. With None, it had no key at all."""

    kv: KeyValue | None
    revision: int
    deleted_at: int | None = None


class HistoryCheck:
    """Remembers one fact about the history of the range `keys`, and checks it again later."""

    def __init__(self, api: Api, keys: Mapping[str, Any]) -> None:
        self._api = api
        self._keys = keys
        self._cluster_id: str | None = None
        self._sample: _Sample | None = None

    def record_cluster(self, header: Header) -> None:
        """Remembers which cluster serves the watch."""
        self._cluster_id = header.cluster_id or self._cluster_id

    def record_event(self, kv: KeyValue, *, deleted: bool) -> None:
        """Keeps the remembered fact true. It must be called for every event."""
        sample = self._sample
        if not deleted:
            self._sample = _Sample(kv, kv.revision)
        elif sample and sample.kv and sample.kv.key == kv.key:
            if kv.revision > sample.revision:
                self._sample = sample._replace(deleted_at=kv.revision)
            elif kv.revision == sample.revision:  # One Txn has put and deleted it.
                self._sample = None

    def read_header(self, endpoint: str | None) -> Operation[Header]:
        """Returns the header of a linearizable read at `endpoint`, or at any."""
        response = yield from self._range({**self._keys, "count_only": True}, endpoint)
        return Header.of(response)

    def sample_if_needed(self, endpoint: str | None) -> Operation[Header]:
        """Works like `read_header`, and remembers a key unless the present one is still there."""
        if self._sample is not None and self._sample.deleted_at is None:
            return (yield from self.read_header(endpoint))
        response = yield from self._range({**self._keys, "limit": 1}, endpoint)
        header = Header.of(response)
        self.record_cluster(header)
        self._sample = _Sample(_first_key(response), header.revision)
        return header

    def is_same_history(self, header: Header, after: int, endpoint: str) -> Operation[bool]:
        """Returns whether the cluster that has sent `header` continues what was remembered.

        All events up to `after` have been recorded. The fact is checked at the latest revision at
        which it is known to hold, since that is the last to be compacted.
        """
        sample = self._sample
        has_same_id = self._cluster_id in (None, header.cluster_id)
        if sample is None:
            return has_same_id
        revision = sample.deleted_at - 1 if sample.deleted_at else max(sample.revision, after)
        keys = self._keys if sample.kv is None else key_range(sample.kv.key, prefix=False)
        try:
            response = yield from self._range({**keys, "limit": 1, "revision": revision}, endpoint)
        except Refused as error:
            if error.code != COMPACTED:
                raise
            # A revision in the future has the same code.
            return has_same_id and ErrorText.COMPACTED.matches(error)
        return _first_key(response) == sample.kv

    def _range(
        self, request: Mapping[str, Any], endpoint: str | None
    ) -> Operation[Mapping[str, Any]]:
        return self._api.exchange(replace(rpc_call("kv/range", request), endpoint=endpoint))


def _first_key(response: Mapping[str, Any]) -> KeyValue | None:
    return next(read_keys(response.get("kvs", ())), None)

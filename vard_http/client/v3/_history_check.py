"""Finds out whether the cluster that a v3 watch has reconnected to is the one that it left.

The cluster ID cannot tell. A cluster that is founded again with the same flags has the same ID,
and a standby that takes over has the same history under another ID. So a key that the watch has
seen is read again at its revision. The ID decides only if that is not possible.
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
    def of(cls, message: Mapping[str, Any]) -> "Header":
        header = message.get("header") or {}
        revision = int(header.get("revision", 0))
        return cls(header.get("cluster_id"), header.get("member_id"), revision)


class _Sample(NamedTuple):
    """At `revision`, the first key in the range `keys` was `kv`, or there was none."""

    keys: Mapping[str, Any]
    revision: int
    kv: KeyValue | None


class HistoryCheck:
    """Remembers one fact about the history of the range `keys`, and checks it again later."""

    def __init__(self, api: Api, keys: Mapping[str, Any]) -> None:
        self._api = api
        self._keys = keys
        self._cluster_id: str | None = None
        self._sample: _Sample | None = None
        self._last_put: KeyValue | None = None

    def record_cluster(self, header: Header) -> None:
        """Remembers which cluster serves the watch."""
        self._cluster_id = header.cluster_id or self._cluster_id

    def record_put(self, kv: KeyValue) -> None:
        """Remembers a put that the watch has received."""
        self._last_put = kv

    def read_header(self, endpoint: str | None) -> Operation[Header]:
        """Returns the header of a linearizable read at `endpoint`, or at any."""
        response = yield from self._range({**self._keys, "count_only": True}, endpoint)
        return Header.of(response)

    def sample_if_needed(self, endpoint: str | None) -> Operation[Header]:
        """Works like `read_header`, and remembers a key if nothing else is known yet."""
        if self._sample is not None or self._last_put is not None:
            return (yield from self.read_header(endpoint))
        response = yield from self._range({**self._keys, "limit": 1}, endpoint)
        header = Header.of(response)
        self.record_cluster(header)
        self._sample = _Sample(self._keys, header.revision, _first_key(response))
        return header

    def is_same_history(self, header: Header, endpoint: str) -> Operation[bool]:
        """Returns whether the cluster that has sent `header` continues what was remembered."""
        sample = self._sample
        if (kv := self._last_put) is not None:
            sample = _Sample(key_range(kv.key, prefix=False), kv.revision, kv)
        has_same_id = self._cluster_id in (None, header.cluster_id)
        if sample is None:
            return has_same_id
        try:
            request = {**sample.keys, "limit": 1, "revision": sample.revision}
            return _first_key((yield from self._range(request, endpoint))) == sample.kv
        except Refused as error:
            if error.code != COMPACTED:
                raise
            # A revision in the future has the same code.
            return has_same_id and ErrorText.COMPACTED.matches(error)

    def _range(
        self, request: Mapping[str, Any], endpoint: str | None
    ) -> Operation[Mapping[str, Any]]:
        return self._api.exchange(replace(rpc_call("kv/range", request), endpoint=endpoint))


def _first_key(response: Mapping[str, Any]) -> KeyValue | None:
    return next(read_keys(response.get("kvs", ())), None)

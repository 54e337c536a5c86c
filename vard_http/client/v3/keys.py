"""Builds the v3 calls that read and write keys. Strings are encoded as UTF-8."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from vard_http.client.errors import ClientError
from vard_http.client.requests import Call, Data, raw
from vard_http.client.v3.messages import (
    KeyValue,
    read_keys,
    rpc_call,
    to_base64,
)

PAGE_KEYS = 200
"""A range is read in pages of this many keys."""

_SMALLEST_KEY = b"\0"
"""etcd has no empty key. Appending this byte to a key gives the next possible key."""


class Conflict(ClientError):
    """Another client changed a key concurrently, so nothing was written."""


class Range(tuple[KeyValue, ...]):
    """A sorted tuple of keys, all read at `revision`."""

    revision: int


def prefix_range_end(prefix: bytes) -> bytes:
    """Returns the `range_end` for a prefix. A zero byte means that the range has no end."""
    stem = prefix.rstrip(b"\xff")  # a last byte of 0xff cannot be incremented
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else b"\0"


def key_range(key: Data, prefix: bool) -> dict[str, Any]:
    """Returns the `key` and `range_end` fields for one key, or for all keys with that prefix."""
    first = raw(key)
    end = {"range_end": to_base64(prefix_range_end(first))} if prefix else {}
    return {"key": to_base64(first or _SMALLEST_KEY), **end}


def compare_mod_revision(key: Data, revision: int) -> dict[str, Any]:
    """Returns a Txn comparison that the key's mod revision is `revision`; 0 means no such key."""
    return {"key": to_base64(raw(key)), "target": "MOD", "mod_revision": revision}


def get(key: Data, *, revision: int = 0, quorum: bool = True) -> Call[KeyValue | None]:
    """Returns a key, now or at `revision`, or None if it is absent.

    The read is linearizable. With `quorum=False`, one member serves it locally, and it may be old.
    """
    request = {**key_range(key, False), "revision": revision}
    call = rpc_call("kv/range", request if quorum else {**request, "serializable": True})
    call = replace(call, optional_quorum=quorum)
    return call.returning(lambda response: next(read_keys(response.get("kvs", ())), None))


def put(key: Data, value: Data, *, lease: int = 0, if_revision: int | None = None) -> Call[int]:
    """Writes a key and returns the revision of the write.

    With `if_revision` it raises Conflict unless the key's `revision` still has that value; 0 means
    that the key must not exist. With a `lease`, the key is deleted when the lease ends.
    """
    compare = [] if if_revision is None else [compare_mod_revision(key, if_revision)]
    return commit(compare, [put_operation(key, value, lease)])


def put_operation(key: Data, value: Data, lease: int) -> dict[str, Any]:
    """Returns a Put as an operation of a Txn."""
    return {
        "request_put": {"key": to_base64(raw(key)), "value": to_base64(raw(value)), "lease": lease}
    }


def commit(compare: list[dict[str, Any]], wanted: list[dict[str, Any]]) -> Call[int]:
    """Applies the operations in `wanted` atomically and returns their revision.

    Raises Conflict if a comparison fails.
    """

    def read(response: Mapping[str, Any]) -> int:
        if not response.get("succeeded"):
            raise Conflict("a key was changed concurrently")
        return int(response["header"]["revision"])

    message = {"compare": compare, "success": wanted}
    return rpc_call("kv/txn", message, repeatable=False).returning(read)


def delete(key: Data, *, prefix: bool = False) -> Call[int]:
    """Deletes a key, or all keys with that prefix. Returns the number of deleted keys."""
    call = rpc_call("kv/deleterange", key_range(key, prefix), repeatable=False)
    return call.returning(lambda response: int(response.get("deleted", 0)))


def grant(ttl: int, *, lease: int = 0) -> Call[int]:
    """Grants a lease that expires after `ttl` seconds, and returns its ID.

    `lease` chooses the ID. If that is in use, Refused is raised and its `lease_exists` is true.
    """
    call = rpc_call("lease/grant", {"TTL": ttl, "ID": lease}, repeatable=False)
    return call.returning(lambda response: int(response["ID"]))


def revoke(lease: int) -> Call[Mapping[str, Any]]:
    """Revokes a lease, which deletes its keys."""
    return rpc_call("lease/revoke", {"ID": lease}, repeatable=False)


class Page(NamedTuple):
    """Holds part of a range, the cluster's revision, and the next page's start or None."""

    keys: list[KeyValue]
    revision: int
    next: bytes | None

    @classmethod
    def of(cls, kvs: list[KeyValue], revision: int, *, more: bool) -> Page:
        """Returns the page with the keys of a response. With `more`, the range goes on."""
        return cls(kvs, revision, kvs[-1].key + _SMALLEST_KEY if more else None)


def read_page(
    first: bytes,
    end: bytes,
    revision: int,
    *,
    limit: int | None = None,
    keys_only: bool = False,
    serializable: bool = False,
) -> Call[Page]:
    """Returns the first page of the range [`first`, `end`) at `revision`; 0 means the latest.

    The page has at most `limit` keys, by default PAGE_KEYS. `keys_only` leaves their values empty.
    A `serializable` read needs no quorum, and may be stale.
    """

    def read(response: Mapping[str, Any]) -> Page:
        kvs = list(read_keys(response.get("kvs", ())))
        return Page.of(kvs, int(response["header"]["revision"]), more=bool(response.get("more")))

    request = {
        "key": to_base64(first),
        "range_end": to_base64(end),
        "limit": limit or PAGE_KEYS,
        "revision": revision,
        "keys_only": keys_only,
        "serializable": serializable,
    }
    return rpc_call("kv/range", request).returning(read)

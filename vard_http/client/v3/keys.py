"""Keys of the v3 API as calls. Keys and values are bytes; texts are taken as UTF-8."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

from vard_http.client.errors import ClientError
from vard_http.client.exchange import Operation
from vard_http.client.requests import Call, Data, raw
from vard_http.client.v3.messages import (
    COMPACTED,
    Api,
    KeyValue,
    Refused,
    read_keys,
    rpc_call,
    to_base64,
)

PAGE_KEYS = 200


class Conflict(ClientError):
    """Somebody else has changed a key meanwhile; nothing was written."""


class Range(tuple[KeyValue, ...]):
    """Keys in their order, as all of them were at `revision`."""

    revision: int


def prefix_range_end(prefix: bytes) -> bytes:
    """The first key behind all that begin with `prefix`; a zero byte where there is none."""
    kept = prefix.rstrip(b"\xff")
    return kept[:-1] + bytes([kept[-1] + 1]) if kept else b"\0"


def key_range(key: Data, prefix: bool) -> dict[str, Any]:
    """A key, or all that begin with it, as messages have it."""
    first = raw(key)
    end = {"range_end": to_base64(prefix_range_end(first))} if prefix else {}
    return {"key": to_base64(first or b"\0"), **end}


def compare_mod_revision(key: Data, revision: int) -> dict[str, Any]:
    """The condition that a key was last changed at `revision`; 0 stands for no such key."""
    return {"key": to_base64(raw(key)), "target": "MOD", "mod_revision": revision}


def get(key: Data, *, revision: int = 0) -> Call[KeyValue | None]:
    """A key, as it is now or was at `revision`; None if there is none. Linearizable."""
    call = rpc_call("kv/range", {**key_range(key, False), "revision": revision})
    return call.returning(lambda answer: next(read_keys(answer.get("kvs", ())), None))


def put(key: Data, value: Data, *, lease: int = 0, if_revision: int | None = None) -> Call[int]:
    """Write a key; returns the revision of that.

    With `if_revision` only if the key's `revision` is still that, 0 standing for no such key; else
    Conflict is raised. With a `lease` the key goes when that ends.
    """
    compare = [] if if_revision is None else [compare_mod_revision(key, if_revision)]
    return commit(compare, [put_operation(key, value, lease)])


def put_operation(key: Data, value: Data, lease: int) -> dict[str, Any]:
    """A write as a transaction has it."""
    return {
        "request_put": {"key": to_base64(raw(key)), "value": to_base64(raw(value)), "lease": lease}
    }


def commit(compare: list[dict[str, Any]], wanted: list[dict[str, Any]]) -> Call[int]:
    """All that is wanted, at one revision, which is returned. Raises Conflict."""

    def read(answer: Mapping[str, Any]) -> int:
        if not answer.get("succeeded"):
            raise Conflict("a key has changed meanwhile")
        return int(answer["header"]["revision"])

    message = {"compare": compare, "success": wanted}
    return rpc_call("kv/txn", message, repeatable=False).returning(read)


def delete(key: Data, *, prefix: bool = False) -> Call[int]:
    """Delete a key, or all that begin with it; returns how many there were."""
    call = rpc_call("kv/deleterange", key_range(key, prefix), repeatable=False)
    return call.returning(lambda answer: int(answer.get("deleted", 0)))


def grant(ttl: int) -> Call[int]:
    """A lease that ends after `ttl` seconds, for keys that are to go then; returns its id."""
    call = rpc_call("lease/grant", {"TTL": ttl}, repeatable=False)
    return call.returning(lambda answer: int(answer["ID"]))


def revoke(lease: int) -> Call[Mapping[str, Any]]:
    """End a lease, and its keys."""
    return rpc_call("lease/revoke", {"ID": lease})


class Page(NamedTuple):
    """Some keys of a range, the cluster's revision, and where the next ones begin, if there are."""

    keys: list[KeyValue]
    revision: int
    next: bytes | None


def read_page(first: bytes, end: bytes, revision: int) -> Call[Page]:
    """The first keys from `first` to before `end`, as they were at `revision` (0: now)."""

    def read(answer: Mapping[str, Any]) -> Page:
        found = list(read_keys(answer.get("kvs", ())))
        behind = found[-1].key + b"\0" if answer.get("more") else None
        return Page(found, int(answer["header"]["revision"]), behind)

    wanted = {
        "key": to_base64(first),
        "range_end": to_base64(end),
        "limit": PAGE_KEYS,
        "revision": revision,
    }
    return rpc_call("kv/range", wanted).returning(read)


def read_range(api: Api, first: Data, end: Data | None, revision: int) -> Operation[Range]:
    """All keys from `first` to before `end`, or that begin with `first`, as at one revision."""
    start: bytes | None = raw(first) or b"\0"
    behind = prefix_range_end(raw(first)) if end is None else raw(end)
    found: list[KeyValue] = []
    at = revision
    while start is not None:
        try:
            page = yield from api.exchange(read_page(start, behind, at))
        except Refused as refusal:
            if refusal.code != COMPACTED or revision or not at:
                raise
            return (yield from read_range(api, first, end, revision))
        at, start = at or page.revision, page.next
        found += page.keys
    complete = Range(found)
    complete.revision = at
    return complete

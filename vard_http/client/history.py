"""Builds the calls for key history: when a key changed, to what, and by which user.

Key history is an extension of vard_http. etcd does not have it.
"""

from base64 import b64decode, b64encode
from typing import Any, NamedTuple

from vard_http._undo.plan import OldKey, Past
from vard_http.client._member_version import require_field
from vard_http.client.requests import Call, json_request, raw


class Change(NamedTuple):
    """Gives a key's value from `revision` on (in v2, an index); None means no such key.

    `at` is in seconds since 1970, or 0 if only the value is known. `by` is USER@ADDRESS or an
    address, and is empty if the cluster itself made the change, as when a TTL expires.
    """

    revision: int
    at: float
    by: str
    action: str
    value: bytes | None
    withheld: bool = False
    """True if the key had a value that only root may see. `value` is then None too."""


def changes(key: str | bytes, *, before: int | None = None, api: int = 2) -> Call[list[Change]]:
    """Returns about 30 of a key's latest changes, newest first; `before` limits their revision."""
    limit = {} if before is None else {"before": before}
    return _history_call(key, api, _read_changes, whole=True, **limit)


def was(
    key: str | bytes, *, revision: int | None = None, at: float = 0, api: int = 2
) -> Call[dict[bytes, bytes | None]]:
    """Returns the values at `revision` or time `at` of those keys that have changed since.

    It covers `key` and everything below it; in v3, keys below it only if `key` ends with "/".
    """
    return past(key, revision=revision, at=at, api=api).returning(Past.values)


def past(
    key: str | bytes,
    *,
    revision: int | None = None,
    at: float = 0,
    api: int = 2,
    start: bytes | None = None,
    prefix: bool = False,
    partial: bool = False,
    until: int = 0,
) -> Call[Past]:
    """Works like `was`, but adds leases, TTLs, and the prefixes whose history is missing.

    With `start`, which is empty at first and then the last `next_key`, v3's keys come in pages.
    With `start` or `partial`, a history that lacks some of the keys is no error, and the result
    says what is missing. With `prefix`, it covers all v3 keys that begin with `key`.

    If clocks disagreed, `at` can stand for several states. The call fails if the keys differ
    between those. With `until`, the result says whether they differ from `revision` up to that one.
    """
    # A member that is too old ignores `until`, so it is always sent. -1 compares nothing.
    page: dict[str, object] = {"until": until or -1}
    if partial:
        page["partial"] = True
    if start is not None:
        page["start"] = b64encode(start).decode()
    moment = {"at": int(at * 1000)} if revision is None else {"then": revision}
    below = prefix or api == 2 or not key or raw(key).endswith(b"/")

    def read(document: Any) -> Past:
        require_field(document, "deletions_start" if start else "changed_at")
        return _read_past(document)

    return _history_call(key, api, read, below=below, leases=True, **moment, **page)


def _history_call(key: str | bytes, api: int, read: Any, **more: object) -> Call[Any]:
    body = {"key": b64encode(raw(key)).decode(), "api": api, **more}
    request = json_request("POST", "/vard/history", body)
    return Call(request, lambda response: response.read(read)).repeatable()


def _read_changes(document: Any) -> list[Change]:
    return [
        Change(
            entry["revision"],
            entry["at"] / 1000,
            entry["by"],
            entry["action"],
            _value(entry),
            "withheld" in entry,
        )
        for entry in document["changes"]
    ]


def _read_past(document: Any) -> Past:
    return Past(
        {b64decode(entry["key"]): _read_old_key(entry) for entry in document["keys"]},
        tuple(map(b64decode, document.get("unknown", ()))),
        latest_revision=document["revision"],
        expired_keys=tuple(map(b64decode, document.get("expired", ()))),
        deletions_start=document.get("deletions_start", 0),
        next_key=b64decode(document["next"]) if document.get("next") else None,
        changed_at=tuple(document.get("changed_at", ())),
        directories=_read_directories(document.get("directories", ())),
        directory_ttls=_read_directories(document.get("changed_directories", ())),
    )


def _read_directories(entries: Any) -> dict[bytes, int | None]:
    return {b64decode(entry["key"]): entry["ttl"] for entry in entries}


def _read_old_key(entry: Any) -> OldKey:
    lease = int(entry["lease"] or 0)
    return OldKey(_value(entry), lease, entry["ttl"], entry["recreated"])


def _value(entry: Any) -> bytes | None:
    return None if entry.get("value") is None else b64decode(entry["value"])

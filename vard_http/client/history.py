"""What was done to a key of vard_http, by whom, and what it was before; etcd keeps none of that."""

from base64 import b64decode, b64encode
from typing import Any, NamedTuple

from vard_http.client.requests import Call, json_request, raw


class Change(NamedTuple):
    """What a key was from `revision` on (of v2: its index), and who made it so; None: no such key.

    `at` is in seconds since 1970; 0 if only the value is known. `by` is USER@ADDRESS or an address,
    empty if the cluster itself did it, as when a TTL ends.
    """

    revision: int
    at: float
    by: str
    action: str
    value: bytes | None


def changes(key: str | bytes, *, before: int | None = None, api: int = 2) -> Call[list[Change]]:
    """The latest changes of a key, some 30, the last first; of those before a revision if given."""
    more = {} if before is None else {"before": before}
    return _history_call(key, api, _read_changes, whole=True, **more)


def was(
    key: str | bytes, *, revision: int | None = None, at: float = 0, api: int = 2
) -> Call[dict[bytes, bytes | None]]:
    """What has changed since, as it was, of a key and all below it (v3: if it ends with "/")."""
    moment = {"at": int(at * 1000)} if revision is None else {"then": revision}
    return _history_call(key, api, _read_keys, below=api == 2 or raw(key).endswith(b"/"), **moment)


def _history_call(key: str | bytes, api: int, read: Any, **more: object) -> Call[Any]:
    body = {"key": b64encode(raw(key)).decode(), "api": api, **more}
    request = json_request("POST", "/vard/history", body)
    return Call(request, lambda response: response.read(read)).repeatable()


def _read_changes(told: Any) -> list[Change]:
    return [
        Change(one["revision"], one["at"] / 1000, one["by"], one["action"], _value(one))
        for one in told["changes"]
    ]


def _read_keys(told: Any) -> dict[bytes, bytes | None]:
    return {b64decode(one["key"]): _value(one) for one in told["keys"]}


def _value(one: Any) -> bytes | None:
    return None if "deleted" in one or one["value"] is None else b64decode(one["value"])

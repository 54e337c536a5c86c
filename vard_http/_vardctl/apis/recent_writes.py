"""Reads the latest writes below a prefix from the key history of either API."""

from base64 import b64decode
from contextlib import suppress
from typing import Any, Final, NamedTuple

from vard_http._util.shell import shell_word
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.apis.v3.ranges import directory_of
from vard_http._vardctl.session import V3, Session
from vard_http.client import ClientError
from vard_http.client._member_version import require_field
from vard_http.client._tree import path_of
from vard_http.client.requests import Call, json_request, raw
from vard_http.client.v3.messages import to_base64

QUERY_TIMEOUT_SECONDS: Final = 60.0
"""A query may visit millions of keys, and waits for those before it."""

MAX_WRITES: Final = 10_000
"""A member lists at most this many writes."""


class RecentWrite(NamedTuple):
    """Describes one write as a Change does, with the number of its `keys`. `key` is the first."""

    revision: int
    at: float
    by: str
    action: str
    key: bytes
    keys: int


def history_query(key: bytes, **fields: object) -> Call[dict[str, Any]]:
    request = json_request("POST", "/vard/history", {"key": to_base64(key), **fields})
    call: Call[dict[str, Any]] = Call(
        request, lambda response: response.read(dict), timeout=QUERY_TIMEOUT_SECONDS
    )
    return call.repeatable()


def recent_writes(
    session: Session,
    api: str,
    key: bytes,
    count: int,
    *,
    deleted: bool = False,
    prefix: bool = False,
) -> list[RecentWrite]:
    """Returns the latest `count` writes at or below `key`.

    In v3, `key` is a prefix only with `prefix`, or if it is empty or ends with a slash. Raises
    ClientError.
    """
    summary = {"count": count, "deleted": deleted}
    if api == V3:
        below = prefix or key == directory_of(key)
        document = session.v3.call(history_query(key, api=3, below=below, summary=summary))
    else:
        document = session.client.call(history_query(key, api=2, below=True, summary=summary))
    require_field(document, "writes")
    return [
        RecentWrite(
            write["revision"],
            write["at"] / 1000,
            write["by"],
            write["action"],
            b64decode(write["key"]),
            write["count"],
        )
        for write in document["writes"]
    ]


def merge_writes(first: list[RecentWrite], second: list[RecentWrite]) -> list[RecentWrite]:
    """Merges the writes of two ranges, of which `first` has the lower keys. The newest is first."""
    merged = {(write.revision, write.action): write for write in first}
    for write in second:
        if (lower := merged.get((write.revision, write.action))) is not None:
            write = lower._replace(keys=lower.keys + write.keys)
        merged[write.revision, write.action] = write
    return [write for _, write in sorted(merged.items(), reverse=True)]


def v3_history_hint(session: Session, key: str, since: Moment) -> str:
    """Returns a line break and a hint if the user has chosen no API, and v3 has such changes.

    The other hints see only the keys that exist, and after an accident none may.
    """
    if session.options.api:
        return ""
    path = path_of(key)
    spellings = (raw(key), path, path[1:])
    for name in dict.fromkeys([*spellings, *map(directory_of, spellings)]):
        with suppress(ClientError):
            for write in recent_writes(session, V3, name, 1):
                if write.revision > (since.revision or 0) and write.at >= since.at:
                    where = f" of {shell_word(name)}" if name else ""
                    return f"\nv3, which has etcdctl's keys, has changes{where}: use --v3"
    return ""

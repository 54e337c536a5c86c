"""Reads the past values of v3 keys.

vard_http has a key history with times and clients. etcd has only the revisions since its last
compaction, which are used if the server has no key history.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from vard_http._base.undo import OldKey, Past
from vard_http._base.util.formatting import printable_path
from vard_http._programs.ctl.apis.keyspace import Moment
from vard_http._programs.ctl.apis.recent_writes import QUERY_TIMEOUT_SECONDS
from vard_http._programs.ctl.apis.v3.ranges import KeyRange, Snapshot, directory_of
from vard_http._programs.ctl.output.console import ExitCode, command_error, echo_error
from vard_http.client import ApiError, ClientError, history, v3
from vard_http.client._error_texts import ErrorText
from vard_http.client.v3.keys import read_page
from vard_http.client.v3.messages import COMPACTED

_UNKNOWN_PATH_MESSAGES: Final = ("404 page not found", "Not Found")


def changes(client: v3.Client, key: bytes, before: int | None) -> list[history.Change]:
    """Returns one page of a key's changes before a revision, newest first."""
    try:
        return client.call(history.changes(key, before=before, api=3))
    except ApiError as error:
        if not lacks_history(error):
            raise
    if before is not None and before <= 1:
        return []  # a read at revision 0 would return the current value
    try:
        kv = client.get(key, revision=0 if before is None else before - 1)
    except v3.Refused as error:
        if error.code != COMPACTED:
            raise
        return []
    return [] if kv is None else [history.Change(kv.revision, 0.0, "", "put", kv.value)]


def past_of_subtree(client: v3.Client, root: bytes, moment: Moment) -> Past:
    """Returns the past of the key `root`, or if there is and was none, of those below it.

    A user may be allowed to read only one of the two, and the other is then left out.
    """
    parts = []
    denied = {}
    for key in dict.fromkeys((root, directory_of(root))):
        try:
            past = _past(client, key, moment)
            if key != directory_of(root) and (
                past.keys or past.expired_keys or _exists(client, key)
            ):
                _report_changes_below(client, root, moment)
                # The deletions of other keys do not matter here.
                return past._replace(deletions_start=0)
            parts.append(past)
        except ClientError as error:
            if ErrorText.PERMISSION_DENIED.matches(error):
                denied[key] = error
            elif key != root and ErrorText.HISTORY_EXCLUDED.matches(error):
                parts.append(Past({}, unknown_prefixes=(key,)))
            else:
                raise
    if not parts:
        raise denied[root]
    for key in denied:
        echo_error(f"{printable_path(key)}: left out, because you may not read it")
    return _join(parts)


def _join(parts: Sequence[Past]) -> Past:
    return Past(
        {key: old for part in parts for key, old in part.keys.items()},
        tuple(dict.fromkeys(prefix for part in parts for prefix in part.unknown_prefixes)),
        all(part.has_leases for part in parts),
        parts[0].latest_revision,
        tuple(key for part in parts for key in part.expired_keys),
        max(part.deletions_start for part in parts),
    )


def _exists(client: v3.Client, key: bytes) -> bool:
    """Returns whether a key exists. A standby serves only serializable reads."""
    return bool(client.call(read_page(key, b"", 0, keys_only=True, serializable=True)).keys)


def _report_changes_below(client: v3.Client, key: bytes, moment: Moment) -> None:
    directory = directory_of(key)
    with suppress(ClientError):
        if _past(client, directory, moment).keys:
            echo_error(f"{printable_path(directory)}: left out; for its changes, add the slash")


def _pages(client: v3.Client, key: bytes, moment: Moment) -> Iterator[Past]:
    start: bytes | None = b""
    while start is not None:
        call = history.past(key, revision=moment.revision, at=moment.at, api=3, start=start)
        page = client.call(replace(call, timeout=QUERY_TIMEOUT_SECONDS))
        yield page
        start = page.next_key


def _past(client: v3.Client, key: bytes, moment: Moment) -> Past:
    """Returns the keys that have changed since `moment`, as they were.

    A `key` that is empty or ends with a slash stands for all keys with that prefix.
    """
    try:
        return _join(list(_pages(client, key, moment)))
    except ApiError as error:
        if not lacks_history(error):
            raise
    if moment.revision is None:
        reason = "this server does not record when keys change: use KEY@REVISION"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    key_range = KeyRange.of_prefix(key) if key == directory_of(key) else KeyRange(key)
    now = {kv.key: kv for kv in Snapshot(client).keys(key_range, values=False)}
    keys = {}
    for kv in Snapshot(client, max(moment.revision, 1)).keys(key_range):
        current = now.pop(kv.key, None)
        if current is None or current.revision != kv.revision:
            is_recreated = current is not None and current.created != kv.created
            keys[kv.key] = OldKey(kv.value, kv.lease, is_recreated=is_recreated)
    keys |= dict.fromkeys(now, OldKey())  # these keys did not exist yet
    return Past(dict(sorted(keys.items())))


def creation_of(client: v3.Client, kv: v3.KeyValue) -> history.Change | None:
    """Returns the change that created a key, or None if its time and client are not recorded."""
    with suppress(ApiError):
        for change in client.call(history.changes(kv.key, before=kv.created + 1, api=3))[:1]:
            if change.revision == kv.created and change.at:
                return change
    return None


def lacks_history(error: ApiError) -> bool:
    return error.status == HTTPStatus.NOT_FOUND and error.message in _UNKNOWN_PATH_MESSAGES

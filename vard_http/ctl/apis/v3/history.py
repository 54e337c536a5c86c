"""Reads the past values of v3 keys.

vard_http has a key history with times and clients. etcd has only the revisions since its last
compaction, which are used if the server has no key history.
"""

from contextlib import suppress
from http import HTTPStatus
from typing import Final

from vard_http.client import ApiError, history, v3
from vard_http.client.v3.messages import COMPACTED
from vard_http.ctl.apis.keyspace import Moment
from vard_http.ctl.apis.v3.ranges import KeyRange, Snapshot
from vard_http.ctl.output.console import ExitCode, command_error

_UNKNOWN_PATH_MESSAGES: Final = ("404 page not found", "Not Found")


def changes(client: v3.Client, key: bytes, before: int | None) -> list[history.Change]:
    """Returns one page of a key's changes before a revision, newest first."""
    try:
        return client.call(history.changes(key, before=before, api=3))
    except ApiError as error:
        if not _lacks_history(error):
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


def values_at(client: v3.Client, key: bytes, moment: Moment) -> dict[bytes, bytes | None]:
    """Returns the values at `moment` of the keys that have changed since.

    A `key` that ends with a slash stands for all keys with that prefix.
    """
    try:
        return client.call(history.was(key, revision=moment.revision, at=moment.at, api=3))
    except ApiError as error:
        if not _lacks_history(error):
            raise
    if moment.revision is None:
        reason = "this server does not record when keys change: use KEY@REVISION"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    key_range = KeyRange.of_prefix(key) if key.endswith(b"/") else KeyRange(key)
    now = {kv.key: kv.revision for kv in Snapshot(client).keys(key_range, values=False)}
    values: dict[bytes, bytes | None] = {}
    for kv in Snapshot(client, max(moment.revision, 1)).keys(key_range):
        if now.pop(kv.key, None) != kv.revision:
            values[kv.key] = kv.value
    values |= dict.fromkeys(now)  # these keys did not exist yet
    return dict(sorted(values.items()))


def creation_of(client: v3.Client, kv: v3.KeyValue) -> history.Change | None:
    """Returns the change that created a key, or None if its time and client are not recorded."""
    with suppress(ApiError):
        for change in client.call(history.changes(kv.key, before=kv.created + 1, api=3))[:1]:
            if change.revision == kv.created and change.at:
                return change
    return None


def _lacks_history(error: ApiError) -> bool:
    return error.status == HTTPStatus.NOT_FOUND and error.message in _UNKNOWN_PATH_MESSAGES

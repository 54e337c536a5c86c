"""Reads the past values of v3 keys.

vard_http has a key history with times and clients. etcd has only the revisions since its last
compaction, which are used if the server has no key history.
"""

from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from vard_http._undo.plan import OldKey, Past, join_pasts
from vard_http._util.formatting import printable_path
from vard_http._vardctl.apis.keyspace import Moment, Scope
from vard_http._vardctl.apis.recent_writes import QUERY_TIMEOUT_SECONDS
from vard_http._vardctl.apis.v3.ranges import KeyRange, Snapshot, directory_of, is_in_subtree
from vard_http._vardctl.output.console import ExitCode, command_error, echo_error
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


def past_of_subtree(
    client: v3.Client, root: bytes, moment: Moment, scope: Scope = Scope.KEY
) -> Past:
    """Returns the past of the keys that `root` and `scope` select, and names any wider selection.

    Scope.KEY selects the key `root`, or if there is and was none, those below it. The key `root` is
    left out for a user who may read only what is below it, as it is by `rm -r`.
    """
    directory = directory_of(root)
    if scope is Scope.PREFIX or root == directory:
        return _past(client, root, moment, prefix=True)
    parts = []
    is_key = False
    try:
        own = _past(client, root, moment)
    except ClientError as error:
        if not ErrorText.PERMISSION_DENIED.matches(error):
            raise
    else:
        is_key = bool(own.keys or own.expired_keys) or _exists(client, root)
        parts.append(own)
    if is_key and scope is Scope.KEY:
        if _has_changes(client, directory, moment):
            echo_error(subtree_hint(root))
    else:
        parts.append(_past_of_directory(client, directory, moment))
        if len(parts) == 1:
            echo_error(f"{printable_path(root)}: left out, because you may not read it")
    if _has_changes(client, root, moment, except_subtree=True):
        echo_error(prefix_hint(root))
    return join_pasts(parts)


def subtree_hint(key: bytes) -> str:
    return f"{printable_path(directory_of(key))}: left out; to include its changes, add -r"


def prefix_hint(key: bytes) -> str:
    return f"Further keys begin with {printable_path(key)}; to include their changes, add --prefix"


def _past_of_directory(client: v3.Client, directory: bytes, moment: Moment) -> Past:
    try:
        return _past(client, directory, moment)
    except ClientError as error:
        if not ErrorText.HISTORY_EXCLUDED.matches(error):
            raise
    return Past({}, unknown_prefixes=(directory,))


def _exists(client: v3.Client, key: bytes) -> bool:
    """Returns whether a key exists. A standby serves only serializable reads."""
    return bool(client.call(read_page(key, b"", 0, keys_only=True, serializable=True)).keys)


def _has_changes(
    client: v3.Client, prefix: bytes, moment: Moment, *, except_subtree: bool = False
) -> bool:
    """Returns whether a key with `prefix` has changed. It is for hints, so an error means no."""
    skipped = KeyRange.of_prefix(directory_of(prefix))
    start: bytes | None = b""
    with suppress(ClientError):
        while start is not None:
            page = _page(client, prefix, moment._replace(until=0), start, prefix=True)
            changed = (*page.keys, *page.expired_keys)
            if any(not (except_subtree and is_in_subtree(key, prefix)) for key in changed):
                return True
            start = page.next_key
            if except_subtree and start is not None and start.startswith(skipped.first):
                start = skipped.end
    return False


def _page(client: v3.Client, key: bytes, moment: Moment, start: bytes, *, prefix: bool) -> Past:
    """Returns the page of `_past` that begins at `start`. From etcd, all keys are one page."""
    call = history.past(
        key,
        revision=moment.revision,
        at=moment.at,
        api=3,
        start=start,
        prefix=prefix,
        until=moment.until,
    )
    try:
        return client.call(replace(call, timeout=QUERY_TIMEOUT_SECONDS))
    except ApiError as error:
        if not lacks_history(error):
            raise
    is_range = prefix or key == directory_of(key)
    return _past_in_etcd(client, KeyRange.of_prefix(key) if is_range else KeyRange(key), moment)


def _past(client: v3.Client, key: bytes, moment: Moment, *, prefix: bool = False) -> Past:
    """Returns the keys that have changed since `moment`, as they were.

    With `prefix`, or if it is empty or ends with a slash, `key` stands for all that begin with it.
    """
    pages = []
    start: bytes | None = b""
    while start is not None:
        pages.append(_page(client, key, moment, start, prefix=prefix))
        start = pages[-1].next_key
    return join_pasts(pages)


def _past_in_etcd(client: v3.Client, key_range: KeyRange, moment: Moment) -> Past:
    if moment.revision is None:
        reason = "this server does not record when keys change: use KEY@REVISION"
        raise command_error(ExitCode.SERVER_ERROR, reason)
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

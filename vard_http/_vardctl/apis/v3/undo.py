"""Applies the plan of an undo to v3's keys, after it has made sure that there is room."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import Any, Final

from vard_http._undo.plan import Write
from vard_http._util.formatting import format_size
from vard_http._vardctl.apis.keyspace import Moment
from vard_http._vardctl.apis.recent_writes import history_query
from vard_http._vardctl.apis.v3.ranges import directory_of
from vard_http._vardctl.output.console import ExitCode, command_error
from vard_http._vardctl.session import Session
from vard_http.client import ApiError, ClientError, v3
from vard_http.client._error_texts import ErrorText
from vard_http.client.v3._batches import MAX_BATCH_WRITES, Batcher, size_of_write
from vard_http.client.v3.keys import commit, compare_mod_revision, key_range, put_operation
from vard_http.client.v3.messages import NOT_FOUND, PERMISSION_DENIED

_ROW_OVERHEAD_BYTES: Final = 32
"""A stored key also has its revisions, version and lease."""

_PUT_ESTIMATE_BYTES: Final = 256
"""A server adds this to each put of the request that it checks against its quota."""

_QUOTA_FACTOR: Final = 2
"""The advised quota leaves room for etcd's partly filled pages, and for a reserve."""

DO_NOT_COMPACT: Final = "Do not compact, which may destroy the old values."

_REMEDIES: Final = {
    "quota": f"the quota is too small. {DO_NOT_COMPACT} Restart the members with"
    " --quota-backend-bytes={quota}",
    "memory": f"the members' memory limit is too small. {DO_NOT_COMPACT} Raise that limit",
    "disk": f"the disk is too full. {DO_NOT_COMPACT} Free some space",
    "old-revisions": "old revisions fill the quota. The key history will keep these values, so run"
    " `vardctl compact --yes`",
    "alarm": "the NOSPACE alarm is still raised. Run `vardctl alarm disarm`",
}


def require_space(
    session: Session, key: bytes, moment: Moment, writes: Sequence[Write], argument: str
) -> None:
    """Raises CommandError if the writes that take `key` back to `moment` would not all fit."""
    if all(write.value is None for write in writes):
        return
    needs = _needs(writes)
    answer = _ask_for_space(session, key, moment, writes, needs)
    if "obstacle" in answer:
        obstacle, size = answer["obstacle"], answer["size"]
    else:
        obstacle, size = _obstacle_by_metrics(session, needs["added"])
    if obstacle:
        quota = _QUOTA_FACTOR * (size + needs["added"])
        remedy = _REMEDIES[obstacle].format(quota=quota)
        raise command_error(
            ExitCode.SERVER_ERROR,
            f"nothing was written: this needs {format_size(needs['added'])}, and {remedy}."
            f" Then undo {argument}",
        )


def _ask_for_space(
    session: Session, key: bytes, moment: Moment, writes: Sequence[Write], needs: dict[str, int]
) -> dict[str, Any]:
    """Returns the member's answer for the narrowest range that has all writes, or an empty one."""
    when = {"at": int(moment.at * 1000)} if moment.revision is None else {"then": moment.revision}
    directory = directory_of(key)
    if all(write.key == key for write in writes):
        ranges = [(key, key == directory)]
    elif all(write.key.startswith(directory) for write in writes):
        ranges = [(directory, True)]
    else:
        # The user of -r may be allowed to read the key and those below it, but not all between.
        ranges = [(key, True), (directory, True)]
    for scope, below in ranges:
        try:
            return session.v3.call(history_query(scope, below=below, space=needs, **when))
        except ApiError:  # etcd lacks the path.
            break
        except v3.Refused as error:
            if error.code != PERMISSION_DENIED or (scope, below) == ranges[-1]:
                raise
    return {}


def _needs(writes: Sequence[Write]) -> dict[str, int]:
    def stored(key: bytes, value: bytes | None) -> int:
        return 0 if value is None else len(key) + len(value) + _ROW_OVERHEAD_BYTES

    new_keys = [write.key for write in writes if write.current.value is None]
    added = sum(stored(write.key, write.value or b"") for write in writes)
    # The live data is largest at some point of the run, not necessarily at its end.
    changes = [
        stored(write.key, write.value) - stored(write.key, write.current.value) for write in writes
    ]
    return {
        "added": added + _PUT_ESTIMATE_BYTES * min(len(writes), MAX_BATCH_WRITES),
        "growth": max(accumulate(changes, initial=0)),
        "new_keys": len(new_keys),
        "new_key_bytes": sum(map(len, new_keys)),
    }


def _obstacle_by_metrics(session: Session, added: int) -> tuple[str | None, int]:
    """Returns "quota" and the store's size if /metrics shows that `added` bytes would not fit.

    Otherwise it returns None and 0. A server that hides its metrics is not checked.
    """
    with suppress(ClientError, KeyError, ValueError):
        text = session.client.request("GET", "/metrics").body.decode()
        metrics = dict(re.findall(r"(?m)^(etcd_\w+) (\S+)$", text))
        size = int(float(metrics["etcd_mvcc_db_total_size_in_use_in_bytes"]))
        if 0 < float(metrics["etcd_server_quota_backend_bytes"]) < size + added:
            return "quota", size
    return None, 0


def write_all(
    client: v3.Client, writes: Sequence[Write]
) -> Iterator[tuple[Write, ClientError | None]]:
    """Sends the writes in batches, and yields each with its error, if any."""
    batcher: Batcher[Write] = Batcher(
        partial(_send, client),
        lambda write: size_of_write(write.key, write.value),
        is_of_one_write=_is_of_one_write,
    )
    for batch, error in batcher.send(writes):
        yield from ((write, error) for write in batch)


def _send(client: v3.Client, batch: Sequence[Write]) -> None:
    comparisons = [compare_mod_revision(write.key, write.current.revision) for write in batch]
    operations = [
        {"request_delete_range": key_range(write.key, prefix=False)}
        if write.value is None
        else put_operation(write.key, write.value, write.lease)
        for write in batch
    ]
    client.call(commit(comparisons, operations))


def has_lease_ended(error: ClientError) -> bool:
    return isinstance(error, v3.Refused) and error.code == NOT_FOUND


def _is_of_one_write(error: ClientError) -> bool:
    # With --quota-mode=recover, a smaller transaction may still fit.
    lacks_space = ErrorText.NO_SPACE.matches(error)
    return isinstance(error, v3.Conflict) or has_lease_ended(error) or lacks_space

"""Plans an undo from this member's keys, for the web UI to show and apply."""

from typing import Any

from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._history.queries import read_fields
from vard_http._history.request import HistoryQuery, key_range
from vard_http._history.v2 import seconds_left
from vard_http._replica import ServerReplica
from vard_http._statemachine.key_history import V2
from vard_http._statemachine.v2 import Directory
from vard_http._undo.plan import (
    KUBERNETES_ROOTS,
    CurrentKey,
    Past,
    Write,
    lacks_only_kubernetes,
    plan_undo,
)


async def undo_plan(replica: ServerReplica, api: int, past: Past, key: bytes) -> dict[str, Any]:
    """Returns the body of the response for the `past` of `key`. Raises HistoryUnavailable."""
    if api == V2:
        present = {key: _current_v2_key(replica, key) for key in past.keys}
    else:
        present = await _current_v3_keys(replica, past)
    if lacks_only_kubernetes(key, past) and not any(
        _has_keys(replica, api, root) for root in KUBERNETES_ROOTS
    ):
        past = past._replace(unknown_prefixes=())
    live_leases = {old.lease for old in past.keys.values() if replica.mvcc.leases.get(old.lease)}
    plan = plan_undo(past, present, live_leases)
    return {
        "writes": [_write_to_json(write) for write in plan.writes],
        "skipped": [{"key": key, "reason": reason} for key, reason in plan.skipped.items()],
        "unknown": plan.unknown_prefixes,
        "expired": past.expired_keys,
        "deletions_start": past.deletions_start,
        "directories": list(plan.directories),
        "directory_ttls": list(plan.directories.values()),
        "added_directories": past.added_directories,
        "changed_directories": [
            _directory_to_json(key, ttl, _current_v2_key(replica, key))
            for key, ttl in plan.directory_ttls.items()
        ],
    }


def _directory_to_json(key: bytes, ttl: int | None, current: CurrentKey) -> dict[str, Any]:
    return {"key": key, "ttl": ttl, "current_ttl": current.ttl, "revision": current.revision}


def _has_keys(replica: ServerReplica, api: int, root: bytes) -> bool:
    if api == V2:
        return replica.store.peek(KEYS_PREFIX + root.rstrip(b"/")) is not None
    return replica.mvcc.revisions.count(*key_range(HistoryQuery(root, below=True))) > 0


def _current_v2_key(replica: ServerReplica, key: bytes) -> CurrentKey:
    found = replica.store.peek(KEYS_PREFIX + key)
    if found is None:
        return CurrentKey()
    node = found.node if isinstance(found, Directory) else found
    ttl = seconds_left(replica, node.expires)
    return CurrentKey(node.value, node.modified, 0, ttl, isinstance(found, Directory))


async def _current_v3_keys(replica: ServerReplica, past: Past) -> dict[bytes, CurrentKey]:
    revisions = replica.mvcc.revisions
    end = revisions.committed_end
    stamps = [item.before(end) for key in past.keys if (item := revisions.get(key))]
    present = dict.fromkeys(past.keys, CurrentKey())
    for key, fields in (await read_fields(revisions, revisions.revision, stamps)).items():
        present[key] = CurrentKey(fields.value, fields.modified, fields.lease)
    return present


def _write_to_json(write: Write) -> dict[str, Any]:
    return {
        "key": write.key,
        "value": write.value,
        "lease": str(write.lease) if write.lease else None,
        "ttl": write.ttl,
        "current": write.current.value,
        "revision": write.current.revision,
    }

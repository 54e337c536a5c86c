"""`Locks` with the v3 API, compatibly with etcdctl and etcd's Go client.

Each contender for NAME has a key below NAME/ that is attached to its lease. The key with the lowest
create revision holds the lock.
"""

from contextlib import suppress
from datetime import UTC, datetime
from typing import Any, Final, NamedTuple

from vard_http._command_line.json_output import is_only_json
from vard_http._util.escapes import one_line
from vard_http._util.formatting import pluralize, printable_path
from vard_http._vardctl.apis.lock_api import Locks
from vard_http._vardctl.apis.v3.history import creation_of
from vard_http._vardctl.apis.v3.leases import LeaseTtls, format_lease
from vard_http._vardctl.apis.v3.ranges import KeyRange, Snapshot
from vard_http._vardctl.output.console import ExitCode, command_error, confirm, echo, echo_json
from vard_http._vardctl.output.formatting import (
    encode_field,
    format_table,
    format_time,
    shorten,
)
from vard_http.client import ApiError, Election, Lock, history, v3
from vard_http.client.requests import raw

_HEADER: Final = ("STATE", "KEY", "VALUE", "CLIENT", "SINCE", "LEASE", "TIME LEFT")
_VALUE_COLUMNS: Final = 40
_UNKNOWN: Final = "-"


class Contender(NamedTuple):
    """Holds a lock or waits for it.

    `client` and `since` (in seconds since 1970) are empty and 0 if the server has not recorded
    them. `ttl` is None for a key without a lease.
    """

    kv: v3.KeyValue
    client: str
    since: float
    ttl: int | None


class V3Locks(Locks):
    """Provides v3's locks and elections.

    Uses names exactly as given, so /job and job are different locks, as in etcdctl.
    """

    def lock(self, name: str, ttl: int) -> Lock:
        return self._session.v3.lock(self._full_name(name), ttl=ttl)

    def election(self, name: str, ttl: int) -> Election:
        return self._session.v3.election(self._full_name(name), ttl=ttl)

    def show(self, name: str) -> None:
        self._print_queue(self._read_queue(name))

    def revoke(self, name: str, *, confirmed: bool) -> None:
        client = self._session.v3
        queue = self._read_queue(name)
        if not queue:
            raise command_error(ExitCode.SERVER_ERROR, f"nobody holds the lock {one_line(name)}")
        holder = queue[0].kv
        # A key without a lease, or with another one, was not written by a lock's client.
        if not holder.lease or not holder.key.endswith(b"/%x" % holder.lease):
            reason = f"{printable_path(holder.key)} is not the key of a lock, so it was left alone"
            raise command_error(ExitCode.SERVER_ERROR, reason)
        self._print_queue(queue)
        lease = format_lease(holder.lease)
        if not confirmed:
            status = client.time_to_live(holder.lease, keys=True)
            keys = pluralize(len(status.keys) if status else 0, "key", "keys")
            confirm(f"revoke the holder's lease {lease} and delete its {keys}")
        current = client.get(holder.key)
        if current is None or current.created != holder.created:
            reason = "the holder has released the lock in the meantime, so nothing was revoked"
            raise command_error(ExitCode.SERVER_ERROR, reason)
        client.revoke(holder.lease)
        if not self._session.wants_json():
            echo(f"lease {lease} revoked")

    def _full_name(self, name: str) -> str:
        if not name.strip("/"):
            raise command_error(ExitCode.BAD_ARGUMENTS, f"{name!r} is not a valid name")
        return name if self._prefix is None else f"{self._prefix.rstrip('/')}/{name}"

    def _read_queue(self, name: str) -> list[Contender]:
        """Returns the holder and then the waiters, in the order in which they get the lock."""
        client = self._session.v3
        prefix = raw(self._full_name(name)) + b"/"
        ttls = LeaseTtls(client)
        queue = []
        entries = Snapshot(client).keys(KeyRange.of_prefix(prefix))
        for kv in sorted(entries, key=lambda entry: entry.created):
            creation = creation_of(client, kv)
            by, at = ("", 0.0) if creation is None else (creation.by, creation.at)
            queue.append(Contender(kv, by, at, ttls.of(kv.lease)))
        if queue and queue[0].since:
            handover = _last_release(client, prefix, queue[0].kv)
            queue[0] = queue[0]._replace(since=max(queue[0].since, handover))
        return queue

    def _print_queue(self, queue: list[Contender]) -> None:
        if self._session.wants_json():
            records = [_json_record(contender) for contender in queue]
            echo_json({"holder": records[0] if records else None, "waiters": records[1:]})
        elif queue:
            rows = [_table_row("waits" if at else "holds", each) for at, each in enumerate(queue)]
            echo(format_table(_HEADER, rows))
        else:
            echo("-")


def _last_release(client: v3.Client, prefix: bytes, holder: v3.KeyValue) -> float:
    """Returns when the last contender ahead of `holder` left, or 0 if that is not known."""
    released_at = 0.0
    with suppress(ApiError):
        for key, value in client.call(history.was(prefix, revision=holder.created, api=3)).items():
            if value is None or key == holder.key:
                continue  # this key was not ahead of the holder
            # A contender that has left may have queued up again under the same key.
            deletions = [
                change.at
                for change in client.call(history.changes(key, api=3))
                if change.value is None and change.revision > holder.created
            ]
            released_at = max(released_at, min(deletions, default=0.0))
    return released_at


def _table_row(state: str, contender: Contender) -> tuple[str, ...]:
    kv = contender.kv
    return (
        state,
        printable_path(kv.key),
        shorten(kv.value, _VALUE_COLUMNS) or _UNKNOWN,
        printable_path(raw(contender.client)) or _UNKNOWN,
        format_time(contender.since) if contender.since else f"revision {kv.created}",
        format_lease(kv.lease) if kv.lease else _UNKNOWN,
        _UNKNOWN if contender.ttl is None else f"{contender.ttl}s",
    )


def _json_record(contender: Contender) -> dict[str, Any]:
    kv = contender.kv
    since = datetime.fromtimestamp(contender.since, UTC).isoformat(timespec="milliseconds")
    return {
        **encode_field("key", kv.key),
        **encode_field("value", kv.value),
        "by" if is_only_json() else "client": contender.client or None,
        "since": since if contender.since else None,
        "revision": kv.created,
        "lease": format_lease(kv.lease) if kv.lease else None,
        "ttl": contender.ttl,
    }

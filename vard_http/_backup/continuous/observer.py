"""Follows a member's applied log and state, at no cost to the path of a request."""

from typing import NamedTuple
from zlib import crc32

import msgspec

from vard_http._backup.continuous.backlog import Backlog
from vard_http._backup.locations.times import truncate_time
from vard_http._replica import ServerReplica


class Version(NamedTuple):
    """Identifies a state of the data, and changes with every write that a backup has to hold.

    The log's index would not do: an idle cluster logs logins, v2's clock and lease checkpoints.
    """

    fingerprint: int
    """Is equal on members with equal data."""
    lease_grants: int
    """Exposes a lease that has replaced another. It is counted per process."""


class Moment(msgspec.Struct, frozen=True):
    index: int
    checksum: int
    time_ns: int
    revision: int
    version: Version


def observe(replica: ServerReplica, backlog: Backlog) -> Moment:
    """Brings `backlog` up to the applied index, and describes the state there."""
    now_ns = truncate_time(replica.clock.time_ns())
    backlog.collect(replica.raft.state.log, replica.applied, replica.peer_clocks.stamp(now_ns))
    store = replica.mvcc
    counters = (
        replica.store.index,
        store.revisions.revision,
        store.revisions.compacted,
        store.leases.size,
        store.auth.revision,
        store.auth.enabled,
        store.is_standby,
        sorted(store.alarms.raised),
        replica.key_history.purges[-1:],
    )
    version = Version(crc32(msgspec.msgpack.encode(counters)), store.counters.granted)
    return Moment(backlog.index, backlog.checksum, now_ns, store.revisions.revision, version)

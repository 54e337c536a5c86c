"""Keeps a backup from harming its member, or from replacing good backups with bad ones."""

from pathlib import Path

from vard_http._backup.errors import TransferError
from vard_http._backup.incarnation_tag import tag_of
from vard_http._backup.scheduled.room import missing_bytes, no_space_error, shares_space
from vard_http._protobuf.messages import AlarmType
from vard_http._replica import ServerReplica


def require_space(replica: ServerReplica, directory: Path, size: int) -> None:
    """Raises OSError if `size` more bytes would bring the member close to rejecting writes."""
    data_dir = Path(replica.settings.data_dir)
    if missing_bytes(replica, size) > 0 and shares_space(data_dir, directory):
        raise no_space_error()


async def require_current_data(replica: ServerReplica) -> None:
    """Waits for every write acknowledged so far. Raises ReplicaError and TransferError."""
    await replica.requests.read_barrier()
    if (AlarmType.CORRUPT, replica.me) in replica.mvcc.alarms.raised:
        # Backups of wrong data would replace the good ones.
        raise TransferError("this member has the CORRUPT alarm")


def incarnation_tag(replica: ServerReplica) -> int:
    """Returns the tag that marks backups of the replica's incarnation.

    Before `replica.incarnation_guard` has settled, a new cluster would pass for an upgraded one.
    """
    return tag_of(replica.incarnation_guard.claim().incarnation)

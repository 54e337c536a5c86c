"""Reads some v3 keys from a backup, without creating a cluster."""

from collections.abc import Callable, Sequence
from pathlib import Path

from vard_http._backup.errors import TransferError
from vard_http._backup.locations.address import locate
from vard_http._backup.locations.encryption import Identities
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.replay import temporary_replay
from vard_http._backup.recovery.restore import read_location
from vard_http._backup.recovery.target import Target
from vard_http._backup.target_directory import scratch_directory
from vard_http._statemachine.mvcc.keys.keyvalue import Fields, fields_of


def read_keys(
    address: str,
    identity_files: Sequence[Path],
    cluster: str,
    target: Target,
    is_wanted: Callable[[bytes], bool],
    report_note: Callable[[str], None],
) -> tuple[int, dict[bytes, Fields]]:
    """Returns the revision at `target`, and the wanted keys. Raises TransferError and OSError.

    The whole state is rebuilt in the system's temporary directory.
    """
    location, file = locate(address)
    if file is not None:
        raise TransferError(f"{address} is a single file; give its location, {location.path()}")
    source = Source(location, Identities(identity_files))
    with scratch_directory(None) as directory, temporary_replay(None, Target()) as replay:
        content = read_location(source, target, cluster, Path(directory))
        for note in content.notes:
            report_note(note)
        replay.machine.restore(content.chunks())
        revisions = replay.v3.store.revisions
        # In etcd's API, this is the range of all keys.
        items = revisions.live_in_range(b"\0", b"\0")
        keys = {
            item.key: fields_of(revisions.newest(item)) for item in items if is_wanted(item.key)
        }
        return revisions.revision, keys

"""Reads the keys of a backup without creating a cluster, for `vardctl`."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from vard_http._backup.archive_content import Content
from vard_http._backup.locations.address import locate
from vard_http._backup.locations.encryption import Identities
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.replay import temporary_replay
from vard_http._backup.recovery.restore import read_state
from vard_http._backup.recovery.target import Target
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.v2 import Directory, Node
from vard_http._statemachine.v2.tree import earliest
from vard_http._util.files import scratch_directory
from vard_http.client.v3 import KeyValue


class V2Node(NamedTuple):
    """Holds a key, or a directory whose `value` is None."""

    path: bytes
    value: bytes | None
    modified: int
    expires: int
    """When it or a directory above it expires, in nanoseconds since 1970, or 0 for never."""
    has_own_ttl: bool


class OpenedBackup:
    """Holds one state of a backup. v3's values stay on disk until they are read."""

    def __init__(self, content: Content, revisions: Revisions, *, is_from_location: bool) -> None:
        self.is_from_location = is_from_location
        self.revision = revisions.revision
        self.time_ns = content.time_ns
        keys = content.store.peek(KEYS_PREFIX)
        self.has_v2 = isinstance(keys, Directory) and bool(keys.children)
        """False for a snapshot of etcd, a standby's backup, and one with `--v2-data` in v3."""
        self._v2 = content.store
        self._revisions = revisions

    def v3_keys(self, first: bytes, end: bytes) -> Iterator[KeyValue]:
        """Yields the keys of a range in order. The bounds are those of etcd's API."""
        for item in self._revisions.live_in_range(first, end):
            kv = fields_of(self._revisions.newest(item))
            yield KeyValue(item.key, kv.value, kv.lease, kv.modified, kv.created)

    def v2_nodes(self, top: bytes) -> Iterator[V2Node]:
        """Yields the nodes at and below the clean path `top`, including hidden ones."""
        top = top.rstrip(b"/")
        stack: list[tuple[bytes, Node | Directory | None, int]] = [
            (top, self._v2.peek(KEYS_PREFIX + top), self._v2.directory_expiry(KEYS_PREFIX + top))
        ]
        while stack:
            path, entry, inherited = stack.pop()
            if entry is None:
                continue
            node = entry.node if isinstance(entry, Directory) else entry
            expires = earliest(inherited, node.expires)
            if isinstance(entry, Directory):
                children = entry.children.items()
                stack += [(b"%b/%b" % (path, name), child, expires) for name, child in children]
            if path:
                yield V2Node(path, node.value, node.modified, expires, bool(node.expires))


@contextmanager
def open_backup(
    address: str,
    identity_files: Sequence[Path],
    cluster: str,
    target: Target,
    report_note: Callable[[str], None],
) -> Iterator[OpenedBackup]:
    """Yields the state at `target` of a file or a location. Raises TransferError and OSError.

    The whole state is rebuilt in the system's temporary directory.
    """
    location, file = locate(address)
    source = Source(location, Identities(identity_files))
    with scratch_directory(None) as directory, temporary_replay(None, Target()) as replay:
        content = read_state(source, file, target, cluster, directory)
        for note in content.notes:
            report_note(note)
        replay.machine.restore(content.chunks())
        yield OpenedBackup(content, replay.v3.store.revisions, is_from_location=file is None)

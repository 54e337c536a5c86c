"""Records the history of v2 keys: the author, time and previous value of each change.

Once all members support it, every v2 write carries its author in the log. That is the only kind of
command of this applier (a component of the state machine, see appliers.py). The history is stored
outside snapshots, and members may retain different amounts of it.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, final

import msgspec

from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._statemachine import appliers
from vard_http._statemachine.key_history import (
    PERMANENT,
    V2,
    V2_DIRECTORY,
    Change,
    KeyHistory,
    Span,
)
from vard_http._statemachine.v2 import Command, Directory, Event
from vard_http._statemachine.v2.tree import earliest

KIND: Final = "by 0.3.0"
"""The log identifies the command by this name and the version that introduced it."""
USER_KEYS_PREFIX: Final = b"/1/"
"""The v2 store holds the keys of clients below this path."""

_END_OF_USER_PATHS: Final = USER_KEYS_PREFIX[:-1] + b"0"
"""The byte after "/" is "0". Two comparisons cost half as much as `startswith`."""

_LONG_PATH_BYTES: Final = 256
"""Beyond this length, directories that merely lead to another one are not recorded."""

PREFIX: Final = appliers.encode(KIND, b"")
"""Every encoded AuthoredCommand starts with these bytes."""


@final
class AuthoredCommand(
    msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True
):
    """Holds a v2 write with its author; see `mvcc.keys.key_history.Change`."""

    by: str
    command: Command


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(AuthoredCommand).decode
decode_changes: Final = msgspec.msgpack.Decoder(list[Change]).decode


def encode(command: AuthoredCommand) -> bytes:
    """Encodes `command` for the log."""
    return PREFIX + _encode(command)


def decode(data: bytes) -> AuthoredCommand:
    """Decodes what `encode` returned. Raises msgspec's errors."""
    return _decode(data[len(PREFIX) :])


def is_recorded(event: Event) -> bool:
    """Returns whether an event changes a client's key or directory, apart from its TTL."""
    return not event.refresh and event.path.startswith(USER_KEYS_PREFIX)


def changes_directory_expiry(event: Event) -> bool:
    """Returns whether an event gives a permanent directory a TTL, or makes one permanent."""
    node, prev = event.node, event.prev
    if node is None or prev is None or prev.value is not None:
        return False
    return bool(node.expires) != bool(prev.expires)


def has_changes_after(index: int, latest: int, events: Iterable[Event]) -> bool:
    """Returns False if a store's last `events`, up to `latest`, show no change after `index`."""
    later = [event for event in events if event.index > index]
    return len(later) < latest - index or any(map(is_recorded, later))


class KeyHistoryApplier:
    """Adds v2 changes to the key history. It implements `appliers.Applier`."""

    is_persistent = True
    kinds = (KIND,)

    def __init__(self, changes: KeyHistory) -> None:
        self.changes = changes
        self._is_supported: Callable[[], bool] = lambda: True
        self._directory_expiry: Callable[[bytes], int] = lambda _: 0
        self._last_index: int | None = None
        """The last recorded v2 index. It filters out the changes that a restart replays."""

    def register_support_check(self, is_supported: Callable[[], bool]) -> None:
        """Sets the function that returns whether all members support the history.

        The machine that owns this applier calls this when it is created.
        """
        self._is_supported = is_supported

    def register_directory_expiry(self, directory_expiry: Callable[[bytes], int]) -> None:
        """Sets the function that returns when the directories above a key expire.

        A key also expires with its directories, of which an event says nothing.
        """
        self._directory_expiry = directory_expiry

    @property
    def size(self) -> int:
        return self.changes.size

    def record(self, event: Event, removed: Directory | None, by: str) -> None:
        """Records a v2 change. A `removed` directory is read later, so it must not be modified."""
        path = event.path
        index = event.index
        changes = self.changes
        is_user_key = USER_KEYS_PREFIX <= path < _END_OF_USER_PATHS
        if not is_user_key or not changes.is_enabled:
            return
        if event.refresh and not changes_directory_expiry(event):
            return
        if self._last_index is None:
            self._last_index = changes.resume(index)
        if index <= self._last_index:
            return
        self._last_index = index
        node = event.node
        prev = event.prev
        action = event.action
        if removed is not None:
            changes.add_all(_deleted_nodes(event, removed, by, self._directory_expiry(path)))
        elif prev is not None and prev.value is not None:
            key = path.removeprefix(KEYS_PREFIX)
            expires = prev.expires or PERMANENT
            above = self._directory_expiry(path)
            changes.add(
                Change(
                    V2, index, event.now, by, action, key, prev.modified, prev.value, expires, above
                )
            )
        elif node is not None and node.value is not None:
            changes.add(Change(V2, index, event.now, by, action, path.removeprefix(KEYS_PREFIX)))
        elif prev is not None and changes_directory_expiry(event):
            old = (path.removeprefix(KEYS_PREFIX) + b"/", prev.created, None, prev.expires)
            changes.add(Change(V2_DIRECTORY, index, event.now, by, action, *old))

    def resume(self, v2_index: int) -> None:
        """Prepares to record the changes after `v2_index`. It may write to the storage.

        The first `record` would do so too, but a running member applies entries during writes.
        """
        if self.changes.is_enabled:
            self._last_index = self.changes.resume(v2_index + 1)

    def freeze(self) -> Iterator[bytes]:
        """Returns a chunk with only the latest change, followed by all changes that are on disk.

        The first chunk tells a receiver how recent this history is. There are no chunks until all
        members support the history. Changes after this call are left out, because the rest of a
        backup does not have them either.
        """
        return self._chunks(self.changes.spans() if self._is_supported() else ())

    def _chunks(self, spans: Sequence[Span]) -> Iterator[bytes]:
        if spans:
            # A span is empty if all its changes are excluded or purged.
            latest = next(filter(None, map(self.changes.read, reversed(spans))), [])
            yield _encode(latest[:1])
        for span in spans:
            yield _encode(self.changes.read(span)[::-1])

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the history with the one in `chunks`, unless the local one is as recent."""
        batches = map(decode_changes, chunks)
        if self.is_older_than(next(batches, ())):
            self.changes.replace(batches)
        self._last_index = None

    def is_older_than(self, first_chunk: Sequence[Change]) -> bool:
        """Returns whether this history ends before the latest change of another one.

        The times usually tell that without a read. They can go back, because each change has the
        time of the member that got the request.
        """
        return any(
            change.at > self.changes.latest or change.revision > self._last_revision(change.api)
            for change in first_chunk
        )

    def _last_revision(self, api: int) -> int:
        """Returns the revision or index of that API's last change on disk, or 0."""
        for span in reversed(self.changes.spans()):
            for change in self.changes.read(span):
                if change.api == api:
                    return change.revision
        return 0

    def check(self, kind: str, body: bytes) -> None:
        """Does nothing, because the machine checks an AuthoredCommand as a v2 command."""

    def apply(self, index: int, kind: str, body: bytes) -> object:
        raise AssertionError("the v2 store applies an AuthoredCommand")

    def digest(self) -> Iterator[str]:
        """Yields an empty digest, because members may retain different amounts of history."""
        yield ""


def _deleted_nodes(event: Event, top: Directory, by: str, parent_expires: int) -> Iterator[Change]:
    """Yields a change for the directory `top`, and for each directory and file deleted with it."""
    stack = [(event.path.removeprefix(KEYS_PREFIX), top, parent_expires)]
    while stack:
        path, directory, inherited = stack.pop()
        if len(path) > _LONG_PATH_BYTES and directory is not top:
            path, directory = _skip_implied(path, directory)
        expires = earliest(inherited, directory.node.expires)
        deleted = (path + b"/", directory.node.created, None, expires)
        yield Change(V2_DIRECTORY, event.index, event.now, by, event.action, *deleted)
        for name, child in directory.children.items():
            key = b"%b/%b" % (path, name)
            if isinstance(child, Directory):
                stack.append((key, child, expires))
            else:
                old = (child.modified, child.value, child.expires or PERMANENT, expires)
                yield Change(V2, event.index, event.now, by, event.action, key, *old)


def _skip_implied(path: bytes, directory: Directory) -> tuple[bytes, Directory]:
    """Descends past the directories that one write has created on the way to its key.

    Restoring the last of them restores all. Their paths would take the square of that key's size.
    """
    names = [path]
    while len(directory.children) == 1 and not directory.node.expires:
        ((name, child),) = directory.children.items()
        if not isinstance(child, Directory) or child.node.created != directory.node.created:
            break
        names.append(name)
        directory = child
    return b"/".join(names), directory

"""The part that keeps who changed which key of v2 and when, and what was there before.

For that a write of v2 says in the log who asked for it, once all members know this part: that is
its only kind of command. What it keeps is on disk by itself, and no two members need agree on how
far back it goes. The changes of v3's keys come to the same place when they are compacted away.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, final

import msgspec

from vard_http.statemachine import appliers
from vard_http.v2.store import Command, Directory, Event
from vard_http.v3.mvcc.key_history import V2, Change, KeyHistory, Span

KIND: Final = "by 0.3.0"
USER_KEYS_PREFIX: Final = b"/1/"
"""Below it are users' keys, as the store names them."""

PREFIX: Final = appliers.encode(KIND, b"")


@final
class AuthoredCommand(
    msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True
):
    """A write of v2, and who asked for it: see mvcc.history.Change."""

    by: str
    command: Command


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(AuthoredCommand).decode
_decode_changes: Final = msgspec.msgpack.Decoder(list[Change]).decode


def encode(command: AuthoredCommand) -> bytes:
    return PREFIX + _encode(command)


def decode(data: bytes) -> AuthoredCommand:
    """The command that was encoded as `data`. Raises what msgspec does."""
    return _decode(data[len(PREFIX) :])


class HistoryApplier:
    """See machine.parts.Part."""

    is_persistent = True
    kinds = (KIND,)

    def __init__(self, changes: KeyHistory) -> None:
        self.changes = changes
        self.is_supported: Callable[[], bool] = lambda: True
        """Whether all members know this part."""
        self._last_index: int | None = None
        """The last index of v2 that is kept: after a start changes come again."""

    @property
    def size(self) -> int:
        return self.changes.size

    def record(self, event: Event, removed: Directory | None, by: str) -> None:
        """Keep a change of v2; what has gone with a directory is read later, and must stay."""
        path, index, kept = event.path, event.index, self.changes
        if event.refresh or not path.startswith(USER_KEYS_PREFIX) or not kept.is_enabled:
            return
        if self._last_index is None:
            self._last_index = kept.resume(index)
        if index <= self._last_index:
            return
        self._last_index = index
        node, prev, action = event.node, event.prev, event.action
        if removed is not None:
            kept.add_all(_deleted_files(event, removed, by))
        elif prev is not None and prev.value is not None:
            key = path[2:]
            kept.add(Change(V2, index, event.now, by, action, key, prev.modified, prev.value))
        elif node is not None and node.value is not None:
            kept.add(Change(V2, index, event.now, by, action, path[2:]))

    def freeze(self) -> Iterator[bytes]:
        """First the latest change, by which a share is known, then all that are on disk.

        None until all members know what it is. Changes made after this call are left out: the rest
        of a backup does not have them either.
        """
        return self._chunks(self.changes.spans() if self.is_supported() else ())

    def _chunks(self, spans: Sequence[Span]) -> Iterator[bytes]:
        if spans:
            # A span is empty if all its changes are excluded or purged.
            latest = next(filter(None, map(self.changes.read, reversed(spans))), [])
            yield _encode(latest[:1])
        for span in spans:
            yield _encode(self.changes.read(span)[::-1])

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Take a share of a snapshot, unless what is kept here goes as far."""
        shares = map(_decode_changes, chunks)
        if any(change.at > self.changes.latest for change in next(shares, ())):
            self.changes.replace(shares)
        self._last_index = None

    def check(self, kind: str, body: bytes) -> None:
        """Its commands are those of v2."""

    def apply(self, index: int, kind: str, body: bytes) -> object:
        raise AssertionError("a write with an author is applied by the store of v2")

    def digest(self) -> Iterator[str]:
        """None: members may differ in how far back they go."""
        yield ""


def _deleted_files(event: Event, top: Directory, by: str) -> Iterator[Change]:
    """The files that were removed with a directory."""
    waiting = [(event.path[2:], top)]
    while waiting:
        path, directory = waiting.pop()
        for name, child in directory.children.items():
            key = b"%b/%b" % (path, name)
            if isinstance(child, Directory):
                waiting.append((key, child))
            else:
                since, before = child.modified, child.value
                yield Change(V2, event.index, event.now, by, event.action, key, since, before)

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
from vard_http.v3.mvcc.key_history import V2, Change, Changes, Span

KIND: Final = "by 0.3.0"
USERS: Final = b"/1/"
"""Below it are users' keys, as the store names them."""

PREFIX: Final = appliers.encode(KIND, b"")


@final
class Authored(msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True):
    """A write of v2, and who asked for it: see mvcc.history.Change."""

    by: str
    command: Command


_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Authored).decode
_decode_changes: Final = msgspec.msgpack.Decoder(list[Change]).decode


def encode(command: Authored) -> bytes:
    return PREFIX + _encode(command)


def decode(data: bytes) -> Authored:
    """The command that was encoded as `data`. Raises what msgspec does."""
    return _decode(data[len(PREFIX) :])


class History:
    """See machine.parts.Part."""

    is_kept = True
    kinds = (KIND,)

    def __init__(self, kept: Changes) -> None:
        self.kept = kept
        self.is_known: Callable[[], bool] = lambda: True
        """Whether all members know this part."""
        self._last: int | None = None
        """The last index of v2 that is kept: after a start changes come again."""

    @property
    def size(self) -> int:
        return self.kept.size

    def record(self, event: Event, removed: Directory | None, by: str) -> None:
        """Keep a change of v2; what has gone with a directory is read later, and must stay."""
        path, index, kept = event.path, event.index, self.kept
        if event.refresh or not path.startswith(USERS) or not kept.wanted:
            return
        if self._last is None:
            self._last = kept.resume(index)
        if index <= self._last:
            return
        self._last = index
        node, prev, action = event.node, event.prev, event.action
        if removed is not None:
            kept.add_all(_gone(event, removed, by))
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
        return self._chunks(self.kept.spans() if self.is_known() else ())

    def _chunks(self, spans: Sequence[Span]) -> Iterator[bytes]:
        if spans:
            # A span is empty if all its changes are excluded or purged.
            latest = next(filter(None, map(self.kept.read, reversed(spans))), [])
            yield _encode(latest[:1])
        for span in spans:
            yield _encode(self.kept.read(span)[::-1])

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Take a share of a snapshot, unless what is kept here goes as far."""
        shares = map(_decode_changes, chunks)
        if any(change.at > self.kept.latest for change in next(shares, ())):
            self.kept.replace(shares)
        self._last = None

    def check(self, kind: str, body: bytes) -> None:
        """Its commands are those of v2."""

    def apply(self, index: int, kind: str, body: bytes) -> object:
        raise AssertionError("a write with an author is applied by the store of v2")

    def digest(self) -> Iterator[str]:
        """None: members may differ in how far back they go."""
        yield ""


def _gone(event: Event, top: Directory, by: str) -> Iterator[Change]:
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

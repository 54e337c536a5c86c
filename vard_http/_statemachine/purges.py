"""Applies purges, the commands that delete key history under a prefix.

Applying a purge hides the affected changes immediately. It also drops v2's recent events, which
hold old values too. Each member then erases the bytes from its own file
(_history/erasure.py).

Every snapshot includes the purges. So a member that was down receives them either way, from the log
or from a snapshot.
"""

from collections.abc import Iterable, Iterator
from hashlib import sha256
from typing import Final

import msgspec

from vard_http._statemachine.key_history import KeyHistory, Purge
from vard_http._statemachine.v2 import Store
from vard_http._statemachine.v2.event_history import EventHistory
from vard_http._statemachine.v2_history import USER_KEYS_PREFIX

KIND: Final = "history purge 0.6.0"

MAX_PREFIX_BYTES: Final = 4096

_MARKER: Final = b"/0/purged"
"""This internal v2 key is written only to produce an event; see `_drop_events`."""

encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(Purge).decode
_decode_snapshot: Final = msgspec.msgpack.Decoder(tuple[int, list[Purge]]).decode


class PurgeApplier:
    """Records purges. It implements `appliers.Applier`.

    `index` is the log index of the last purge, or 0 if there has been none.
    """

    is_persistent = False
    kinds = (KIND,)

    def __init__(self, store: Store, changes: KeyHistory) -> None:
        self.index = 0
        self._store = store
        self._changes = changes

    @property
    def size(self) -> int:
        return sum(map(len, self.freeze())) if self.index else 0

    def check(self, kind: str, body: bytes) -> None:
        """Raises ValueError unless `body` is a valid purge."""
        try:
            purge = _decode(body)
        except msgspec.DecodeError as error:
            raise ValueError(f"not a purge: {error}") from error
        if len(purge.prefix) > MAX_PREFIX_BYTES:
            raise ValueError(f"the prefix is longer than {MAX_PREFIX_BYTES} bytes")

    def apply(self, index: int, kind: str, body: bytes) -> int:
        """Hides the changes that the purge covers, and returns the index of its entry."""
        purge = _decode(body)
        others = [earlier for earlier in self._changes.purges if not purge.includes(earlier)]
        self.index = index
        self._changes.set_purges((*others, purge))
        self._drop_events(purge)
        return index

    def _drop_events(self, purge: Purge) -> None:
        """Drops v2's events up to the last purged one. A watch from before it gets error 401."""
        store = self._store
        path = USER_KEYS_PREFIX.removesuffix(b"/") + purge.prefix
        events = (event for event in store.history.since(0) if event.index <= purge.v2_index)
        purged = [event.index for event in events if event.path.startswith(path)]
        if purged:
            # A snapshot derives the start of the event history from its first event, so at least
            # one event must remain.
            store.set(_MARKER, b"", now=purge.at)
            store.history = EventHistory(store.history.since(purged[-1] + 1))

    def freeze(self) -> Iterator[bytes]:
        """Returns the purges as one chunk of a snapshot.

        There is no chunk before the first purge.
        """
        return iter([encode((self.index, self._changes.purges))] if self.index else [])

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.index = 0
        self._changes.set_purges(())
        for chunk in chunks:
            self.index, purges = _decode_snapshot(chunk)
            self._changes.set_purges(purges)

    def digest(self) -> Iterator[str]:
        yield "".join(sha256(chunk).hexdigest() for chunk in self.freeze())

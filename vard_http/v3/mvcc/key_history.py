"""What was changed, when and by whom, and what was there before: enough to undo each change.

The store of v2 tells of each change as it is made. The rows of v3 say the same for as long as they
are there; when a compaction takes them away, what they said comes here.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, Protocol

import msgspec

from vard_http.v3.mvcc.keyvalue import fields_of
from vard_http.v3.mvcc.rows import Row

V2: Final = 2
V3: Final = 3

DEFAULT_EXCLUDED_PREFIXES: Final = (b"/registry/secrets/",)
"""The default of --history-exclude: where Kubernetes stores its Secrets."""


class Change(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """A change of `key`, which had the value `before` since revision `since`; None and 0: no value.

    `revision` is v3's, or v2's etcd index. `at` is when the change was asked for, in nanoseconds
    since 1970, `by` who did: USER@ADDRESS or an address; empty if the cluster itself did.
    """

    api: int
    revision: int
    at: int
    by: str
    action: str
    key: bytes
    since: int = 0
    before: bytes | None = None


class Purge(msgspec.Struct, array_like=True, frozen=True):
    """The removal of all changes of the keys that begin with `prefix`, up to one moment.

    That moment is `v2_index` in v2, `v3_revision` in v3, and `at` in nanoseconds since 1970. It is
    named in the command, so every member removes the same changes, whenever it applies it.
    """

    prefix: bytes
    v2_index: int
    v3_revision: int
    at: int

    def last(self, api: int) -> int:
        """The last revision of an API that is purged."""
        return self.v2_index if api == V2 else self.v3_revision

    def covers(self, change: Change) -> bool:
        """Whether `change` is purged."""
        return change.key.startswith(self.prefix) and change.revision <= self.last(change.api)

    def includes(self, other: "Purge") -> bool:
        """Whether this purges all that `other` does."""
        later = self.v2_index >= other.v2_index and self.v3_revision >= other.v3_revision
        return later and other.prefix.startswith(self.prefix)


Span = tuple[int, int]
"""Numbers of the first and the last of some hundred changes that are read at once."""


class KeyHistory(Protocol):
    """Where changes are kept, the latest ones as far as there is room."""

    purges: Sequence[Purge]
    """The changes that these cover are neither kept nor returned."""

    @property
    def is_enabled(self) -> bool:
        """Whether any are kept."""

    @property
    def size(self) -> int:
        """Bytes of all that are on disk."""

    @property
    def latest(self) -> int:
        """The time of the last one on disk; 0 if there is none."""

    def add(self, change: Change) -> None:
        """Keep a change."""

    def add_all(self, changes: Iterator[Change]) -> None:
        """Keep many, which are asked for as they are written, perhaps in another thread."""

    def resume(self, index: int) -> int:
        """Go on with v2's changes from `index` on; the last index whose changes are kept already.

        What a crash has left of the last one goes, if it is to come again.
        """

    def spans(self) -> Sequence[Span]:
        """All that are on disk, in their order."""

    def read(self, span: Span, api: int = 0, first: bytes = b"", end: bytes = b"") -> list[Change]:
        """Those of a span, the last first; with `api` only those of keys from `first` to `end`."""

    def replace(self, changes: Iterable[Sequence[Change]]) -> None:
        """Keep these in place of all."""


def changes_for_dropped_row(row: Row, old: Row) -> Iterator[Change]:
    """What is to be kept of v3's row `old`, which is dropped as `row` has followed on it."""
    fields, key = fields_of(old.kv), old.key
    if fields.created == old.revision:
        yield Change(V3, old.revision, old.at, old.by, "put", key)
    action = "delete" if row.deleted else "put"
    yield Change(V3, row.revision, row.at, row.by, action, key, old.revision, fields.value)

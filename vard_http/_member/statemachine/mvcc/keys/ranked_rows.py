"""A priority queue of deleted keys, from which they leave by rank, by directory or by age."""

import copy
from collections import Counter, OrderedDict
from collections.abc import Iterator, Sequence
from typing import Self

import msgspec

from vard_http._member.statemachine.mvcc.keys.key_index import Item
from vard_http._member.statemachine.mvcc.keys.stamps import DELETION, size_of


class DeletedRow(msgspec.Struct, order=True, gc=False):
    """Is the last value of a deleted key, or its deletion, which sorts right after that."""

    deleted_at: int
    key: bytes
    stamp: int
    item: Item
    created_at: int = 0
    deletion: int = 0
    """In RankedRows, a value also stands for the deletion with this stamp, which saves memory."""

    @property
    def revision(self) -> int:
        """A compaction at this revision has made the row unreadable."""
        return self.deleted_at + (self.stamp & DELETION)


def _rows_of(value: DeletedRow) -> list[DeletedRow]:
    if not value.deletion:
        return [value]
    return [value, DeletedRow(value.deleted_at, value.key, value.deletion, value.item)]


class RankedRows:
    """Holds up to two deletions of each key, as an application may recreate it before an undo.

    They leave together, because dropping the newer one would take the older with it.
    """

    def __init__(self) -> None:
        self._values: dict[int, dict[int, OrderedDict[bytes, DeletedRow]]] = {}
        """Has them by rank, directory and key, oldest first. No inner map is empty."""
        self._previous: dict[bytes, DeletedRow] = {}
        """Has the deletion before that one, for the keys that have two."""
        self._directory_bytes: Counter[int] = Counter()
        self._expired = 0
        self._expiring: list[tuple[int, int]] = []
        """These ranks and directories may have keys that were deleted up to `_expired`."""
        self.value_bytes = 0

    def __iter__(self) -> Iterator[DeletedRow]:
        for value in self._previous.values():
            yield from _rows_of(value)
        for directories in self._values.values():
            for values in directories.values():
                for value in values.values():
                    yield from _rows_of(value)

    def copy(self) -> Self:
        other = copy.copy(self)
        other._values = {
            rank: {directory: values.copy() for directory, values in directories.items()}
            for rank, directories in self._values.items()
        }
        other._previous = self._previous.copy()
        other._directory_bytes = self._directory_bytes.copy()
        other._expiring = self._expiring.copy()
        return other

    def bytes_in(self, directory: int) -> int:
        return self._directory_bytes[directory]

    def add(
        self, row: DeletedRow, directory: int, rank: int, *, keeps_previous: bool
    ) -> Sequence[DeletedRow]:
        """Adds a row, and returns those that it replaces, or itself if its value has left.

        A key keeps its highest rank, so that an undo does not make it look short-lived.
        """
        old_rank = self._find(directory, row.key)
        if row.stamp & DELETION:
            return [row] if old_rank is None else self._join(row, self._values[old_rank][directory])
        replaced = [] if old_rank is None else self._remove(old_rank, directory, row.key)
        if replaced and keeps_previous:
            self._previous[row.key] = replaced.pop()
            self._account(self._previous[row.key], directory, 1)
        directories = self._values.setdefault(max(rank, old_rank or 0), {})
        directories.setdefault(directory, OrderedDict())[row.key] = row
        self._account(row, directory, 1)
        return [old for value in replaced for old in _rows_of(value)]

    def _find(self, directory: int, key: bytes) -> int | None:
        """Returns the rank of a key, or None if it is not here."""
        for rank, directories in self._values.items():
            if key in directories.get(directory, ()):
                return rank
        return None

    @staticmethod
    def _join(deletion: DeletedRow, values: dict[bytes, DeletedRow]) -> Sequence[DeletedRow]:
        value = values[deletion.key]
        if value.deletion or value.stamp > deletion.stamp:
            return [deletion]  # It has removed another value of the key.
        values[deletion.key] = msgspec.structs.replace(value, deletion=deletion.stamp)
        return []

    def pop_lowest(self, directory: int | None = None) -> Sequence[DeletedRow]:
        """Removes the oldest key of the lowest rank, in the given directory or in any."""
        if directory is None:
            directory = next(iter(self._values[min(self._values)]))
        rank = min(rank for rank, directories in self._values.items() if directory in directories)
        return self._pop(rank, directory, next(iter(self._values[rank][directory])))

    def expire(self, revision: int) -> None:
        """Makes `pop_expired` find the keys that were deleted up to `revision`."""
        self._expired = revision
        self._expiring = [
            (rank, directory) for rank in self._values for directory in self._values[rank]
        ]

    def pop_expired(self) -> Sequence[DeletedRow]:
        """Removes one expired key, if there is any."""
        while self._expiring:
            rank, directory = self._expiring[-1]
            values = self._values.get(rank, {}).get(directory)
            if values and (oldest := next(iter(values.values()))).deleted_at <= self._expired:
                return self._pop(rank, directory, oldest.key)
            self._expiring.pop()
        return []

    def _pop(self, rank: int, directory: int, key: bytes) -> list[DeletedRow]:
        return [row for value in self._remove(rank, directory, key) for row in _rows_of(value)]

    def _remove(self, rank: int, directory: int, key: bytes) -> list[DeletedRow]:
        """Removes a key, and returns its one or two values, oldest first."""
        directories = self._values[rank]
        values = [self._previous.pop(key)] if key in self._previous else []
        values.append(directories[directory].pop(key))
        if not directories[directory]:
            del directories[directory]
        if not directories:
            del self._values[rank]
        for value in values:
            self._account(value, directory, -1)
        return values

    def _account(self, value: DeletedRow, directory: int, sign: int) -> None:
        size = sign * size_of(value.stamp)
        self._directory_bytes[directory] += size
        self.value_bytes += size

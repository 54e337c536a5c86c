"""Stores Raft snapshots as numbered chunks.

A snapshot is first staged and then written chunk by chunk. It is complete once its row in the table
`snapshot` records the number of chunks. After a restart, an incomplete snapshot is garbage.

A chunk's key consists of its snapshot's ID and its own number, 32 bits each, so the chunks of one
snapshot form a range of rows.
"""

import sqlite3
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec

from vard_http._storage import codec
from vard_http._storage.codec import blob_checksum, checksum, signed, unsigned
from vard_http._storage.database import Database
from vard_http._storage.errors import StorageError, damaged
from vard_http.raft.messages import SnapshotMeta

CHUNKS_PER_RELEASE = 16
"""One call of `Snapshots.release` deletes at most this many chunks by default."""

_CHUNK_NUMBER_BITS = 32

_INSERT = "INSERT OR REPLACE INTO snapshot VALUES (?, ?, ?, ?, ?, ?)"


@dataclass(slots=True, eq=False)
class Snapshot:
    """Describes a snapshot in the database. `chunks` counts the chunks stored so far."""

    id: int
    meta: SnapshotMeta
    chunks: int = 0

    @property
    def keys(self) -> range:
        """Returns the IDs of its rows in the table `snapshot_chunk`."""
        return range(_key(self.id, 0), _key(self.id, self.chunks))


def _key(snapshot_id: int, number: int) -> int:
    return snapshot_id << _CHUNK_NUMBER_BITS | number


def _row(snapshot: Snapshot, *, complete: bool) -> tuple[object, ...]:
    """Returns the parameters of `_INSERT`. The chunk count of an incomplete snapshot is NULL."""
    meta = snapshot.meta
    configuration = codec.encode(meta.configuration)
    chunks = snapshot.chunks if complete else None
    crc = checksum(snapshot.id, meta.index, meta.term, configuration, chunks)
    return (snapshot.id, meta.index, signed(meta.term), configuration, chunks, crc)


def is_intact(row: tuple[Any, ...]) -> bool:
    """Verifies a row of the table `snapshot`."""
    id, position, term, configuration, chunks, crc = row
    return bool(checksum(id, position, unsigned(term), configuration, chunks) == crc)


def intact_chunks(database: Database) -> dict[int, list[bytes]]:
    """Returns all chunks that pass their checksum, in order, by the ID of their snapshot."""
    chunks: dict[int, list[bytes]] = {}
    for key, data, crc in database.query("SELECT * FROM snapshot_chunk WHERE id > 0 ORDER BY id"):
        if blob_checksum(key, 0, data) == crc:
            chunks.setdefault(key >> _CHUNK_NUMBER_BITS, []).append(data)
    return chunks


class Snapshots:
    """Tracks the current snapshot, older ones that are still being sent, and staged ones."""

    def __init__(self, database: Database) -> None:
        """Loads the newest complete snapshot. All others in the database are garbage."""
        self._database = database
        self._complete: dict[int, Snapshot] = {}
        self._staged: list[Snapshot] = []
        self._next_id = 1
        self.current: Snapshot | None = None
        for row in database.query("SELECT * FROM snapshot ORDER BY id"):
            self._load(row)

    def _load(self, row: tuple[Any, ...]) -> None:
        id, position, term, configuration, chunks, _ = row
        if not is_intact(row):
            raise self._damaged(f"the record of the snapshot at {position} fails its checksum")
        self._next_id = id + 1
        if chunks is None or (self.current is not None and position <= self.current.meta.index):
            return
        try:
            meta = SnapshotMeta(position, unsigned(term), codec.decode_configuration(configuration))
        except (msgspec.DecodeError, RecursionError) as error:
            raise self._damaged(f"the snapshot at {position} is unreadable: {error}") from error
        self.current = Snapshot(id, meta, chunks)
        self._complete = {position: self.current}

    def check(self) -> None:
        """Raises StorageError if the current snapshot lacks a chunk, without reading any."""
        if self.current is None:
            return
        bounds = (_key(self.current.id, 0), _key(self.current.id + 1, 0))
        sql = "SELECT count(*), max(id) FROM snapshot_chunk WHERE id >= ? AND id < ?"
        count, last = self._database.query(sql, bounds)[0]
        expected = self.current.chunks
        if count != expected or (expected and last != _key(self.current.id, expected - 1)):
            raise self._damaged(
                f"the snapshot at {self.current.meta.index} has {count} of {expected} chunks"
            )

    def stage(self, meta: SnapshotMeta) -> Snapshot:
        """Starts a snapshot, which has no effect until it is made current. It writes nothing."""
        snapshot = Snapshot(self._next_id, meta)
        self._next_id += 1
        self._staged.append(snapshot)
        return snapshot

    def write(self, snapshot: Snapshot, *chunks: bytes) -> None:
        """Durably appends chunks to a staged snapshot."""
        with self._database.transaction() as connection:
            self.add_chunks(connection, snapshot, chunks)

    def add_chunks(
        self, connection: sqlite3.Connection, snapshot: Snapshot, chunks: Sequence[bytes]
    ) -> None:
        """Appends chunks to a staged snapshot in the caller's transaction."""
        self.require_staged(snapshot)
        self._database.on_rollback(partial(setattr, snapshot, "chunks", snapshot.chunks))
        if not snapshot.chunks:
            connection.execute(_INSERT, _row(snapshot, complete=False))
        for data in chunks:
            key = _key(snapshot.id, snapshot.chunks)
            row = (key, data, blob_checksum(key, 0, data))
            connection.execute("INSERT INTO snapshot_chunk VALUES (?, ?, ?)", row)
            self._database.count_written(len(data))
            snapshot.chunks += 1

    def mark_complete(self, connection: sqlite3.Connection, snapshot: Snapshot) -> None:
        """Completes a snapshot in the caller's transaction. `make_current` must follow."""
        self.require_staged(snapshot)
        if self.current is not None and snapshot.meta.index <= self.current.meta.index:
            raise ValueError(f"the snapshot at {self.current.meta.index} is not older")
        connection.execute(_INSERT, _row(snapshot, complete=True))

    def make_current(self, snapshot: Snapshot) -> None:
        """Updates the state in memory after `mark_complete` has been committed."""
        self._staged.remove(snapshot)
        self._complete[snapshot.meta.index] = snapshot
        self.current = snapshot

    def require_staged(self, snapshot: Snapshot) -> None:
        """Raises ValueError unless the snapshot can still be written."""
        if snapshot not in self._staged:
            raise ValueError(f"the snapshot at {snapshot.meta.index} was finished or abandoned")

    def discard(self, snapshot: Snapshot) -> None:
        """Abandons a staged snapshot. `release` deletes its chunks later."""
        if snapshot in self._staged:
            self._staged.remove(snapshot)

    def chunk_count(self, index: int) -> int | None:
        """Returns the number of chunks of the snapshot at `index`, or None if there is none."""
        snapshot = self._complete.get(index)
        return None if snapshot is None else snapshot.chunks

    def chunk(self, index: int, number: int) -> bytes | None:
        """Returns chunk `number`, counted from 0, or None if there is no such snapshot or chunk."""
        snapshot = self._complete.get(index)
        if snapshot is None or not 0 <= number < snapshot.chunks:
            return None
        key = _key(snapshot.id, number)
        rows = self._database.query("SELECT data, crc FROM snapshot_chunk WHERE id = ?", (key,))
        if not rows:
            raise self._damaged(f"chunk {number} of the snapshot at {index} is missing")
        row: tuple[bytes, int] = rows[0]
        data, crc = row
        if blob_checksum(key, 0, data) != crc:
            raise self._damaged(f"chunk {number} of the snapshot at {index} fails its checksum")
        return data

    def read(self, meta: SnapshotMeta) -> Iterator[bytes]:
        """Yields a snapshot's chunks in order. Raises ValueError if there is no such snapshot."""
        snapshot = self._complete.get(meta.index)
        if snapshot is None or snapshot.meta != meta:
            raise ValueError(f"there is no snapshot {meta}")
        for number in range(snapshot.chunks):
            data = self.chunk(meta.index, number)
            if data is None:
                raise ValueError(f"the snapshot at {meta.index} was released while it was read")
            yield data

    def release(self, keep: Collection[int] = (), limit: int = CHUNKS_PER_RELEASE) -> bool:
        """Deletes at most `limit` chunks of garbage, and returns whether more remain.

        Every snapshot is garbage except the current one, those at the indexes in `keep`, and staged
        ones.
        """
        for index, snapshot in list(self._complete.items()):
            if snapshot is not self.current and index not in keep:
                if snapshot.chunks > limit:
                    # Mark it incomplete first, so that no complete snapshot ever lacks a chunk.
                    with self._database.transaction() as connection:
                        connection.execute(_INSERT, _row(snapshot, complete=False))
                del self._complete[index]
        live = {snapshot.id for snapshot in (*self._complete.values(), *self._staged)}
        rows = self._database.query("SELECT id FROM snapshot ORDER BY id")
        garbage = [id for (id,) in rows if id not in live]
        if not garbage:
            return False
        return self._drop(garbage[0], limit) or len(garbage) > 1

    def _drop(self, id: int, limit: int) -> bool:
        """Deletes up to `limit` chunks, and returns whether more remain.

        The snapshot itself is deleted after its last chunk.
        """
        sql = "SELECT id FROM snapshot_chunk WHERE id >= ? AND id < ? ORDER BY id LIMIT ?"
        chunks = self._database.query(sql, (_key(id, 0), _key(id + 1, 0), limit + 1))
        more = len(chunks) > limit
        with self._database.transaction() as connection:
            connection.executemany("DELETE FROM snapshot_chunk WHERE id = ?", chunks[:limit])
            if not more:
                connection.execute("DELETE FROM snapshot WHERE id = ?", (id,))
        return more

    def _damaged(self, what: str) -> StorageError:
        return damaged(self._database.path, what)

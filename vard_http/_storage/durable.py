"""Defines what a member recovers at startup, and reads and writes its hard state."""

import msgspec

from vard_http._storage import codec
from vard_http._storage.database import Database
from vard_http._storage.errors import damaged
from vard_http.raft.messages import Entry, HardState, SnapshotMeta


class Identity(msgspec.Struct, frozen=True):
    """Identifies the member that owns a data directory. Both IDs are unsigned 64-bit integers."""

    cluster_id: int
    node_id: int
    name: str

    def __str__(self) -> str:
        return f"member {self.node_id:x} ({self.name!r}) of cluster {self.cluster_id:x}"


class Durable(msgspec.Struct, frozen=True):
    """Holds the Raft state that was durable when the process last stopped.

    `entries` is the whole stored log, without gaps. It may start before the snapshot's last index,
    but never later than the index that follows it.
    """

    hard_state: HardState
    snapshot: SnapshotMeta | None
    entries: list[Entry]


INSERT_HARD_STATE = "INSERT OR REPLACE INTO hard_state VALUES (1, ?, ?, ?, ?)"


def hard_state_row(state: HardState) -> tuple[int, int, int, int]:
    """Returns the parameters of `INSERT_HARD_STATE`."""
    crc = codec.checksum(state.term, state.vote, state.commit)
    return codec.signed(state.term), codec.signed(state.vote), state.commit, crc


def read_hard_state(database: Database) -> HardState:
    """Returns the stored hard state. Raises StorageError if it is missing or damaged."""
    rows = database.query("SELECT term, vote, commit_index, crc FROM hard_state")
    if len(rows) != 1:
        raise damaged(database.path, "its hard state (term and vote) is missing")
    term, vote, commit, crc = rows[0]
    state = HardState(codec.unsigned(term), codec.unsigned(vote), commit)
    if codec.checksum(state.term, state.vote, state.commit) != crc:
        raise damaged(database.path, "its hard state fails its checksum")
    return state

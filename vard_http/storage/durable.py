"""What a member finds at its start: whose data it is, and its hard state."""

import msgspec

from vard_http.raft.messages import Entry, HardState, SnapshotMeta
from vard_http.storage import codec
from vard_http.storage.database import Database
from vard_http.storage.errors import damaged


class Identity(msgspec.Struct, frozen=True):
    """Whose data it is; both ids are unsigned 64-bit integers."""

    cluster_id: int
    node_id: int
    name: str

    def __str__(self) -> str:
        return f"member {self.node_id:x} ({self.name!r}) of cluster {self.cluster_id:x}"


class Durable(msgspec.Struct, frozen=True):
    """What was durable when the process last stopped.

    `entries` are all those kept, without a gap up to the end of the log. The first may lie before
    the end of the snapshot, but never after the position that follows it.
    """

    hard_state: HardState
    snapshot: SnapshotMeta | None
    entries: list[Entry]


INSERT_HARD_STATE = "INSERT OR REPLACE INTO hard_state VALUES (1, ?, ?, ?, ?)"


def hard_state_row(state: HardState) -> tuple[int, int, int, int]:
    """The columns of `INSERT_HARD_STATE`."""
    crc = codec.checksum(state.term, state.vote, state.commit)
    return codec.signed(state.term), codec.signed(state.vote), state.commit, crc


def read_hard_state(database: Database) -> HardState:
    """Raises StorageError if it is missing or damaged."""
    rows = database.query("SELECT term, vote, commit_index, crc FROM hard_state")
    if len(rows) != 1:
        raise damaged(database.path, "its hard state (term and vote) is missing")
    term, vote, commit, crc = rows[0]
    state = HardState(codec.unsigned(term), codec.unsigned(vote), commit)
    if codec.checksum(state.term, state.vote, state.commit) != crc:
        raise damaged(database.path, "its hard state fails its checksum")
    return state

"""`Machine`, the interface between the Raft loop and the replicated state.

The loop (`_replica/cycle/loop.py`) treats commands and outcomes as opaque. A command is anything
that the machine can encode and apply, and an outcome is whatever the machine returns for the
proposer.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, Protocol

import msgspec

from vard_http._statemachine.key_history import Change as KeyChange
from vard_http._statemachine.mvcc.keys.rows import Rows
from vard_http.raft import CONFIGURATION, NORMAL, Change, Entry, decode_data

REQUEST_NUMBER_BYTES = 8
"""A log entry starts with a request number of this size, by which its proposer recognizes it."""

MORE_DUE: Final = object()
"""This outcome means that another command is due right away; see `Machine.due_commands`."""

UNFINISHED: Final = object()
"""`Machine.apply` returns this until it has applied the last slice of a long command."""


class MemberRecord(msgspec.Struct, frozen=True):
    """Describes one server. `name` and `client_urls` are empty until its first start.

    A `learner` receives the log but has no vote until it is promoted. `commands` lists the command
    kinds that the member supports in addition to v2's commands.
    """

    id: int
    peer_urls: tuple[str, ...]
    name: str = ""
    client_urls: tuple[str, ...] = ()
    commands: frozenset[str] = frozenset()
    learner: bool = False
    first_run: int = 0
    """`IncarnationClaim.first_run` of the process that has published last."""

    @property
    def has_started(self) -> bool:
        return bool(self.name)


class Cluster(msgspec.Struct, frozen=True):
    """Holds the members by id, the ids of removed members, and the cluster version.

    `version` is None until the leader has set it. `changed_at` increases with every membership
    change, and identifies the same membership on all members.
    """

    members: Mapping[int, MemberRecord] = {}
    removed: frozenset[int] = frozenset()
    version: str | None = None
    changed_at: int = 0

    @property
    def voters(self) -> Sequence[MemberRecord]:
        """Returns the members that are not learners."""
        return [member for member in self.members.values() if not member.learner]


class ChangeContext(msgspec.Struct, array_like=True, frozen=True):
    """The application data attached to a Raft configuration change.

    `peer_urls` is empty for a removal. `basis` is the `Cluster.changed_at` against which the change
    was validated. `request_id` lets the proposer recognize the change. `learner` is true if the
    member must not be promoted automatically.
    """

    peer_urls: tuple[str, ...] = ()
    basis: int = 0
    request_id: int = 0
    learner: bool = False


encode_change_context = msgspec.msgpack.Encoder().encode
decode_change_context = msgspec.msgpack.Decoder(ChangeContext).decode


class UnknownCommand(Exception):
    """The cluster uses a command that this version lacks. The message names the version needed."""


class UnsupportedByCluster(ValueError):
    """Some member does not support this kind of command yet, so it must not enter the log."""


class Staging(Protocol):
    """Holds new persistent state beside the current one, which stays wherever it gets none."""

    def replace_rows(self) -> Rows:
        """Returns empty rows that are to replace the v3 store's.

        A full disk may fail it. The restoration must then accept the same chunk again.
        """

    def add_history(self, changes: Sequence[KeyChange]) -> None:
        """Appends to the changes that are to replace v2's key history."""


class Restoration(Protocol):
    """Builds a state from a snapshot's chunks, while the machine keeps serving its current one.

    No step takes longer for a larger snapshot. All but `adopt` may run in the storage thread.
    """

    def add(self, chunk: bytes) -> None:
        """Takes the next chunk. It raises like `Machine.restore`."""

    def finish(self) -> None:
        """Checks that the snapshot is complete, and passes the rest of it to the staging."""

    def adopt(self) -> None:
        """Switches the machine to the new state, after the staging has been committed."""

    def abandon(self) -> None:
        """Lets the machine free what has been built."""


class Machine(Protocol):
    """A deterministic state: the same entries in the same order give the same result.

    It never reads a clock or a random source. Times are arguments, in nanoseconds since 1970.
    """

    @property
    def cluster(self) -> Cluster:
        """Returns the membership. Every change replaces the object."""

    @property
    def stored_bytes(self) -> int:
        """Returns the size of the stored data, as the quota counts it."""

    @property
    def snapshot_bytes(self) -> int:
        """Returns the approximate size of the chunks of `freeze` and `freeze_persistent`."""

    @property
    def transfer_bytes(self) -> int:
        """Works like `snapshot_bytes`, but is closer and takes longer to compute."""

    @property
    def own_snapshot_bytes(self) -> int:
        """Returns the approximate size of the chunks of `freeze` alone."""

    def encode(self, command: Any) -> bytes:
        """Encodes `command` for the log. Raises UnsupportedByCluster."""

    def decode(self, data: bytes) -> Any:
        """Decodes the command of an entry. Raises UnknownCommand, or ValueError if invalid."""

    def check(self, data: bytes) -> None:
        """Validates a command that a peer has forwarded. It raises like `encode` and `decode`."""

    def apply(self, index: int, command: Any) -> Any:
        """Applies the command of entry `index` and returns its outcome, even if that is an error.

        UNFINISHED means that only a slice was applied. The next call must have the same arguments.
        """

    def reconfigure(self, index: int, change: Change) -> None:
        """Applies a membership change."""

    def publish_command(self, now: int, me: int, name: str, client_urls: Iterable[str]) -> Any:
        """Returns the command with which a starting member publishes its name and client URLs."""

    def due_commands(self, now: int, leader_seconds: float) -> Iterable[Any]:
        """Returns the commands that the leader must propose at `now`, such as key expiry.

        `now` is 0 while the time is unknown. The leader has been in office for `leader_seconds`. It
        calls this method again immediately if one of the commands has the outcome MORE_DUE.
        """

    def freeze(self) -> Iterator[bytes]:
        """Returns a snapshot of the state at the time of this call, as lazily generated chunks.

        Entries may be applied while the chunks are read. The state that `freeze_persistent` covers
        is left out.
        """

    def freeze_persistent(self) -> Iterator[bytes]:
        """Works like `freeze`, for the state that is on disk before the log is compacted.

        Local snapshots do not need this state, but followers and backups do. Its chunks may follow
        those of an earlier `freeze`, because it skips the entries that it already covers.
        """

    def is_persistent_chunk(self, chunk: bytes) -> bool:
        """Returns whether `chunk` came from `freeze_persistent`."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the state with the snapshot in `chunks`. Raises UnknownCommand or ValueError.

        The persistent state is preserved if it is newer, or if the chunks do not include any.
        """

    def begin_restore(self, staging: Staging) -> Restoration:
        """Works like `restore` for a running member, whose chunks arrive one by one."""

    def sweep(self) -> bool:
        """Does a little deferred work, such as freeing memory, and returns whether more remains."""

    def digest(self) -> str:
        """Returns a hash of the state, which is equal on members that applied the same entries."""


def replay(machine: Machine, entry: Entry) -> None:
    """Applies `entry` completely to `machine`, and discards the outcome."""
    if entry.kind == NORMAL:
        command = machine.decode(entry.data[REQUEST_NUMBER_BYTES:])
        while machine.apply(entry.index, command) is UNFINISHED:
            pass
    elif entry.kind == CONFIGURATION:
        machine.reconfigure(entry.index, decode_data(entry.data).change)

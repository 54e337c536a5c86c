"""What the members replicate, as the turn sees it: commands go in, outcomes come out.

The turn (`replica/loop.py`) looks into neither. To it a command is what the machine can encode for
the log and apply, an outcome what whoever proposed the command is told.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, Protocol, TypeVar

import msgspec

from vard_http.raft import CONFIGURATION, NORMAL, Change, Entry, decode_data

REQUEST_NUMBER_BYTES = 8
"""What an entry of the log has before its command: the number its proposer knows it by."""

MORE_DUE: Final = object()
"""The outcome of a command that was due, if there is more: see `Machine.due`."""

UNFINISHED: Final = object()
"""What `Machine.apply` gives until a long command is carried out."""


class Member(msgspec.Struct, frozen=True):
    """One server; without `name` and `client_urls` it has not started yet.

    A `learner` has the log, but no vote until it is promoted.

    `commands` are the kinds of commands that it knows beside those that every version does.
    """

    id: int
    peer_urls: tuple[str, ...]
    name: str = ""
    client_urls: tuple[str, ...] = ()
    commands: frozenset[str] = frozenset()
    learner: bool = False


class Cluster(msgspec.Struct, frozen=True):
    """The members by id, the ids of removed ones, and the agreed version (None: not yet).

    `changed_at` grows with each change of members; it tells one state of the membership from
    another on all servers alike.
    """

    members: Mapping[int, Member] = {}
    removed: frozenset[int] = frozenset()
    version: str | None = None
    changed_at: int = 0

    @property
    def voters(self) -> Sequence[Member]:
        """All but the learners."""
        return [member for member in self.members.values() if not member.learner]


class ChangeContext(msgspec.Struct, array_like=True, frozen=True):
    """The context of a change of configuration: the member's peer URLs (none for a removal).

    `basis` is the `changed_at` on which it was decided, `number` what its requester knows it by,
    `learner` whether it shall have no vote for now.
    """

    peer_urls: tuple[str, ...] = ()
    basis: int = 0
    request_id: int = 0
    learner: bool = False


encode_change_context = msgspec.msgpack.Encoder().encode
decode_change_context = msgspec.msgpack.Decoder(ChangeContext).decode


class UnknownCommand(Exception):
    """The cluster has decided on what this version does not know; the message says which does."""


class UnsupportedByCluster(ValueError):
    """Some member does not know this kind of command yet, so it must not get into the log."""


class Machine(Protocol):
    """A replicated state. Members that apply the same entries in the same order are the same.

    Nothing in it reads a clock or draws lots: times are arguments, nanoseconds since 1970.
    """

    @property
    def cluster(self) -> Cluster:
        """Who the members are; another object after each change."""

    @property
    def stored_bytes(self) -> int:
        """What is stored, as the quota counts it."""

    @property
    def snapshot_bytes(self) -> int:
        """About what the chunks of `freeze` and `freeze_persistent` would take."""

    @property
    def own_snapshot_bytes(self) -> int:
        """About what the chunks of `freeze` alone would take."""

    def encode(self, command: Any) -> bytes:
        """`command` for the log. Raises NotYetKnown."""

    def decode(self, data: bytes) -> Any:
        """The command in an entry. Raises UnknownCommand, and ValueError for what is none."""

    def check(self, data: bytes) -> None:
        """Whether a leader may append what another member proposes. Raises as both above."""

    def apply(self, index: int, command: Any) -> Any:
        """Carry out the command of entry `index`; what is refused has an outcome, too.

        UNFINISHED means that a slice of it is done: the next call has to be the same one.
        """

    def reconfigure(self, index: int, change: Change) -> None:
        """Note a change of members."""

    def publish_command(self, now: int, me: int, name: str, client_urls: Iterable[str]) -> Any:
        """The command by which a member that starts tells the others of itself."""

    def due_commands(self, now: int, leader_seconds: float) -> Iterable[Any]:
        """What the leader is to propose at `now`, by its clock; it has led for `leader_seconds`
        seconds.

        After an outcome of MORE_DUE it is asked again at once.
        """

    def freeze(self) -> Iterator[bytes]:
        """The state at the moment of this call, in chunks that are made as they are asked for.

        Entries may be applied meanwhile. What `freeze_persistent` has is left out.
        """

    def freeze_persistent(self) -> Iterator[bytes]:
        """As `freeze`: the state that is on disk by itself when the log before a snapshot goes.

        It may follow on the chunks of an earlier `freeze`: it passes over entries that it has.
        """

    def is_persistent_chunk(self, chunk: bytes) -> bool:
        """Whether a chunk is one of `freeze_persistent`."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Take the state that was frozen as `chunks`. Raises UnknownCommand, and ValueError.

        What is on disk by itself stays if it is further, or if the chunks have nothing of it.
        """

    def sweep(self) -> bool:
        """Do a little of what can wait, such as giving memory back; whether there is more."""

    def digest(self) -> str:
        """A fingerprint of the state, the same on all members."""


M = TypeVar("M", bound=Machine, covariant=True)


def replay(machine: Machine, entry: Entry) -> None:
    """Have `machine` apply an entry that nobody waits for."""
    if entry.kind == NORMAL:
        command = machine.decode(entry.data[REQUEST_NUMBER_BYTES:])
        while machine.apply(entry.index, command) is UNFINISHED:
            pass
    elif entry.kind == CONFIGURATION:
        machine.reconfigure(entry.index, decode_data(entry.data).change)

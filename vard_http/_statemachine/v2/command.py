"""Defines the v2 commands that the Raft log holds, and applies them to a Store.

Commands are encoded as msgpack arrays, so their tags and the order of their fields are part of the
log format.
"""

from collections.abc import Callable, Mapping
from typing import Annotated, Final, final

import msgspec

from vard_http._statemachine.v2.event import Event
from vard_http._statemachine.v2.store import Store
from vard_http._statemachine.v2.tree import NODE_BYTES

type Path = Annotated[bytes, msgspec.Meta(min_length=1)]
type Index = Annotated[int, msgspec.Meta(ge=0)]


class CommandError(ValueError):
    """Raised for bytes that are not a valid encoded command."""


class _Timestamped(
    msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True
):
    """Gives every command the time of the proposer's clock, in nanoseconds since 1970."""

    now: int


class Set(_Timestamped, frozen=True, tag="set"):
    """Implements a PUT without conditions (v2 contract 5.1)."""

    path: Path
    value: bytes
    directory: bool = False
    expires: int | None = None
    refresh: bool = False


class Create(_Timestamped, frozen=True, tag="create"):
    """Implements a PUT with prevExist=false or, with `in_order`, a POST."""

    path: Path
    value: bytes
    directory: bool = False
    in_order: bool = False
    expires: int | None = None


class Update(_Timestamped, frozen=True, tag="update"):
    """Implements a PUT with prevExist=true and no other condition."""

    path: Path
    value: bytes
    expires: int | None = None
    refresh: bool = False


class CompareAndSwap(_Timestamped, frozen=True, tag="cas"):
    """Implements a PUT with prevValue or prevIndex."""

    path: Path
    value: bytes
    prev_value: bytes | None = None
    prev_index: Index = 0
    expires: int | None = None
    refresh: bool = False


class Delete(_Timestamped, frozen=True, tag="delete"):
    """Implements a DELETE without conditions."""

    path: Path
    directory: bool = False
    recursive: bool = False


class CompareAndDelete(_Timestamped, frozen=True, tag="cad"):
    """Implements a DELETE with prevValue or prevIndex."""

    path: Path
    prev_value: bytes | None = None
    prev_index: Index = 0


class QuorumGet(_Timestamped, frozen=True, tag="get"):
    """Implements a GET with quorum=true.

    It reads at its position in the log, and counts in the statistics of every member.
    """

    path: Path
    recursive: bool = False
    sorted: bool = False


@final
class Sync(_Timestamped, frozen=True, tag="sync"):
    """Deletes every node that has expired at `now`."""


type Command = Set | Create | Update | CompareAndSwap | Delete | CompareAndDelete | QuorumGet | Sync

_OPERATIONS: Final[Mapping[type[Command], Callable[..., Event]]] = {
    Set: Store.set,
    Create: Store.create,
    Update: Store.update,
    CompareAndSwap: Store.compare_and_swap,
    Delete: Store.delete,
    CompareAndDelete: Store.compare_and_delete,
    QuorumGet: Store.get,
}
"""Maps each command to its Store method. The fields after `now` are the arguments, in order."""

_UPDATES = (Set, Update, CompareAndSwap)

encode: Final[Callable[[Command], bytes]] = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(Command)


def decode(data: bytes) -> Command:
    """Decodes a command. Raises CommandError."""
    try:
        return require_absolute_path(_decoder.decode(data))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CommandError(f"not a command: {error}") from error


def require_absolute_path(command: Command) -> Command:
    """Returns `command`, or raises CommandError if its path is not absolute."""
    if type(command) is not Sync and command.path[:1] != b"/":
        raise CommandError("not a command: its path is not absolute")
    return command


def added_bytes(command: Command) -> int:
    """Returns how much `command` may add to Store.size.

    Deletes, reads and refreshes add nothing.
    """
    if (isinstance(command, _UPDATES) and not command.refresh) or isinstance(command, Create):
        return len(command.path) + len(command.value) + NODE_BYTES
    return 0


def apply(store: Store, command: Command) -> Event | None:
    """Applies `command` and returns its event, or None for a Sync. Raises StoreError."""
    if type(command) is Sync:
        store.delete_expired(command.now)
        return None
    now, *arguments = msgspec.structs.astuple(command)
    return _OPERATIONS[type(command)](store, *arguments, now=now)

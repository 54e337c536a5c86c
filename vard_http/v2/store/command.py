"""Replicated commands: what the log holds and how it is applied."""

from collections.abc import Callable, Mapping
from typing import Annotated, Final, TypeAlias, final

import msgspec

from vard_http.v2.store.event import Event
from vard_http.v2.store.store import Store
from vard_http.v2.store.tree import NODE_BYTES

Path: TypeAlias = Annotated[bytes, msgspec.Meta(min_length=1)]
Index: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]


class CommandError(ValueError):
    """Bytes that are not an encoded command."""


class _Timestamped(
    msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True
):
    """Every command carries the proposer's clock, in nanoseconds since 1970."""

    now: int


class Set(_Timestamped, frozen=True, tag="set"):
    """PUT without conditions (contract 5.1)."""

    path: Path
    value: bytes
    directory: bool = False
    expires: int | None = None
    refresh: bool = False


class Create(_Timestamped, frozen=True, tag="create"):
    """PUT with prevExist=false, and POST (`in_order`)."""

    path: Path
    value: bytes
    directory: bool = False
    in_order: bool = False
    expires: int | None = None


class Update(_Timestamped, frozen=True, tag="update"):
    """PUT with prevExist=true and no other condition."""

    path: Path
    value: bytes
    expires: int | None = None
    refresh: bool = False


class CompareAndSwap(_Timestamped, frozen=True, tag="cas"):
    """PUT with prevValue or prevIndex."""

    path: Path
    value: bytes
    prev_value: bytes | None = None
    prev_index: Index = 0
    expires: int | None = None
    refresh: bool = False


class Delete(_Timestamped, frozen=True, tag="delete"):
    """DELETE without conditions."""

    path: Path
    directory: bool = False
    recursive: bool = False


class CompareAndDelete(_Timestamped, frozen=True, tag="cad"):
    """DELETE with prevValue or prevIndex."""

    path: Path
    prev_value: bytes | None = None
    prev_index: Index = 0


class QuorumGet(_Timestamped, frozen=True, tag="get"):
    """GET with quorum=true: read where the log says, and counted on every member."""

    path: Path
    recursive: bool = False
    sorted: bool = False


@final
class Sync(_Timestamped, frozen=True, tag="sync"):
    """Expire everything that is due at `now`."""


Command: TypeAlias = (
    Set | Create | Update | CompareAndSwap | Delete | CompareAndDelete | QuorumGet | Sync
)

_OPERATIONS: Final[Mapping[type[Command], Callable[..., Event]]] = {
    Set: Store.set,
    Create: Store.create,
    Update: Store.update,
    CompareAndSwap: Store.compare_and_swap,
    Delete: Store.delete,
    CompareAndDelete: Store.compare_and_delete,
    QuorumGet: Store.get,
}
"""The methods of Store that carry them out; a command's fields are the arguments in order."""

_COMMANDS_THAT_ADD = (Set, Create, Update, CompareAndSwap)

encode: Final[Callable[[Command], bytes]] = msgspec.msgpack.Encoder().encode
_decoder: msgspec.msgpack.Decoder[Command] = msgspec.msgpack.Decoder(Command)


def decode(data: bytes) -> Command:
    """The command that was encoded as `data`. Raises CommandError."""
    try:
        return require_absolute_path(_decoder.decode(data))
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise CommandError(f"not a command: {error}") from error


def require_absolute_path(command: Command) -> Command:
    """Raises CommandError for one whose path no store could follow."""
    if type(command) is not Sync and command.path[:1] != b"/":
        raise CommandError("not a command: its path does not begin at the root")
    return command


def added_bytes(command: Command) -> int:
    """What `command` may add to Store.size. Deletes, reads and refreshes add nothing."""
    if not isinstance(command, _COMMANDS_THAT_ADD) or getattr(command, "refresh", False):
        return 0
    return len(command.path) + len(command.value) + NODE_BYTES


def apply(store: Store, command: Command) -> Event | None:
    """Carry out `command`; the event that answers it, if there is one. Raises StoreError."""
    if type(command) is Sync:
        store.delete_expired(command.now)
        return None
    now, *arguments = msgspec.structs.astuple(command)
    return _OPERATIONS[type(command)](store, *arguments, now=now)

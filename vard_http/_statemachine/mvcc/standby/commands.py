"""The log commands through which a standby's leader copies its source.

A command with `after` takes effect only if the store is at that revision. So one that has timed
out, and is committed after all, cannot be applied twice.
"""

from itertools import pairwise
from typing import Annotated, Final

import msgspec

from vard_http._protobuf.administration import Role, User
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.keys.keyvalue import encode_deletion, encode_kv
from vard_http._statemachine.mvcc.lease.leases import MAX_TTL_SECONDS
from vard_http._statemachine.mvcc.standby.state import StandbyState

KIND_STANDBY: Final = "standby 0.8.0"
KIND_STANDBY_STATE: Final = "standby state 0.9.0"
"""A `SetState` whose state may have the fields that KIND_STANDBY lacks."""

type _Count = Annotated[int, msgspec.Meta(ge=0, le=(1 << 63) - 1)]
type _Int64 = Annotated[int, msgspec.Meta(ge=-(1 << 63), le=(1 << 63) - 1)]
type _Ttl = Annotated[int, msgspec.Meta(ge=0, le=MAX_TTL_SECONDS)]


class Change(msgspec.Struct, gc=False, omit_defaults=True):
    """A put, or with version 0 a deletion. _storage/values.py finds `value` by its name."""

    key: Annotated[bytes, msgspec.Meta(min_length=1)]
    revision: _Count
    position: _Count = 0
    created: _Count = 0
    version: _Count = 0
    lease: _Int64 = 0
    value: bytes = b""

    @property
    def kv(self) -> bytes:
        if not self.version:
            return encode_deletion(self.key)
        return encode_kv(
            self.key, self.created, self.revision, self.version, self.value, self.lease
        )


class Append(msgspec.Struct, tag="append"):
    """Applies whole, consecutive revisions."""

    after: _Count
    at_ns: _Count
    changes: list[Change]
    lag_ns: _Count = 0
    """The source made the changes at most this long before `at_ns`. It is 0 if that is unknown.

    It only describes the rows. Entries from before 0.13 lack it, which leaves their lag unknown.
    """


class Stage(msgspec.Struct, tag="stage"):
    """Stores rows that stay invisible until `Commit`. `offset` rows must be staged already."""

    after: _Count
    offset: _Count
    at_ns: _Count
    changes: list[Change]
    lag_ns: _Count = 0
    """It has the same meaning as in `Append`."""


class Commit(msgspec.Struct, tag="commit"):
    """Makes all `count` staged rows visible at once, as the state at `revision`."""

    after: _Count
    count: _Count
    revision: _Count
    compacted: _Int64 = -1
    bumped_to: _Count = 0


class Discard(msgspec.Struct, tag="discard"):
    """Deletes the staged rows."""


class Compact(msgspec.Struct, tag="compact"):
    revision: _Count


class SetLeases(msgspec.Struct, tag="leases"):
    """Grants leases, changes their TTLs, and removes those that have ended.

    It never deletes a key: a lease in `ended` stays until the source's events have emptied it.
    """

    ttls: dict[_Int64, _Ttl] = {}
    ended: list[_Int64] = []


class SetAccounts(msgspec.Struct, tag="accounts"):
    """Replaces all users and roles, which are in etcd's encoding."""

    enabled: bool
    revision: _Count
    users: list[bytes]
    roles: list[bytes]


class SetState(msgspec.Struct, tag="state"):
    """Records `state`. It makes a cluster a standby only if that is empty, or has this `fence`."""

    state: StandbyState
    fence: int = 0


class Promote(msgspec.Struct, tag="promote"):
    """Turns a standby into a cluster that accepts writes.

    `serial` is that of the current state. With `bump_to`, the store is compacted there.
    """

    after: _Count
    serial: int
    bump_to: _Count = 0


type Command = (
    Append | Stage | Commit | Discard | Compact | SetLeases | SetAccounts | SetState | Promote
)

encode_standby_command: Final = msgspec.msgpack.Encoder().encode
_decoder: Final = msgspec.msgpack.Decoder(Command)


def decode_standby_command(body: bytes) -> Command:
    """Raises ValueError if the command could not be applied."""
    try:
        command: Command = _decoder.decode(body)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(f"not a command of a standby: {error}") from error
    if isinstance(command, Append | Stage):
        revisions = [command.after + 1, *(change.revision for change in command.changes)]
        if any(earlier > later for earlier, later in pairwise(revisions)):
            raise ValueError("the changes are out of order")
    elif isinstance(command, SetAccounts):
        for user in command.users:
            decode(User, user)
        for role in command.roles:
            decode(Role, role)
    return command

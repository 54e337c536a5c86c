"""Encodes, validates and applies the log commands that hold a single v3 request.

Most writes of clients share an entry instead (batches.py). `v3.backend.proposals` lists the rest.

A command holds the request in protobuf form, the time it was proposed and the client's address.
Every command has a kind, which determines the layout of its body:

| kind | body |
| --- | --- |
| KIND_V3 | a header (`_HEADER`), the client's address, the encoded request |
| KIND_ACCESS, KIND_BOUNDED | the length of a user name, the name, a KIND_V3 body |

The name of a kind is stored in the log and ends with the version that introduced it.
"""

import struct
from collections.abc import Callable
from typing import Any, Final, NamedTuple

from vard_http._protobuf import messages as pb
from vard_http._protobuf.administration import Session
from vard_http._protobuf.protobuf import DecodeError, Message, decode, encode
from vard_http._statemachine.key_history import author_of
from vard_http._statemachine.mvcc import validation
from vard_http._statemachine.mvcc.auth.auth_store import AUTH_WRITE_REQUESTS
from vard_http._statemachine.mvcc.errors import (
    CORRUPT,
    NO_SPACE,
    NOT_FOR_LEARNERS,
    TOO_MANY_OPERATIONS,
    StatusError,
)
from vard_http._statemachine.mvcc.log import old_limits
from vard_http._statemachine.mvcc.reads.pending import PendingResponse
from vard_http._statemachine.mvcc.store import MvccStore

KIND_V3: Final = "v3 0.3.0"
"""A command of this kind holds one request without a user."""

KIND_ACCESS: Final = "access 0.3.0"
"""A command of this kind holds a request made by a user, or one that concerns auth or alarms.

A cluster whose members all support this kind also supports permanent learners.
"""

KIND_BOUNDED: Final = "bounded 0.6.0"
"""Like KIND_ACCESS, for a Txn that is rejected at apply if it reads too many values."""

_USER_LENGTH_BYTES: Final = 4

_HEADER: Final = struct.Struct(">BQB")
"""It holds the operation number, the time in nanoseconds since 1970, and the address length."""

_MAX_ADDRESS_BYTES: Final = 255

Response = Message | PendingResponse

Outcome = Response | StatusError


class _Operation(NamedTuple):
    """Describes one request type. `apply` must handle every request that `check` accepts."""

    number: int
    request: type[Message]
    apply: Callable[[MvccStore, Any], Response | None]
    check: Callable[[Any], None]


def _check_txn(request: pb.TxnRequest) -> None:
    """Checks a Txn without --max-txn-ops, which only the member that received it enforces."""
    if validation.check_txn(request, old_limits.MAX_OPERATIONS) > old_limits.MAX_OPERATIONS:
        raise TOO_MANY_OPERATIONS.error()


def _apply_txn(store: MvccStore, request: pb.TxnRequest) -> Response:
    old_limits.check_ranges(store.revisions, request, old_limits.MAX_KEYS)
    return store.txn(request)


def _no_check(_: Message) -> None:
    """Accepts every request, because every request of this type can be applied."""


# The numbers are part of the log format.
_OPERATIONS: Final = (
    _Operation(1, pb.PutRequest, MvccStore.put, validation.check_put),
    _Operation(2, pb.DeleteRangeRequest, MvccStore.delete_range, validation.check_delete),
    _Operation(3, pb.TxnRequest, _apply_txn, _check_txn),
    _Operation(4, pb.CompactionRequest, MvccStore.compact, _no_check),
    _Operation(5, pb.LeaseGrantRequest, MvccStore.grant, validation.check_grant),
    _Operation(6, pb.LeaseRevokeRequest, MvccStore.revoke, _no_check),
    _Operation(15, pb.AlarmRequest, MvccStore.alarm, _no_check),
    *(
        _Operation(number, request, MvccStore.execute_auth, _no_check)
        for number, request in AUTH_WRITE_REQUESTS.items()
    ),
)

AUTH_AND_ALARM_REQUESTS: Final = frozenset((pb.AlarmRequest, *AUTH_WRITE_REQUESTS.values()))
"""Commands for these requests always have the kind KIND_ACCESS."""

_BY_NUMBER: Final = {operation.number: operation for operation in _OPERATIONS}
BY_REQUEST: Final = {operation.request: operation for operation in _OPERATIONS}


def encode_command(request: Message, now: int, by: str) -> bytes:
    """Returns the KIND_V3 body for `request`.

    `now` is in nanoseconds since 1970. `by` is the client's address, or empty for a command that
    the cluster itself proposes.
    """
    address = by.encode("utf-8", "surrogateescape")[:_MAX_ADDRESS_BYTES]
    header = _HEADER.pack(BY_REQUEST[type(request)].number, now, len(address))
    return header + address + encode(request)


def encode_user_command(user: str, body: bytes) -> bytes:
    """Prefixes `body` with the user to authorize when it is applied. An empty name is anonymous."""
    name = user.encode("utf-8", "surrogateescape")
    return len(name).to_bytes(_USER_LENGTH_BYTES, "big") + name + body


def split_user_command(body: bytes) -> tuple[str, bytes]:
    """Returns the user name and the inner body of a KIND_ACCESS body. Raises DecodeError."""
    end = _USER_LENGTH_BYTES + int.from_bytes(body[:_USER_LENGTH_BYTES], "big")
    if len(body) < end:
        raise DecodeError("the command's user name is truncated")
    return body[_USER_LENGTH_BYTES:end].decode("utf-8", "surrogateescape"), body[end:]


def request_size(body: bytes) -> int:
    """Returns the size in bytes of the client's request in a KIND_V3 body."""
    _, _, address_length = _HEADER.unpack_from(body)
    return len(body) - _HEADER.size - int(address_length)


def proposal_time(body: bytes, kind: str) -> int:
    """Returns when a command was proposed, in nanoseconds since 1970."""
    if kind != KIND_V3:
        _, body = split_user_command(body)
    _, proposed_at, _ = _HEADER.unpack_from(body)
    return int(proposed_at)


def request_and_author(body: bytes, kind: str) -> tuple[Message, str]:
    """Returns a command's request, and its author as the key history has it. Raises DecodeError."""
    user = ""
    if kind != KIND_V3:
        user, body = split_user_command(body)
    _, request = _decode(body)
    _, _, address_length = _HEADER.unpack_from(body)
    address = body[_HEADER.size : _HEADER.size + address_length].decode("utf-8", "replace")
    return request, author_of(user.encode("utf-8", "surrogateescape"), address)


def lease_or_alarm_request(body: bytes, kind: str) -> Message | None:
    """Returns the request of a command that changes leases or alarms, without decoding others."""
    if kind == KIND_ACCESS:
        _, body = split_user_command(body)
    elif kind != KIND_V3:
        return None
    operation_number = body[0]
    wanted = (pb.LeaseGrantRequest, pb.LeaseRevokeRequest, pb.AlarmRequest)
    if _BY_NUMBER[operation_number].request not in wanted:
        return None
    _, request = _decode(body)
    return request


def check_command(body: bytes, kind: str = KIND_V3) -> None:
    """Raises ValueError if the command cannot be applied."""
    if kind != KIND_V3:
        _, body = split_user_command(body)
    operation, request = _decode(body)
    if kind == KIND_V3 and operation.request in AUTH_AND_ALARM_REQUESTS:
        raise DecodeError("the request is not allowed in this kind of command")
    check_request(request)


def check_request(request: Message) -> None:
    """Raises ValueError if a request that another member has proposed cannot be applied."""
    try:
        BY_REQUEST[type(request)].check(request)
    except StatusError as error:
        raise ValueError(error.text) from error


def apply_command(
    store: MvccStore,
    body: bytes,
    kind: str = KIND_V3,
    before_compaction: Callable[[], None] = lambda: None,
) -> Outcome | None:
    """Applies a command and returns the outcome for the client.

    Returns None if only a slice is done. The caller must then apply the same command again.
    """
    user = ""
    if kind != KIND_V3:
        user, body = split_user_command(body)
    operation, request = _decode(body)
    _, proposed_at, address_length = _HEADER.unpack_from(body)
    address = body[_HEADER.size : _HEADER.size + address_length].decode("utf-8", "replace")
    revisions = store.revisions
    revisions.at = proposed_at
    revisions.by = address
    try:
        # The cluster's own commands have no address. They need no user and bypass alarms.
        if address:
            check_alarms_and_auth(store, user, request)
        if user:
            revisions.by = author_of(user.encode("utf-8", "surrogateescape"), address)
        if kind == KIND_BOUNDED and isinstance(request, pb.TxnRequest):
            old_limits.check_values(store.revisions, request)
        if isinstance(request, pb.CompactionRequest):
            before_compaction()
        return operation.apply(store, request)
    except StatusError as error:
        return error.with_traceback(None)  # It would make a cycle with the caller's frame.


def check_alarms_and_auth(store: MvccStore, user: str, request: Message) -> None:
    """Raises StatusError if an alarm forbids the request, or if `user` may not execute it.

    Every write of a client passes through here, whichever kind of command carries it. A new check
    changes what an entry does, so it may apply only to state that older versions cannot create.

    Alarms can be checked reliably only when the command is applied: a lagging member may still see
    an alarm that has been disarmed.
    """
    if store.is_standby and type(request) not in (Session, pb.AlarmRequest):
        raise NOT_FOR_LEARNERS.error()
    alarms = store.alarms
    if alarms.raised:
        if alarms.has(pb.AlarmType.CORRUPT) and type(request) not in AUTH_AND_ALARM_REQUESTS:
            raise CORRUPT.error()
        if alarms.has(pb.AlarmType.NOSPACE) and validation.added_bytes(request):
            raise NO_SPACE.error()
    if store.auth.enabled:
        store.auth.check(user, request, store.leases)


def _decode(body: bytes) -> tuple[_Operation, Message]:
    """Returns the operation and the request of a KIND_V3 body. Raises DecodeError."""
    if len(body) < _HEADER.size:
        raise DecodeError("the command's header is truncated")
    number, _, address_length = _HEADER.unpack_from(body)
    operation = _BY_NUMBER.get(number)
    if operation is None:
        raise DecodeError(f"unknown operation {number}")
    encoded = body[_HEADER.size + address_length :]
    return operation, decode(operation.request, encoded, old_limits.MAX_FIELDS)

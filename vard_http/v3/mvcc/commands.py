"""Requests that write, as the log holds them: each as its client sent it, when, and by whom.

Most are Puts of the usual kind: a key and a value, and nothing else. Those that come at the same
time share an entry. Each gets a revision of its own, as if it had come alone. So do swaps: Txns
that make such a Put if one key compares so, and else read its key or do nothing, as Kubernetes'.
"""

import struct
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple, cast

import msgspec

from vard_http.v3.mvcc import validation
from vard_http.v3.mvcc.auth_store import AUTH_WRITE_REQUESTS
from vard_http.v3.mvcc.errors import CORRUPT, NO_SPACE, StatusError
from vard_http.v3.mvcc.pending import PendingResponse
from vard_http.v3.mvcc.revisions import Put
from vard_http.v3.mvcc.store import MvccStore
from vard_http.v3.mvcc.transactions import compare_holds
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.protobuf import DecodeError, Message, decode, encode, read_varint, varint

KIND_V3: Final = "v3 0.3.0"
"""What members call these commands, and the version that brought them."""

KIND_ACCESS: Final = "access 0.3.0"
"""Commands of users and about them: the length of a name, the name, and one as above.

A cluster whose members know this kind knows members that stay learners, too.
"""

KIND_PUTS: Final = "puts 0.3.0"
"""What members call these commands, and the version that brought them."""

KIND_SWAPS: Final = "swaps 0.4.0"
"""As PUTS, with swaps among them."""

KIND_BOUNDED: Final = "bounded 0.6.0"
"""As ACCESS, of a Txn that is refused when it is applied if it would read too many values."""

MAX_PUTS_PER_ENTRY: Final = 500
"""Puts of one entry: members do nothing else while they carry it out."""

_REPRESENTATIVE_PUT: Final = pb.PutRequest(key=b"\0")
"""Stands for each of them where it matters only what is asked for."""

_KEY, _VALUE = b"\n\x12"
"""The tags of a PutRequest's first fields."""

_SWAP: Final = tuple(b"\n\x12\x12")
"""The tags of `compare`, `success`, and `request_put` within that."""

_USER_LENGTH_BYTES: Final = 4

_HEADER: Final = struct.Struct(">BQB")
"""Number of the operation, nanoseconds since 1970, bytes of the name that follows."""


Response = Message | PendingResponse

Outcome = Response | StatusError | Sequence[int | Response]
"""Of Puts that came together: the revision of each, or the answer to a swap that failed."""

Condition = tuple[pb.Compare, bool]
"""Of a swap: what has to hold, and whether the key is read otherwise."""


class _Operation(NamedTuple):
    """`apply` has an outcome for every request that `check` lets pass."""

    number: int
    request: type[Message]
    apply: Callable[[MvccStore, Any], Response | None]
    check: Callable[[Any], None]


def _check_txn(request: pb.TxnRequest) -> None:
    """How many operations there may be is for the member to say that the client asked."""
    validation.check_txn(request, validation.MAX_NESTED_OPERATIONS)


def _no_check(_: Message) -> None:
    """Every such request has an outcome."""


_OPERATIONS: Final = (
    _Operation(1, pb.PutRequest, MvccStore.put, validation.check_put),
    _Operation(2, pb.DeleteRangeRequest, MvccStore.delete_range, validation.check_delete),
    _Operation(3, pb.TxnRequest, MvccStore.txn, _check_txn),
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
"""Requests whose commands are of the kind ACCESS always; those about alarms are, too."""

_BY_NUMBER: Final = {operation.number: operation for operation in _OPERATIONS}
_BY_REQUEST: Final = {operation.request: operation for operation in _OPERATIONS}


class CommandBody(bytes):
    """The body of a command that was made here, where its request need not be decoded again."""

    request: Message


def encode_command(request: Message, now: int, by: str) -> CommandBody:
    """The body of a command that carries out `request`; `now` is in nanoseconds since 1970."""
    name = by.encode("utf-8", "surrogateescape")[:255]
    head = _HEADER.pack(_BY_REQUEST[type(request)].number, now, len(name))
    body = CommandBody(head + name + encode(request))
    body.request = request
    return body


class UserCommandBody(bytes):
    """As Body, of a command of the kind ACCESS."""

    parts: tuple[str, bytes]


def encode_user_command(user: str, body: CommandBody) -> UserCommandBody:
    """The command for `user`, who has to be allowed it when it is applied; empty is nobody."""
    name = user.encode("utf-8", "surrogateescape")
    whole = UserCommandBody(len(name).to_bytes(_USER_LENGTH_BYTES, "big") + name + body)
    whole.parts = user, body
    return whole


def split_user_command(body: bytes) -> tuple[str, bytes]:
    """The user and his command. Raises DecodeError."""
    if type(body) is UserCommandBody:
        return body.parts
    end = _USER_LENGTH_BYTES + int.from_bytes(body[:_USER_LENGTH_BYTES], "big")
    if len(body) < max(end, _USER_LENGTH_BYTES):
        raise DecodeError("a command without its user")
    return body[_USER_LENGTH_BYTES:end].decode("utf-8", "surrogateescape"), body[end:]


def request_size(body: bytes) -> int:
    """The bytes of the client's request in a command."""
    name: int = _HEADER.unpack_from(body)[2]
    return len(body) - _HEADER.size - name


def lease_change(body: bytes, kind: str) -> pb.LeaseGrantRequest | pb.LeaseRevokeRequest | None:
    """Return the request of a command that grants or revokes a lease, without decoding others.

    The leader confirms keepalives ahead of applying, so this must know every kind that has them.
    """
    if kind == KIND_ACCESS:
        body = split_user_command(body)[1]
    elif kind != KIND_V3:
        return None
    if _BY_NUMBER[body[0]].request not in (pb.LeaseGrantRequest, pb.LeaseRevokeRequest):
        return None
    return cast(pb.LeaseGrantRequest | pb.LeaseRevokeRequest, _decode(body)[1])


def check_command(body: bytes, kind: str = KIND_V3) -> None:
    """Raises ValueError for what cannot be applied."""
    if kind in (KIND_PUTS, KIND_SWAPS):
        _check_puts(body, kind)
        return
    operation, request = _decode(body if kind == KIND_V3 else split_user_command(body)[1])
    if kind == KIND_V3 and operation.request in AUTH_AND_ALARM_REQUESTS:
        raise DecodeError("a command of another kind")
    try:
        operation.check(request)
    except StatusError as error:
        raise ValueError(error.text) from error


def apply_command(store: MvccStore, body: bytes, kind: str = KIND_V3) -> Outcome | None:
    """What the client is to be told; None if only a slice is done, and the same has to be called.

    The cluster's own commands are by nobody, and need no user.
    """
    if kind in (KIND_PUTS, KIND_SWAPS):
        return _apply_puts(store, body)
    user = ""
    if kind != KIND_V3:
        user, body = split_user_command(body)
    operation, request = _decode(body)
    revisions = store.revisions
    _, revisions.at, length = _HEADER.unpack_from(body)
    revisions.by = body[_HEADER.size : _HEADER.size + length].decode("utf-8", "replace")
    try:
        if revisions.by:
            _check_alarms_and_auth(store, user, request)
        if user:
            revisions.by = f"{user}@{revisions.by}"
        if kind == KIND_BOUNDED and isinstance(request, pb.TxnRequest):
            store.check_txn(request)
        return operation.apply(store, request)
    except StatusError as error:
        return error


def _check_alarms_and_auth(store: MvccStore, user: str, request: Message) -> None:
    """Raises StatusError for what an alarm forbids, or what `user` may not have carried out.

    Only here is it known which alarms there are: a member that is behind may know of one that was
    taken back.
    """
    if (alarms := store.alarms).raised:
        if alarms.has(pb.AlarmType.CORRUPT) and type(request) not in AUTH_AND_ALARM_REQUESTS:
            raise CORRUPT.error()
        if alarms.has(pb.AlarmType.NOSPACE) and validation.added_bytes(request):
            raise NO_SPACE.error()
    store.auth.check(user, request, store.leases)


def _decode(body: bytes) -> tuple[_Operation, Message]:
    if type(body) is CommandBody:
        return _BY_REQUEST[type(body.request)], body.request
    if len(body) < _HEADER.size:
        raise DecodeError("a command without its head")
    number, _, length = _HEADER.unpack_from(body)
    operation = _BY_NUMBER.get(number)
    if operation is None:
        raise DecodeError(f"operation {number} is not known")
    return operation, decode(operation.request, body[_HEADER.size + length :])


class _PutBatch(msgspec.Struct, array_like=True):
    """`at` is when they were proposed, in nanoseconds since 1970; `conditions` are by place."""

    at: int
    puts: Sequence[Put]
    conditions: dict[int, Condition] = {}


_decode_put_batch: Final = msgspec.msgpack.Decoder(_PutBatch).decode


def parse_simple_put(request: bytes) -> tuple[bytes, bytes] | None:
    """The key of an encoded PutRequest, and what its KeyValue ends with; None for an unusual one.

    The usual one has a key and a value below 16 KiB and nothing else, in the bytes that etcd's
    clients make of them.
    """
    try:
        end = request[1] + 2
        size, start = request[end + 1], end + 2
        if size > 0x7F:
            more, start = request[start], start + 1
            size += (more - 1) << 7 if 0 < more < 0x80 else len(request)
        usual = request[0] == _KEY and 2 < end < 0x82 and request[end] == _VALUE and size
    except IndexError:
        return None
    if not usual or start + size != len(request):
        return None
    return request[2:end], b"*" + request[end + 1 :]


def parse_swap(request: bytes) -> tuple[bytes, Condition] | None:
    """The encoded PutRequest in an encoded TxnRequest, and its condition; None if it is no swap."""
    try:
        success = request[1] + 2
        size, operation = read_varint(request, success + 1)
        inner, start = read_varint(request, operation + 1)
        tags, end = (request[0], request[success], request[operation]), operation + size
        if tags != _SWAP or success > 0x81 or not start + inner == end <= len(request):
            return None
        compare = decode(pb.Compare, request[2:success])
        key = request[start : start + 2 + request[start + 1]]
    except (IndexError, DecodeError):
        return None
    if compare.target == pb.CompareTarget.VALUE:
        return None  # the values that an entry compares are bounded by the transaction: see BOUNDED
    read = b"\x1a%b\n%b%b" % (varint(len(key) + 2), varint(len(key)), key)
    if not compare.key or compare.range_end or len(key) > 0x7F or request[end:] not in (b"", read):
        return None
    return request[start:end], (compare, end < len(request))


def encode_puts(puts: Sequence[Put], now: int, swaps: dict[int, Condition] | None = None) -> bytes:
    """The body of a command; `now` is in nanoseconds since 1970."""
    return msgspec.msgpack.encode((now, puts, swaps) if swaps else (now, puts))


def _check_puts(body: bytes, kind: str) -> None:
    """Raises ValueError for what no member proposes."""
    command = _decode_put_batch(body)
    if not 0 < len(command.puts) <= MAX_PUTS_PER_ENTRY:
        raise DecodeError("too many Puts in one command, or none")
    if any(kind == KIND_PUTS or compare.range_end for compare, _ in command.conditions.values()):
        raise DecodeError("a condition of another kind")
    for _, key, end in command.puts:
        if parse_simple_put(b"\n%b%b\x12%b" % (bytes((len(key),)), key, end[1:])) != (key, end):
            raise DecodeError("a Put of another kind")


def _apply_puts(store: MvccStore, body: bytes) -> Outcome:
    command, revisions = _decode_put_batch(body), store.revisions
    try:
        _check_alarms_and_auth(store, "", _REPRESENTATIVE_PUT)
    except StatusError as error:
        return error
    revisions.at = command.at
    outcomes: list[int | Response] = []
    if command.conditions:
        rows = []
        for place, put in enumerate(command.puts):
            compare, reads = command.conditions.get(place, (None, False))
            if compare is None or compare_holds(revisions, compare):
                rows += revisions.put_each((put,), store.leases.move)
                outcomes.append(revisions.revision)
            else:
                read = [pb.RequestOp(request_range=pb.RangeRequest(key=put[1]))] if reads else ()
                outcomes.append(store.txn(pb.TxnRequest(compare=[compare], failure=read)))
    else:
        rows = revisions.put_each(command.puts, store.leases.move)
        outcomes += range(rows[0].revision, revisions.revision + 1)
    store.counters.puts += len(rows)
    store.changes = rows
    return outcomes

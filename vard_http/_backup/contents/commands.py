"""Describes the commands in a Raft log in a few words each, such as `set /message`.

A description names only fields that are listed here. So it has no value, password, hash or token.
"""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from vard_http._config.identity import format_id
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._protobuf import administration as admin
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine import REQUEST_NUMBER_BYTES, ServerMachine, appliers, v2_history
from vard_http._statemachine.key_history import author_of
from vard_http._statemachine.members import SYSTEM_PREFIX
from vard_http._statemachine.mvcc.log import commands as v3_commands
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH, Batch, decode_batch
from vard_http._statemachine.mvcc.log.old_batches import KIND_PUTS, KIND_SWAPS, decode_old_batch
from vard_http._statemachine.mvcc.log.sliced_txn import KIND_TXN
from vard_http._statemachine.mvcc.standby import commands as standby
from vard_http._statemachine.v2 import Command, Sync
from vard_http._statemachine.v2.auth_store import AUTH_PATH
from vard_http._statemachine.vard_sessions import ClientRequest
from vard_http._util.shell import shell_word
from vard_http.raft import CONFIGURATION, NORMAL, Entry, decode_data

_MAX_WRITES_OF_BRANCH: Final = 10
"""A Txn is described by this many writes of each branch."""

_MEMBER_CHANGES: Final = {
    "add": "add or promote member",
    "learn": "add learner",
    "remove": "remove member",
    "update": "update member",
}

_ACCOUNT_REQUESTS: Final[dict[type[Message], str]] = {
    admin.AuthEnableRequest: "auth enable",
    admin.AuthDisableRequest: "auth disable",
    admin.Session: "login",
    admin.AuthUserAddRequest: "user add",
    admin.AuthUserDeleteRequest: "user remove",
    admin.AuthUserChangePasswordRequest: "user passwd",
    admin.AuthUserGrantRoleRequest: "user grant",
    admin.AuthUserRevokeRoleRequest: "user revoke",
    admin.AuthRoleAddRequest: "role add",
    admin.AuthRoleDeleteRequest: "role remove",
    admin.AuthRoleGrantPermissionRequest: "role grant",
    admin.AuthRoleRevokePermissionRequest: "role revoke",
}
_ACCOUNT_FIELDS: Final = ("name", "user", "role")

_decode_v2: Final = ServerMachine().decode


class Description(NamedTuple):
    """Says what a command asks for, and if the log has that, when and by whom it was proposed."""

    text: str
    time_ns: int = 0
    author: str = ""


def describe_entry(entry: Entry) -> Iterator[Description]:
    """Yields a description of each command in an entry. Raises ValueError if it is invalid."""
    data = entry.data[REQUEST_NUMBER_BYTES:]
    if entry.kind == CONFIGURATION:
        change = decode_data(entry.data).change
        yield Description(f"{_MEMBER_CHANGES[change.operation]} {format_id(change.node)}")
    elif entry.kind != NORMAL:
        yield Description("new leader")
    elif data.startswith(appliers.COMMAND_MARKER) and not data.startswith(v2_history.PREFIX):
        yield from _describe_applier_command(appliers.decode(data))
    else:
        yield _describe_v2(data)


def _describe_v2(data: bytes) -> Description:
    command = _decode_v2(data)
    assert not isinstance(command, appliers.ApplierCommand)
    if isinstance(command, v2_history.AuthoredCommand):
        return Description(_v2_text(command.command), command.command.now, command.by)
    if isinstance(command, ClientRequest):
        text = f"vard {command.operation} {shell_word(command.key)}"
        return Description(text, command.now, command.client.hex())
    return Description(_v2_text(command), command.now)


def _v2_text(command: Command) -> str:
    if isinstance(command, Sync):
        return "expire v2 keys"
    action = "refresh" if getattr(command, "refresh", False) else command.__struct_config__.tag
    for prefix, area in ((AUTH_PATH, "v2 auth: "), (SYSTEM_PREFIX.rstrip(b"/"), "cluster: ")):
        if command.path.startswith(prefix):
            return f"{area}{action} {shell_word(command.path.removeprefix(prefix))}"
    return f"{action} {shell_word(command.path.removeprefix(KEYS_PREFIX) or b'/')}"


def _describe_applier_command(command: appliers.ApplierCommand) -> Iterator[Description]:
    kind = command.kind
    body = command.body
    if kind in (KIND_BATCH, KIND_TXN):
        yield from _describe_batch(decode_batch(body))
    elif kind in (KIND_PUTS, KIND_SWAPS):
        yield from _describe_batch(decode_old_batch(body, kind))
    elif kind in (v3_commands.KIND_V3, v3_commands.KIND_ACCESS, v3_commands.KIND_BOUNDED):
        request, author = v3_commands.request_and_author(body, kind)
        yield Description(f"v3 {_v3_text(request)}", v3_commands.proposal_time(body, kind), author)
    elif kind in (standby.KIND_STANDBY, standby.KIND_STANDBY_STATE):
        yield Description(f"standby {standby.decode_standby_command(body).__struct_config__.tag}")
    else:
        name, _, _version = kind.rpartition(" ")
        yield Description(name)


def _describe_batch(batch: Batch) -> Iterator[Description]:
    for write in batch.writes:
        author = author_of(write.user, write.client)
        yield Description(f"v3 {_v3_text(write.request)}", batch.at, author)


def _v3_text(request: Message) -> str:
    match request:
        case pb.PutRequest(key=key):
            return f"put {shell_word(key)}"
        case pb.DeleteRangeRequest(key=key, range_end=b""):
            return f"delete {shell_word(key)}"
        case pb.DeleteRangeRequest(key=key, range_end=end):
            return f"delete {shell_word(key)} to {shell_word(end)}"
        case pb.TxnRequest(success=success, failure=failure):
            otherwise = _branch_text(failure)
            return f"txn ({_branch_text(success)})" + (otherwise and f" else ({otherwise})")
        case pb.CompactionRequest(revision=revision):
            return f"compact {revision}"
        case pb.LeaseGrantRequest(ID=lease, TTL=seconds):
            return f"lease grant {lease:016x} for {seconds} s"
        case pb.LeaseRevokeRequest(ID=lease):
            return f"lease revoke {lease:016x}"
        case pb.AlarmRequest(action=action, alarm=alarm):
            return (
                f"alarm {_name_in(pb.AlarmAction, action).lower()} {_name_in(pb.AlarmType, alarm)}"
            )
    names = (getattr(request, field, "") for field in _ACCOUNT_FIELDS)
    return " ".join((_ACCOUNT_REQUESTS[type(request)], *map(shell_word, filter(None, names))))


def _branch_text(operations: Sequence[pb.RequestOp]) -> str:
    requests = (op.request_put or op.request_delete_range or op.request_txn for op in operations)
    writes = list(filter(None, requests))
    # A nested Txn is only named, so that the text is short at any depth.
    texts = [
        "txn" if isinstance(write, pb.TxnRequest) else _v3_text(write)
        for write in writes[:_MAX_WRITES_OF_BRANCH]
    ]
    if more := len(writes) - len(texts):
        texts.append(f"{more} more")
    return ", ".join(texts)


def _name_in(names: type[pb.AlarmAction | pb.AlarmType], number: int) -> str:
    """Returns the name of a number in an enumeration, to which protobuf does not restrict it."""
    return names(number).name if number in names else str(number)

"""Entries of etcd's log as our own commands.

The data of a normal entry is a Request in etcd 2.x, and where 3.x serves the v2 API; other data is
an InternalRequest, which may hold one. (Source: etcd, etcdserver/server.go: applyEntryNormal;
apply_v2.go; membership/cluster.go.)
"""

import contextlib
import re
from base64 import b64decode
from collections.abc import Sequence
from typing import Final

import bcrypt
import orjson

from vard_http.backup.errors import TransferError
from vard_http.backup.etcd import messages as pb
from vard_http.backup.tree import clean_path
from vard_http.raft import Change
from vard_http.statemachine import members
from vard_http.statemachine.protocol import ChangeContext, encode_change_context
from vard_http.v2 import store as v2
from vard_http.v2.store import Store, StoreError
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import KIND_ACCESS, encode_command, encode_user_command
from vard_http.v3.pb.administration import AuthUserAddRequest, AuthUserChangePasswordRequest
from vard_http.v3.pb.protobuf import DecodeError, decode

NORMAL, CONFIGURATION = range(2)
"""Kinds of entries."""

_METHODS: Final = frozenset({b"PUT", b"POST", b"DELETE", b"QGET", b"SYNC"})
_ATTRIBUTES: Final = re.compile(rb"/0/members/[0-9a-f]{1,16}/attributes")

_ADD, _REMOVE, _UPDATE, _LEARN = range(4)
"""Kinds of ConfChange."""


def replay_log(store: Store, part: V3Applier, entries: Sequence[pb.EtcdEntry]) -> None:
    """Apply the entries to both stores as etcd did. Raises TransferError for what none writes.

    The log tells the time of an event only by its next SYNC, at most 0.5 s later while something
    has a TTL. That time is used only for the TTLs that watchers see in the history.
    """
    read = [_decode_entry(entry) for entry in entries]
    for entry, request, now in zip(entries, read, _estimate_times(read), strict=True):
        try:
            match request:
                case pb.ConfChange():
                    _apply_conf_change(store, request)
                case pb.EtcdRequest():
                    _apply(store, command_of(request, now))
                case pb.InternalRequest(version_set=pb.VersionSet(version=version)):
                    store.set(members.VERSION, version, now=now)
                case pb.InternalRequest(attributes_set=pb.AttributesSet() as published):
                    told = decode(pb.Attributes, published.attributes)
                    urls = [url.decode() for url in told.client_urls]
                    value = members.attributes(told.name.decode(), urls)
                    _apply(store, v2.Set(now, members.attributes_path(published.member), value))
                case pb.InternalRequest():
                    _apply_v3(part, entry.index, request)
        except ValueError as error:
            raise _invalid_entry(entry, str(error)) from error


def _decode_entry(
    entry: pb.EtcdEntry,
) -> pb.ConfChange | pb.EtcdRequest | pb.InternalRequest | None:
    """What an entry asks for; None for an empty one. Raises TransferError."""
    try:
        if entry.kind == CONFIGURATION:
            return decode(pb.ConfChange, entry.data)
        if entry.kind != NORMAL:
            raise _invalid_entry(entry, f"its type is {entry.kind}")
        if not entry.data:
            return None
        with contextlib.suppress(DecodeError):
            if (request := decode(pb.EtcdRequest, entry.data)).method in _METHODS:
                return request
        internal = decode(pb.InternalRequest, entry.data)
        return internal.v2 or internal
    except DecodeError as error:
        raise _invalid_entry(entry, str(error)) from error


def _estimate_times(read: Sequence[object]) -> list[int]:
    """When each of the requests was applied, roughly: the time of the next SYNC.

    Behind the last one it is a request's own expiry, for which no TTL is shown, or that SYNC's.
    """
    requests = [one if isinstance(one, pb.EtcdRequest) else pb.EtcdRequest() for one in read]
    following, times, latest = 0, [], max((one.time for one in requests), default=0)
    for request in reversed(requests):
        following = request.time or following
        times.append(following or request.expires or latest)
    return times[::-1]


def _apply(store: Store, command: v2.Command) -> None:
    if (
        isinstance(command, v2.Set)
        and _ATTRIBUTES.fullmatch(command.path)
        and store.peek(command.path.rpartition(b"/")[0]) is None
    ):
        return  # of a member that has been removed
    with contextlib.suppress(StoreError):  # its client was told
        v2.apply(store, command)


def _apply_v3(part: V3Applier, index: int, request: pb.InternalRequest) -> None:
    """Carry out an entry of the log that concerns the v3 API, unless the file has it already.

    Raises ValueError for a request that no etcd proposes.
    """
    write = request.write()
    if write is None or index <= part.store.applied:
        return
    if isinstance(write, AuthUserAddRequest | AuthUserChangePasswordRequest):
        # etcd 3.4 has the password itself in its log; later versions have the base64 of its hash.
        hashed = b64decode(write.hashedPassword, validate=True)
        hashed = hashed or bcrypt.hashpw(write.password.encode(), bcrypt.gensalt(10))
        write.hashedPassword = hashed.decode()
        write.password = ""
    user = request.header.username if request.header is not None else ""
    body = encode_user_command(user, encode_command(write, 0, user))
    part.check(KIND_ACCESS, body)
    while part.apply(index, KIND_ACCESS, body) is None:
        pass


def command_of(request: pb.EtcdRequest, now: int) -> v2.Command:
    """The command of a request. Raises TransferError for an unknown method."""
    path, value, expires = clean_path(request.path), request.value, request.expires
    prev_value, prev_index = request.prev_value, request.prev_index
    match request.method:
        case b"POST":
            return v2.Create(now, path, value, request.directory, True, expires)
        case b"DELETE" if prev_index or prev_value:
            return v2.CompareAndDelete(now, path, prev_value, prev_index)
        case b"DELETE":
            return v2.Delete(now, path, request.directory, request.recursive)
        case b"QGET":
            return v2.QuorumGet(now, path, request.recursive, request.sorted)
        case b"SYNC":
            return v2.Sync(request.time)
        case b"PUT" if request.prev_exist is False:
            return v2.Create(now, path, value, request.directory, False, expires)
        case b"PUT" if prev_index or prev_value:
            return v2.CompareAndSwap(
                now, path, value, prev_value, prev_index, expires, request.refresh
            )
        case b"PUT" if request.prev_exist:
            return v2.Update(now, path, value, expires, request.refresh)
        case b"PUT":
            return v2.Set(now, path, value, request.directory, expires, request.refresh)
        case method:
            raise TransferError(f"the log of etcd has a request of the unknown method {method!r}")


def _apply_conf_change(store: Store, change: pb.ConfChange) -> None:
    """Carry out a change of members, unless etcd refused it. Raises ValueError."""
    kind, member = change.kind, change.member
    told = orjson.loads(change.context) if kind != _REMOVE else {}
    urls = (told.get("peerURLs") or []) if isinstance(told, dict) else None
    if not isinstance(urls, list) or not all(isinstance(url, str) for url in urls):
        raise ValueError("its peer URLs are none")
    cluster = members.read_cluster(store)
    known = cluster.members.get(member)
    others = [one for one in cluster.members.values() if one.id != member]
    if kind in (_ADD, _LEARN) and told.get("isPromote"):
        refused, urls = known is None, list(known.peer_urls) if known else []
    else:
        refused = (known is None) == (kind in (_REMOVE, _UPDATE)) or any(
            url in one.peer_urls for one in others for url in urls
        )
    if member in cluster.removed or refused or kind not in (_ADD, _REMOVE, _UPDATE, _LEARN):
        return
    reason = encode_change_context(ChangeContext(tuple(urls)))
    made = Change("remove" if kind == _REMOVE else "update", member, reason)
    members.apply_change(store, made)


def _invalid_entry(entry: pb.EtcdEntry, why: str) -> TransferError:
    return TransferError(
        f"entry {entry.index} of etcd's log cannot be understood ({why}); it was not written by"
        " etcd 2.x to 3.7"
    )

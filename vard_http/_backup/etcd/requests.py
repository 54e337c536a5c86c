"""Replays the entries of etcd's Raft log by translating them into our own commands.

A normal entry holds a Request if it was written by etcd 2.x, or by 3.x for the v2 API. Otherwise it
holds an InternalRaftRequest, which may wrap a Request. (Source: etcd, etcdserver/server.go:
applyEntryNormal; apply_v2.go; membership/cluster.go.)
"""

import contextlib
import re
from collections.abc import Sequence
from typing import Final

import orjson

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd import messages as pb
from vard_http._backup.etcd.apply_rules import Release, possible_releases
from vard_http._backup.etcd.v3_replay import V3Replay
from vard_http._protobuf.protobuf import DecodeError, Message, decode
from vard_http._statemachine import members
from vard_http._statemachine import v2 as v2
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.protocol import ChangeContext, encode_change_context
from vard_http._statemachine.v2 import Store, StoreError
from vard_http.client._tree import clean_path
from vard_http.raft import Change

# These are the values of raftpb.EntryType.
NORMAL: Final = 0
CONFIGURATION: Final = 1

_METHODS: Final = frozenset({b"PUT", b"POST", b"DELETE", b"QGET", b"SYNC"})
_NO_STREAM: Final = b"\x80\x01\x00"
"""Most Requests end with this field 16, whose tag of two bytes would take the slow decoder."""
_ATTRIBUTES: Final = re.compile(rb"/0/members/[0-9a-f]{1,16}/attributes")

# These are the values of raftpb.ConfChangeType.
_ADD: Final = 0
_REMOVE: Final = 1
_UPDATE: Final = 2
_ADD_LEARNER: Final = 3

_Request = pb.ConfChange | pb.EtcdRequest | pb.InternalRequest | None


def replay_log(
    store: Store,
    applier: V3Applier,
    entries: Sequence[pb.EtcdEntry],
    release: Release | None = None,
    stored_version: str = "",
) -> list[str]:
    """Applies the entries to both stores as etcd did. Raises TransferError for an invalid one.

    Without etcd's `release`, it uses the cluster version of the v2 store, or else `stored_version`,
    which is that of the database. Returns notes for the operator.
    """
    requests = [_decode_entry(entry) for entry in entries]
    _replay_v2(store, entries, requests)
    node = store.peek(members.VERSION)
    version_text = (node.value or b"").decode("latin-1") if isinstance(node, v2.Node) else ""
    releases = [release] if release else possible_releases(version_text or stored_version)
    replay = V3Replay(applier.store, releases)
    for entry, request in zip(entries, requests, strict=True):
        if isinstance(request, pb.InternalRequest):
            try:
                replay.apply(entry, request)
            except ValueError as error:
                raise _invalid_entry(entry, str(error)) from error
    return replay.notes()


def replay_members(store: Store, entries: Sequence[pb.EtcdEntry]) -> None:
    """Applies only the changes of membership. Raises TransferError for an invalid one."""
    changes = [entry for entry in entries if entry.kind == CONFIGURATION]
    _replay_v2(store, changes, [*map(_decode_entry, changes)])


def last_v3_write(entries: Sequence[pb.EtcdEntry]) -> Message | None:
    """Returns the last request that writes to v3. Raises TransferError for an invalid entry."""
    for entry in reversed(entries):
        request = _decode_entry(entry)
        if isinstance(request, pb.InternalRequest) and (write := request.write()) is not None:
            return write
    return None


def _replay_v2(store: Store, entries: Sequence[pb.EtcdEntry], requests: Sequence[_Request]) -> None:
    """Applies what changes the v2 store.

    The log has no timestamps except in SYNC requests, which etcd writes every 0.5 s while any key
    has a TTL. The estimated times affect only the TTLs that watchers see in the event history.
    """
    for entry, request, now in zip(entries, requests, _estimate_times(requests), strict=True):
        try:
            match request:
                case pb.EtcdRequest():
                    _apply(store, command_of(request, now))
                case pb.ConfChange():
                    _apply_conf_change(store, request)
                case pb.InternalRequest(version_set=pb.VersionSet(version=version)):
                    store.set(members.VERSION, version, now=now)
                case pb.InternalRequest(attributes_set=pb.AttributesSet() as published):
                    attributes = decode(pb.Attributes, published.attributes)
                    urls = [url.decode() for url in attributes.client_urls]
                    value = members.attributes(attributes.name.decode(), urls)
                    _apply(store, v2.Set(now, members.attributes_path(published.member), value))
        except ValueError as error:
            raise _invalid_entry(entry, str(error)) from error


def _decode_entry(entry: pb.EtcdEntry) -> _Request:
    """Returns the request in an entry, or None for an empty entry. Raises TransferError."""
    try:
        if entry.kind == CONFIGURATION:
            return decode(pb.ConfChange, entry.data)
        if entry.kind != NORMAL:
            raise _invalid_entry(entry, f"its type is {entry.kind}")
        if not entry.data:
            return None
        # Nothing marks the message type, so try the older one first.
        with contextlib.suppress(DecodeError):
            request = decode(pb.EtcdRequest, entry.data.removesuffix(_NO_STREAM))
            if request.method in _METHODS:
                return request
        internal = decode(pb.InternalRequest, entry.data)
        return internal.v2 or internal
    except DecodeError as error:
        raise _invalid_entry(entry, str(error)) from error


def _estimate_times(decoded: Sequence[object]) -> list[int]:
    """Estimates when each request was applied, as the time of the next SYNC.

    After the last SYNC it uses the request's own expiry, so that no TTL is shown, or else the time
    of that SYNC.
    """
    requests = [each if isinstance(each, pb.EtcdRequest) else pb.EtcdRequest() for each in decoded]
    latest = max((request.time for request in requests), default=0)
    following = 0
    times = []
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
        return  # these are the attributes of a member that has been removed
    try:
        v2.apply(store, command)
    except StoreError:
        return  # The request failed in etcd too, and its client got the error.


def command_of(request: pb.EtcdRequest, now: int) -> v2.Command:
    """Translates a v2 request into a command. Raises TransferError for an unknown method."""
    path = clean_path(request.path)
    value = request.value
    expires = request.expires
    prev_value = request.prev_value
    prev_index = request.prev_index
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
            raise TransferError(f"etcd's log has a request with the unknown method {method!r}")


def _apply_conf_change(store: Store, change: pb.ConfChange) -> None:
    """Applies a membership change, unless etcd would have rejected it. Raises ValueError."""
    kind = change.kind
    member = change.member
    context = orjson.loads(change.context) if kind != _REMOVE else {}
    urls = None
    if isinstance(context, dict):
        urls = context.get("peerURLs") or []
    if not isinstance(urls, list) or not all(isinstance(url, str) for url in urls):
        raise ValueError("its peer URLs are invalid")
    cluster = members.read_cluster(store)
    if member in cluster.removed or kind not in (_ADD, _REMOVE, _UPDATE, _ADD_LEARNER):
        return
    existing = cluster.members.get(member)
    is_addition = kind in (_ADD, _ADD_LEARNER)
    if is_addition and context.get("isPromote"):
        # etcd logs the promotion of a learner as an addition. The member keeps its URLs.
        if existing is None:
            return
        urls = list(existing.peer_urls)
    else:
        # An addition needs a new ID, and an update or removal an existing one.
        if is_addition != (existing is None):
            return
        others = [other for other in cluster.members.values() if other.id != member]
        if any(url in other.peer_urls for other in others for url in urls):
            return
    is_learner = kind == _ADD_LEARNER or (kind == _UPDATE and bool(existing and existing.learner))
    encoded = encode_change_context(ChangeContext(tuple(urls), learner=is_learner))
    members.apply_change(store, Change("remove" if kind == _REMOVE else "update", member, encoded))


def _invalid_entry(entry: pb.EtcdEntry, why: str) -> TransferError:
    return TransferError(
        f"entry {entry.index} of etcd's log cannot be decoded ({why}); it was not written by"
        " etcd 2.x to 3.7"
    )

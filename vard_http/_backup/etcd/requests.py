"""Replays the entries of etcd's Raft log by translating them into our own commands.

A normal entry holds a Request if it was written by etcd 2.x, or by 3.x for the v2 API. Otherwise it
holds an InternalRaftRequest, which may wrap a Request. (Source: etcd, etcdserver/server.go:
applyEntryNormal; apply_v2.go; membership/cluster.go.)
"""

import contextlib
import re
from bisect import bisect_left
from collections.abc import Iterable, Iterator
from typing import Final

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd import messages as pb
from vard_http._backup.etcd.membership import Membership
from vard_http._backup.etcd.v3_replay import V3Replay
from vard_http._protobuf.protobuf import DecodeError, decode
from vard_http._statemachine import members
from vard_http._statemachine import v2 as v2
from vard_http._statemachine.v2 import Store, StoreError
from vard_http.client._tree import clean_path

_METHODS: Final = frozenset({b"PUT", b"POST", b"DELETE", b"QGET", b"SYNC"})
_NO_STREAM: Final = b"\x80\x01\x00"
"""Most Requests end with this field 16, whose tag of two bytes would take the slow decoder."""
_ATTRIBUTES: Final = re.compile(rb"/0/members/[0-9a-f]{1,16}/attributes")

type _Request = pb.ConfChange | pb.EtcdRequest | pb.InternalRequest | None


def replay_v2(
    store: Store,
    membership: Membership,
    entries: Iterable[pb.EtcdEntry],
    syncs: Iterable[pb.EtcdEntry] = (),
) -> None:
    """Applies what changes the v2 store, as etcd did. Raises TransferError for an invalid entry.

    `syncs` has the SYNC requests among the `entries` once more.
    """
    times = _Times(syncs)
    for entry in entries:
        request = decode_entry(entry)
        with _reporting(entry):
            match request:
                case pb.EtcdRequest():
                    _apply(store, command_of(request, times.estimate(entry.index, request.expires)))
                case pb.ConfChange():
                    membership.apply(entry.index, request)
                case pb.InternalRequest(version_set=pb.VersionSet(version=version)):
                    store.set(members.VERSION, version, now=times.estimate(entry.index))
                case pb.InternalRequest(attributes_set=pb.AttributesSet() as published):
                    attributes = decode(pb.Attributes, published.attributes)
                    urls = [url.decode() for url in attributes.client_urls]
                    value = members.attributes(attributes.name.decode(), urls)
                    path = members.attributes_path(published.member)
                    _apply(store, v2.Set(times.estimate(entry.index), path, value))


def replay_v3(replay: V3Replay, entries: Iterable[pb.EtcdEntry]) -> None:
    """Applies what changes the v3 store, as etcd did. Raises TransferError for an invalid entry."""
    for entry in entries:
        request = decode_entry(entry)
        if is_start_of(replay.member_id, request):
            replay.restart()
        elif isinstance(request, pb.InternalRequest):
            with _reporting(entry):
                replay.apply(entry, request)


def is_start_of(member_id: int, request: _Request) -> bool:
    """Returns whether this is the request with which a member publishes itself after a start."""
    if isinstance(request, pb.InternalRequest):
        return request.attributes_set is not None and request.attributes_set.member == member_id
    path = members.attributes_path(member_id)
    return isinstance(request, pb.EtcdRequest) and request.path == path


def decode_entry(entry: pb.EtcdEntry) -> _Request:
    """Returns the request in an entry, or None for an empty entry. Raises TransferError."""
    try:
        if entry.kind == pb.CONFIGURATION:
            return decode(pb.ConfChange, entry.data)
        if entry.kind != pb.NORMAL:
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


class _Times:
    """Estimates when each request was applied, which affects only the TTLs of past events.

    The log has no timestamps except in SYNC requests, which etcd writes every 0.5 s while any key
    has a TTL.
    """

    def __init__(self, syncs: Iterable[pb.EtcdEntry]) -> None:
        self._indexes: list[int] = []
        self._times: list[int] = []
        for entry in syncs:
            if isinstance(request := decode_entry(entry), pb.EtcdRequest) and request.time:
                self._indexes.append(entry.index)
                self._times.append(request.time)
        self._latest = max(self._times, default=0)

    def estimate(self, index: int, expires: int = 0) -> int:
        """Returns the time of the next SYNC.

        After the last one it returns the request's own expiry, so that no TTL is shown, or else the
        time of that SYNC.
        """
        at = bisect_left(self._indexes, index)
        return self._times[at] if at < len(self._times) else expires or self._latest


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


@contextlib.contextmanager
def _reporting(entry: pb.EtcdEntry) -> Iterator[None]:
    """Turns a ValueError of the block into the error for an invalid entry."""
    try:
        yield
    except ValueError as error:
        raise _invalid_entry(entry, str(error)) from error


def _invalid_entry(entry: pb.EtcdEntry, why: str) -> TransferError:
    return TransferError(
        f"entry {entry.index} of etcd's log cannot be decoded ({why}); it was not written by"
        " etcd 2.x to 3.7"
    )

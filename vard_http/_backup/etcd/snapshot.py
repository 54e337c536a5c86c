"""Reads the v2 store from etcd's snapshot files, `member/snap/<term>-<index>.snap`.

A file is a snappb.Snapshot, which holds a raftpb.Snapshot and its CRC-32C. The data of that
snapshot is the v2 store as JSON. (Source: etcd, snap/snapshotter.go, store/store.go: Save and
Recovery.)
"""

import re
from collections.abc import Callable, Sequence
from datetime import datetime
from pathlib import Path
from typing import Final

import msgspec
from google_crc32c import extend

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.messages import (
    ConfState,
    EtcdSnapshot,
    Position,
    SnapshotFile,
    SnapshotMetadata,
)
from vard_http._backup.etcd.wal import damaged
from vard_http._protobuf.protobuf import DecodeError, decode
from vard_http._statemachine.v2 import (
    Directory,
    Event,
    Node,
    Stats,
    Store,
    StoreSnapshot,
    encode_store_snapshot,
)
from vard_http._util.units import NANOSECONDS_PER_SECOND

_TIME: Final = re.compile(
    r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(Z|[+-]\d\d:\d\d)", re.ASCII
)
_NEVER: Final = "0001-01-01T00:00:00Z"
"""Go's zero time marks a node that does not expire."""
_REMOVALS: Final = frozenset({"delete", "expire", "compareAndDelete"})


class _Node(msgspec.Struct, rename="pascal"):
    created_index: int
    modified_index: int
    expire_time: str
    value: str
    children: dict[str, _Node] | None


class _EventNode(msgspec.Struct, rename="camel"):
    """Holds a node as it appears in an event."""

    key: str = "/"
    value: str | None = None
    dir: bool = False
    expiration: str | None = None
    ttl: int = 0
    modified_index: int = 0
    created_index: int = 0


class _Event(msgspec.Struct, rename="camel"):
    action: str
    node: _EventNode
    prev_node: _EventNode | None = None
    refresh: bool = False


class _Queue(msgspec.Struct, rename="pascal"):
    """Is a ring buffer that holds `size` events, starting at `front`."""

    events: list[_Event | None]
    size: int
    front: int


class _History(msgspec.Struct, rename="pascal"):
    queue: _Queue


class _Hub(msgspec.Struct, rename="pascal"):
    event_history: _History


class _RootOnly(msgspec.Struct, rename="pascal"):
    root: _Node


class _SystemChildren(msgspec.Struct):
    system: _Node | None = msgspec.field(default=None, name="0")


class _SystemRoot(msgspec.Struct, rename="pascal"):
    children: _SystemChildren


class _SystemOnly(msgspec.Struct, rename="pascal"):
    """Has only the directory /0 with the members. The decoder skips all else quickly."""

    root: _SystemRoot


class EtcdStore(msgspec.Struct, rename="pascal"):
    """Mirrors etcd's JSON for a v2 store."""

    root: _Node
    watcher_hub: _Hub
    current_index: int
    stats: Stats


def restore_snapshot(store: Store, path: Path, position: Position) -> Sequence[int]:
    """Loads a snapshot file, which must be at `position`, into `store`. Raises TransferError.

    Returns the IDs of the members that have no vote.
    """
    return _restore(store, path, position, EtcdStore, convert_store)


def restore_members(store: Store, path: Path, position: Position) -> Sequence[int]:
    """Works like `restore_snapshot`, but loads only the records of the members."""
    return _restore(store, path, position, _SystemOnly, _convert_members)


def _read_file(path: Path) -> EtcdSnapshot:
    """Raises TransferError and DecodeError."""
    file = decode(SnapshotFile, path.read_bytes())
    if not file.data or extend(0, file.data) != file.crc:
        raise damaged(path, "its checksum does not match")
    return decode(EtcdSnapshot, file.data)


def _restore[T](
    store: Store,
    path: Path,
    position: Position,
    kind: type[T],
    convert: Callable[[T], StoreSnapshot],
) -> Sequence[int]:
    try:
        snapshot = _read_file(path)
        metadata = decode(SnapshotMetadata, snapshot.metadata)
        if Position(metadata.index, metadata.term) != position:
            raise damaged(path, "its contents do not match its file name")
        stored = msgspec.json.decode(snapshot.data, type=kind)
        del snapshot  # It is as large as the store.
        store.restore(encode_store_snapshot(convert(stored)))
        return decode(ConfState, metadata.configuration).learners
    except OverflowError:
        raise damaged(path, "it has a number of more than 64 bits") from None
    except DecodeError as error:
        raise damaged(path, str(error)) from error
    except RecursionError:
        raise TransferError(f"{path}: its directories are nested too deeply to be read") from None
    except (msgspec.DecodeError, ValueError) as error:
        raise TransferError(
            f"{path} holds no store of etcd's v2 API ({error}); it was not written by etcd 2.x to"
            " 3.5"
        ) from error


def convert_store(stored: EtcdStore) -> StoreSnapshot:
    """Converts a decoded store, and empties its tree. Raises ValueError."""
    queue = stored.watcher_hub.event_history.queue
    ring = queue.events
    offsets = range(queue.front, queue.front + queue.size)
    events = [event for offset in offsets if (event := ring[offset % len(ring)]) is not None]
    root = _directory(stored.root)
    for name in (b"0", b"1"):  # the store needs /0 for the members and /1 for the keys
        root.children.setdefault(name, Directory(Node(None, 0, 0, 0), {}, 0))
    history = _contiguous_suffix([_read_event(event) for event in events], stored.current_index)
    return StoreSnapshot(stored.current_index, stored.stats, history, root)


def _convert_members(stored: _SystemOnly) -> StoreSnapshot:
    image = Store().freeze()
    system = stored.root.children.system
    if system is not None:
        image.root.children[b"0"] = _directory(system)
    return image


def read_root(text: bytes) -> Directory:
    """Parses only the tree of a v2 store's JSON. Raises msgspec.DecodeError and ValueError."""
    return _directory(msgspec.json.decode(text, type=_RootOnly).root)


def read_time(text: str) -> int:
    """Converts a time in Go's format to nanoseconds since 1970. Raises ValueError."""
    match = _TIME.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not a time")
    seconds, fraction, zone = match.groups()
    whole = int(datetime.fromisoformat(seconds + zone).timestamp())
    nanoseconds = whole * NANOSECONDS_PER_SECOND + int((fraction or "0").ljust(9, "0"))
    if not -(1 << 63) <= nanoseconds < 1 << 63:
        raise ValueError(f"{text!r} is outside the time range that etcd supports")
    return nanoseconds


def _expires(text: str | None) -> int:
    return 0 if text is None or text == _NEVER else read_time(text)


def _directory(top: _Node) -> Directory:
    """Converts a subtree iteratively, since it may be deeper than Python's recursion limit.

    It empties the subtree, so that memory does not hold each value twice.
    """
    root = Directory(_node_without_children(top), {}, 0)
    stack = [(top, root)]
    while stack:
        stored, directory = stack.pop()
        children = stored.children or {}
        for name in list(children):
            child = children.pop(name)
            node = _node_without_children(child)
            if child.children is None:
                directory.children[name.encode()] = node
            else:
                subdirectory = Directory(node, {}, 0)
                directory.children[name.encode()] = subdirectory
                stack.append((child, subdirectory))
    return root


def _node_without_children(stored: _Node) -> Node:
    value = stored.value.encode() if stored.children is None else None
    return Node(value, stored.modified_index, stored.created_index, _expires(stored.expire_time))


def _read_event(event: _Event) -> Event:
    event_node = event.node
    previous = event.prev_node
    removed = event.action in _REMOVALS
    if removed and previous is None:
        previous = _EventNode(event_node.key, None if event_node.dir else "", event_node.dir)
    return Event(
        action=event.action,
        path=event_node.key.encode(),
        index=event_node.modified_index,
        node=None if removed else _as_node(event_node),
        prev=None if previous is None else _as_node(previous),
        now=_time_of(event_node, previous),
        refresh=event.refresh,
    )


def _as_node(event_node: _EventNode) -> Node:
    value = None if event_node.dir else (event_node.value or "").encode()
    return Node(
        value, event_node.modified_index, event_node.created_index, _expires(event_node.expiration)
    )


def _time_of(*nodes: _EventNode | None) -> int:
    """Returns the earliest time at which the nodes' expirations match the TTLs in the event."""
    times = [
        _expires(node.expiration) - node.ttl * NANOSECONDS_PER_SECOND
        for node in nodes
        if node is not None and node.expiration is not None
    ]
    return max(times, default=0)


def _contiguous_suffix(events: list[Event], index: int) -> list[Event]:
    """Returns the latest events that lead up to `index` without a gap; normally that is all."""
    for offset, event in enumerate(reversed(events)):
        if event.index != index - offset:
            return events[len(events) - offset :]
    return events

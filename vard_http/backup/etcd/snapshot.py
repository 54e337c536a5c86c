"""etcd's snapshot files, `member/snap/<term>-<index>.snap`, and the v2 store's JSON in them.

A file is a snappb.Snapshot: the CRC-32C of a raftpb.Snapshot, and that, whose data is what the
store wrote of itself. (Source: etcd, snap/snapshotter.go, store/store.go: Save and Recovery.)
"""

import re
from datetime import datetime
from pathlib import Path
from typing import Final

import msgspec
from google_crc32c import extend

from vard_http.backup.errors import TransferError
from vard_http.backup.etcd.messages import EtcdSnapshot, Position, SnapshotFile, SnapshotMetadata
from vard_http.backup.etcd.wal import damaged
from vard_http.v2.store import (
    Directory,
    Event,
    Node,
    Stats,
    Store,
    StoreSnapshot,
    encode_store_snapshot,
)
from vard_http.v3.pb.protobuf import DecodeError, decode

_TIME: Final = re.compile(
    r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?(Z|[+-]\d\d:\d\d)", re.ASCII
)
_NEVER: Final = "0001-01-01T00:00:00Z"
_NANOSECONDS: Final = 1_000_000_000
_REMOVALS: Final = frozenset({"delete", "expire", "compareAndDelete"})


class _Node(msgspec.Struct, rename="pascal"):
    created_index: int
    modified_index: int
    expire_time: str
    value: str
    children: "dict[str, _Node] | None"


class _EventNode(msgspec.Struct, rename="camel"):
    """A node in an event."""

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
    """A ring: `size` events from `front` on."""

    events: list[_Event | None]
    size: int
    front: int


class _History(msgspec.Struct, rename="pascal"):
    queue: _Queue


class _Hub(msgspec.Struct, rename="pascal"):
    event_history: _History


class _RootOnly(msgspec.Struct, rename="pascal"):
    root: _Node


class _Store(msgspec.Struct, rename="pascal"):
    root: _Node
    watcher_hub: _Hub
    current_index: int
    stats: Stats


def restore_snapshot(store: Store, path: Path, position: Position) -> None:
    """Fill `store` from a snapshot file. Raises TransferError."""
    try:
        file = decode(SnapshotFile, path.read_bytes())
        if not file.data or extend(0, file.data) != file.crc:
            raise damaged(path, "its checksum does not match")
        snapshot = decode(EtcdSnapshot, file.data)
        metadata = decode(SnapshotMetadata, snapshot.metadata)
        if Position(metadata.index, metadata.term) != position:
            raise damaged(path, "it is not the snapshot that its name says")
        store.restore(encode_store_snapshot(read_store(snapshot.data)))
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


def read_store(text: bytes) -> StoreSnapshot:
    """The v2 store in etcd's JSON. Raises msgspec.DecodeError, ValueError."""
    stored = msgspec.json.decode(text, type=_Store)
    queue = stored.watcher_hub.event_history.queue
    ring = queue.events
    places = range(queue.front, queue.front + queue.size)
    events = [event for place in places if (event := ring[place % len(ring)]) is not None]
    root = _directory(stored.root)
    for name in (b"0", b"1"):
        root.children.setdefault(name, Directory(Node(None, 0, 0, 0), {}, 0))
    history = _contiguous_suffix([_read_event(event) for event in events], stored.current_index)
    return StoreSnapshot(stored.current_index, stored.stats, history, root)


def read_root(text: bytes) -> Directory:
    """Only the nodes of a store in etcd's JSON. Raises msgspec.DecodeError, ValueError."""
    return _directory(msgspec.json.decode(text, type=_RootOnly).root)


def read_time(text: str) -> int:
    """Nanoseconds since 1970 of a time as Go writes it. Raises ValueError."""
    match = _TIME.fullmatch(text)
    if match is None:
        raise ValueError(f"{text!r} is not a time")
    seconds, fraction, zone = match.groups()
    whole = int(datetime.fromisoformat(seconds + zone).timestamp())
    nanoseconds = whole * _NANOSECONDS + int((fraction or "0").ljust(9, "0"))
    if not -(1 << 63) <= nanoseconds < 1 << 63:
        raise ValueError(f"{text!r} is further from 1970 than etcd can count")
    return nanoseconds


def _expires(text: str | None) -> int:
    return 0 if text is None or text == _NEVER else read_time(text)


def _directory(top: _Node) -> Directory:
    """`top` with all below it; directories may be nested deeper than Python recurses."""
    root = Directory(_node_without_children(top), {}, 0)
    waiting = [(top, root)]
    while waiting:
        stored, directory = waiting.pop()
        for name, child in (stored.children or {}).items():
            node = _node_without_children(child)
            if child.children is None:
                directory.children[name.encode()] = node
            else:
                below = directory.children[name.encode()] = Directory(node, {}, 0)
                waiting.append((child, below))
    return root


def _node_without_children(stored: _Node) -> Node:
    value = stored.value.encode() if stored.children is None else None
    return Node(value, stored.modified_index, stored.created_index, _expires(stored.expire_time))


def _read_event(event: _Event) -> Event:
    shown, before = event.node, event.prev_node
    removed = event.action in _REMOVALS
    if removed and before is None:
        before = _EventNode(shown.key, None if shown.dir else "", shown.dir)
    return Event(
        action=event.action,
        path=shown.key.encode(),
        index=shown.modified_index,
        node=None if removed else _as_node(shown),
        prev=None if before is None else _as_node(before),
        now=_time_of(shown, before),
        refresh=event.refresh,
    )


def _as_node(shown: _EventNode) -> Node:
    value = None if shown.dir else (shown.value or "").encode()
    return Node(value, shown.modified_index, shown.created_index, _expires(shown.expiration))


def _time_of(*nodes: _EventNode | None) -> int:
    """The earliest time at which the expirations were just the TTLs away that the event shows."""
    times = [
        _expires(node.expiration) - node.ttl * _NANOSECONDS
        for node in nodes
        if node is not None and node.expiration is not None
    ]
    return max(times, default=0)


def _contiguous_suffix(events: list[Event], index: int) -> list[Event]:
    """The latest events without a gap up to `index`, which are all in a sound store."""
    for place, event in enumerate(reversed(events)):
        if event.index != index - place:
            return events[len(events) - place :]
    return events

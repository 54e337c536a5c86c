"""Encodes the content of a v2 store as a sequence of chunks, and decodes it.

A chunk is the CRC-32 of its body (4 bytes, big-endian) followed by the msgpack body. The first
chunk is a `head` and the last an `end`. Between them come as many `events`, `clients` and `nodes`
chunks as needed; `clients` occurs only if vard's protocol was used. The tree is written depth
first, each directory before its children, and the children in insertion order.

"vard" is the key-value store of the Verdi project.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import count
from typing import Any, Final
from zlib import crc32

import msgspec

from vard_http._statemachine.v2.event import Event
from vard_http._statemachine.v2.event_history import MAX_HISTORY_EVENTS
from vard_http._statemachine.v2.stats import Stats
from vard_http._statemachine.v2.tree import Directory, Node, node_size
from vard_http._statemachine.v2.ttl import TTLIndex

_FORMAT_VERSION: Final = 1
_CHUNK_BYTES: Final = 64 * 1024
_CHECKSUM_BYTES: Final = 4
_ENTRY_OVERHEAD_BYTES: Final = 32
"""Estimates the encoded size of an entry without its name and value."""


class StoreSnapshotError(Exception):
    """Raised for chunks that are corrupt, truncated or not a snapshot of a v2 store."""


class StoreSnapshot(msgspec.Struct):
    """The content of a store at one moment.

    `history` is in index order. `clients` holds the sessions of vard's protocol (see
    _statemachine/vard_sessions.py), which the format carries but the store does not interpret. For
    encoding, each must have a `size` in bytes; after decoding, each is a plain list.
    """

    index: int
    stats: Stats
    history: list[Event]
    root: Directory
    clients: Sequence[Any] = ()


class DecodedStoreSnapshot(StoreSnapshot, kw_only=True):
    """A DecodedStoreSnapshot also has the TTL index and the size of its tree."""

    ttl: TTLIndex
    tree_bytes: int | None = None


_NodeFields = tuple[bytes | None, int, int, int]
"""The fields are value, modified, created and expires."""

_EventEntry = tuple[str, bytes, int, _NodeFields | None, _NodeFields | None, int, bool]
"""The fields are action, path, index, node, prev, now and refresh."""

_TreeEntry = tuple[int, bytes, bytes | None, int, int, int]
"""The fields are depth and name, followed by those of _NodeFields."""


class _Body(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
    """Gives the body of every chunk its number.

    Chunks are numbered from 0, so that a missing or reordered one is detected.
    """

    number: int


class _Head(_Body, tag="head"):
    version: int
    index: int
    stats: Stats


class _Events(_Body, tag="events"):
    entries: list[_EventEntry]


class _Clients(_Body, tag="clients"):
    entries: list[Any]


class _Nodes(_Body, tag="nodes"):
    entries: list[_TreeEntry]


class _End(_Body, tag="end"):
    pass


_encoder = msgspec.msgpack.Encoder()
type _Chunk = _Head | _Events | _Clients | _Nodes | _End
_decoder: msgspec.msgpack.Decoder[_Chunk] = msgspec.msgpack.Decoder(_Chunk)


def encode_store_snapshot(snapshot: StoreSnapshot) -> Iterator[bytes]:
    """Yields the chunks of a snapshot. Each has about 64 KiB, unless a single value is larger."""
    numbers = count()

    def encode_chunk(body: _Body) -> bytes:
        encoded = _encoder.encode(body)
        return crc32(encoded).to_bytes(_CHECKSUM_BYTES, "big") + encoded

    yield encode_chunk(_Head(next(numbers), _FORMAT_VERSION, snapshot.index, snapshot.stats))
    for events in _batches(_event_entries(snapshot.history)):
        yield encode_chunk(_Events(next(numbers), events))
    for clients in _batches((entry.size, entry) for entry in snapshot.clients):
        yield encode_chunk(_Clients(next(numbers), clients))
    for entries in _batches(_tree_entries(snapshot.root)):
        yield encode_chunk(_Nodes(next(numbers), entries))
    yield encode_chunk(_End(next(numbers)))


def decode_store_snapshot(chunks: Iterable[bytes]) -> DecodedStoreSnapshot:
    """Decodes and validates the chunks of a snapshot. Raises StoreSnapshotError."""
    decoder = StoreSnapshotDecoder()
    for chunk in chunks:
        decoder.add(chunk)
    return decoder.finish()


class StoreSnapshotDecoder:
    """Decodes a snapshot one chunk at a time. Its methods raise StoreSnapshotError."""

    def __init__(self, old_root: Directory | None = None) -> None:
        """Begins a tree that shares its unchanged files with the tree at `old_root`.

        A follower holds both trees until the last chunk, and may lack the memory for a whole copy.
        The old tree is only read, and may change meanwhile, because nodes are immutable.
        """
        self._old_root = old_root
        self._numbers = count()
        self._head: _Head | None = None
        self._history: list[Event] = []
        self._event_values: dict[bytes | None, bytes | None] = {}
        """Has the events' values, so that other events and the tree share them, as they did."""
        self._clients: list[Any] = []
        self._other_types: list[type] = []
        self._ttl = TTLIndex()
        self._tree_bytes = 0
        self._ancestors: list[Directory] = []
        self._names: list[bytes] = []
        self._old_ancestors: list[Directory | None] = []
        """Has the directory of the old tree, if any, for each of the `_ancestors`."""

    def add(self, chunk: bytes) -> None:
        body = _decode_chunk(chunk, next(self._numbers))
        if self._head is None:
            self._head = _require_head(body)
            return
        match body:
            case _Events():
                self._history.extend(map(self._decode_event, body.entries))
            case _Clients():
                self._clients.extend(body.entries)
            case _Nodes():
                self._add_nodes(body.entries)
            case _:
                self._other_types.append(type(body))

    def finish(self) -> DecodedStoreSnapshot:
        head = _require_head(self._head)
        if not self._ancestors or self._other_types != [_End]:
            raise StoreSnapshotError("the dump is not complete, or has trailing data")
        indexes = [event.index for event in self._history]
        first = head.index - len(indexes) + 1
        if len(indexes) > MAX_HISTORY_EVENTS or indexes != list(range(first, head.index + 1)):
            raise StoreSnapshotError(f"the events do not lead up to index {head.index}")
        return DecodedStoreSnapshot(
            head.index,
            head.stats,
            self._history,
            self._ancestors[0],
            self._clients,
            ttl=self._ttl,
            tree_bytes=self._tree_bytes,
        )

    def _decode_event(self, entry: _EventEntry) -> Event:
        action, path, index, node, prev, now, refresh = entry
        node_and_prev = (self._decode_event_node(node), self._decode_event_node(prev))
        return Event(action, path, index, *node_and_prev, now, refresh)

    def _decode_event_node(self, fields: _NodeFields | None) -> Node | None:
        if fields is None:
            return None
        return Node(self._event_values.setdefault(fields[0], fields[0]), *fields[1:])

    def _add_nodes(self, entries: Iterable[_TreeEntry]) -> None:
        ancestors = self._ancestors
        names = self._names
        old_ancestors = self._old_ancestors
        for depth, name, decoded, modified, created, expires in entries:
            value = self._event_values.get(decoded, decoded)
            # Sharing one int object between both indexes saves 32 bytes per node.
            node = Node(value, modified, modified if created == modified else created, expires)
            self._tree_bytes += node_size(name, node)
            entry = node if value is not None else Directory(node, {}, 0)
            if depth == 0 and not ancestors and isinstance(entry, Directory):
                ancestors.append(entry)
                names.append(name)
                old_ancestors.append(self._old_root)
                continue
            if not 0 < depth <= len(ancestors):
                raise StoreSnapshotError(f"node {name!r} is at depth {depth}, without a parent")
            if depth < len(ancestors):
                del ancestors[depth:], names[depth:], old_ancestors[depth:]
            siblings = ancestors[-1].children
            if name in siblings:
                raise StoreSnapshotError(f"node {name!r} is a duplicate")
            old_parent = old_ancestors[-1]
            old = None if old_parent is None else old_parent.children.get(name)
            if isinstance(entry, Directory):
                ancestors.append(entry)
                names.append(name)
                old_ancestors.append(old if isinstance(old, Directory) else None)
            elif isinstance(old, Node) and old == entry:
                entry = old
            siblings[name] = entry
            if expires:
                self._ttl.set(b"/".join([*names[:depth], name]), expires)


def _require_head(body: _Body | None) -> _Head:
    if not isinstance(body, _Head) or body.version != _FORMAT_VERSION:
        raise StoreSnapshotError("the first chunk is not a header of this version")
    return body


def decode_loose_chunk(chunk: bytes) -> tuple[int, int, list[_TreeEntry]]:
    """Returns an intact chunk's number, the store's index if it has that or 0, and its nodes."""
    body = _decoder.decode(chunk[_CHECKSUM_BYTES:])
    index = body.index if isinstance(body, _Head) else 0
    return body.number, index, body.entries if isinstance(body, _Nodes) else []


def _decode_chunk(chunk: bytes, number: int) -> _Chunk:
    """Returns the body of a chunk after verifying its checksum and number."""
    encoded = memoryview(chunk)[_CHECKSUM_BYTES:]
    if int.from_bytes(chunk[:_CHECKSUM_BYTES], "big") != crc32(encoded):
        raise StoreSnapshotError(f"chunk {number} is damaged: its checksum does not match")
    try:
        body = _decoder.decode(encoded)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise StoreSnapshotError(f"chunk {number} is not part of a dump: {error}") from error
    except RecursionError:
        # msgspec skips unknown counters recursively, so deep nesting can overflow the stack.
        raise StoreSnapshotError(
            f"chunk {number} is not part of a dump: nested too deeply"
        ) from None
    if body.number != number:
        raise StoreSnapshotError(f"chunk {body.number} where chunk {number} was expected")
    return body


def _batches[Entry](entries: Iterable[tuple[int, Entry]]) -> Iterator[list[Entry]]:
    """Groups (size in bytes, entry) pairs into lists that fill about one chunk each."""
    batch: list[Entry] = []
    free_bytes = _CHUNK_BYTES
    for size, entry in entries:
        batch.append(entry)
        free_bytes -= size + _ENTRY_OVERHEAD_BYTES
        if free_bytes <= 0:
            yield batch
            batch = []
            free_bytes = _CHUNK_BYTES
    if batch:
        yield batch


def _event_entries(history: Iterable[Event]) -> Iterator[tuple[int, _EventEntry]]:
    for event in history:
        node = _node_fields(event.node)
        prev = _node_fields(event.prev)
        size = len(event.path) + sum(len(state[0] or b"") for state in (node, prev) if state)
        fields = (event.action, event.path, event.index, node, prev, event.now, event.refresh)
        yield size, fields


def _node_fields(node: Node | None) -> _NodeFields | None:
    return None if node is None else (node.value, node.modified, node.created, node.expires)


def _tree_entries(root: Directory) -> Iterator[tuple[int, _TreeEntry]]:
    """Yields (size in bytes, entry) for every node, depth first."""
    node = root.node
    yield 0, (0, b"", None, node.modified, node.created, node.expires)
    levels = [iter(root.children.items())]
    while levels:
        depth = len(levels)
        for name, child in levels[-1]:
            if isinstance(child, Directory):
                node = child.node
                yield len(name), (depth, name, None, node.modified, node.created, node.expires)
                levels.append(iter(child.children.items()))
                break
            value = child.value
            size = len(name) + (len(value) if value is not None else 0)
            yield size, (depth, name, value, child.modified, child.created, child.expires)
        else:
            levels.pop()

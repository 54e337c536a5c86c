"""A store's content as a sequence of chunks, and back.

A chunk is the CRC-32 of its body (4 bytes, big-endian) and a msgpack body: first a Head, then
Events, Clients (none unless vard's protocol was used) and Nodes as many as needed, last an End. The
tree is walked from the root downwards, each directory before its children and children in order of
insertion.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, count
from typing import Any, Final, TypeAlias, TypeVar
from zlib import crc32

import msgspec

from vard_http.v2.store.event import Event
from vard_http.v2.store.event_history import MAX_HISTORY_EVENTS
from vard_http.v2.store.stats import Stats
from vard_http.v2.store.tree import Directory, Node
from vard_http.v2.store.ttl import TTLIndex

_FORMAT_VERSION: Final = 1
_CHUNK_BYTES: Final = 64 * 1024
_ENTRY_OVERHEAD_BYTES: Final = 32
"""About what an entry takes besides its name and value, in bytes."""


class StoreSnapshotError(Exception):
    """A dump is damaged or cut short, or not a dump."""


class StoreSnapshot(msgspec.Struct):
    """All that is dumped of a store.

    `history` is in order of index. `clients` are those of vard (statemachine/vard_sessions.py),
    for which the
    format has a place and which mean nothing to a store: each has a `size` in bytes, and is a mere
    list when it was read back.
    """

    index: int
    stats: Stats
    history: list[Event]
    root: Directory
    clients: Sequence[Any] = ()


class DecodedStoreSnapshot(StoreSnapshot, kw_only=True):
    """An image that was read back, with the expiry times found in its tree."""

    ttl: TTLIndex


_NodeFields = tuple[bytes | None, int, int, int]
"""value, modified, created, expires"""

_EventEntry = tuple[str, bytes, int, _NodeFields | None, _NodeFields | None, int, bool]
"""action, path, index, node, prev, now, refresh"""

_TreeEntry = tuple[int, bytes, bytes | None, int, int, int]
"""depth, name, then as _NodeFields"""


_Entry = TypeVar("_Entry")


class _Body(msgspec.Struct, array_like=True, forbid_unknown_fields=True):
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
_Chunk: TypeAlias = _Head | _Events | _Clients | _Nodes | _End
_decoder: msgspec.msgpack.Decoder[_Chunk] = msgspec.msgpack.Decoder(_Chunk)


def encode_store_snapshot(image: StoreSnapshot) -> Iterator[bytes]:
    """The chunks of `image`, each of about 64 KiB (more only for a single larger value)."""
    numbers = count()

    def seal(body: _Body) -> bytes:
        encoded = _encoder.encode(body)
        return crc32(encoded).to_bytes(4, "big") + encoded

    yield seal(_Head(next(numbers), _FORMAT_VERSION, image.index, image.stats))
    for events in _batches(_event_entries(image.history)):
        yield seal(_Events(next(numbers), events))
    for clients in _batches((entry.size, entry) for entry in image.clients):
        yield seal(_Clients(next(numbers), clients))
    for entries in _batches(_tree_entries(image.root)):
        yield seal(_Nodes(next(numbers), entries))
    yield seal(_End(next(numbers)))


def decode_store_snapshot(chunks: Iterable[bytes]) -> DecodedStoreSnapshot:
    """The content that was written as `chunks`. Raises DumpError."""
    bodies = _bodies(chunks)
    head = next(bodies, None)
    if not isinstance(head, _Head) or head.version != _FORMAT_VERSION:
        raise StoreSnapshotError("the first chunk is not a head of this version")
    history: list[Event] = []
    clients: list[Any] = []
    rest: list[_Body] = []

    def nodes() -> Iterator[list[_TreeEntry]]:
        """Those of the tree, while what comes before them is kept."""
        for body in bodies:
            match body:
                case _Events():
                    history.extend(map(_read_event, body.entries))
                case _Clients():
                    clients.extend(body.entries)
                case _Nodes():
                    yield body.entries
                case _:
                    rest.append(body)

    root, ttl = _read_tree(chain.from_iterable(nodes()))
    if root is None or [type(body) for body in rest] != [_End]:
        raise StoreSnapshotError("the dump is not complete, or something comes after its end")
    indexes = [event.index for event in history]
    first = head.index - len(indexes) + 1
    if len(indexes) > MAX_HISTORY_EVENTS or indexes != list(range(first, head.index + 1)):
        raise StoreSnapshotError(f"the history does not lead up to index {head.index}")
    return DecodedStoreSnapshot(head.index, head.stats, history, root, clients, ttl=ttl)


def _bodies(chunks: Iterable[bytes]) -> Iterator[_Chunk]:
    for number, chunk in enumerate(chunks):
        encoded = memoryview(chunk)[4:]
        if int.from_bytes(chunk[:4], "big") != crc32(encoded):
            raise StoreSnapshotError(f"chunk {number} is damaged: its checksum does not match")
        try:
            body = _decoder.decode(encoded)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise StoreSnapshotError(f"chunk {number} is not part of a dump: {error}") from error
        except RecursionError:
            # Counters that this version does not know are skipped, however deep they are.
            raise StoreSnapshotError(
                f"chunk {number} is not part of a dump: nested too deeply"
            ) from None
        if body.number != number:
            raise StoreSnapshotError(f"chunk {body.number} where chunk {number} was due")
        yield body


def _read_tree(entries: Iterable[_TreeEntry]) -> tuple[Directory | None, TTLIndex]:
    """The root, None if there are no entries, and the expiry times."""
    ttl = TTLIndex()
    above: list[Directory] = []
    names: list[bytes] = []
    for depth, name, value, modified, created, expires in entries:
        # One int object for both indexes saves 32 bytes a node.
        node = Node(value, modified, modified if created == modified else created, expires)
        entry = node if value is not None else Directory(node, {}, 0)
        if depth == 0 and not above and isinstance(entry, Directory):
            above.append(entry)
            names.append(name)
            continue
        if not 0 < depth <= len(above):
            raise StoreSnapshotError(f"node {name!r} is at depth {depth}, without a parent")
        if depth < len(above):
            del above[depth:], names[depth:]
        siblings = above[-1].children
        if name in siblings:
            raise StoreSnapshotError(f"node {name!r} is there twice")
        siblings[name] = entry
        if isinstance(entry, Directory):
            above.append(entry)
            names.append(name)
        if expires:
            ttl.set(b"/".join([*names[:depth], name]), expires)
    return above[0] if above else None, ttl


def _batches(entries: Iterable[tuple[int, _Entry]]) -> Iterator[list[_Entry]]:
    """Cut entries, given with their sizes in bytes, into lists of about a chunk each."""
    batch: list[_Entry] = []
    room = _CHUNK_BYTES
    for size, entry in entries:
        batch.append(entry)
        room -= size + _ENTRY_OVERHEAD_BYTES
        if room <= 0:
            yield batch
            batch, room = [], _CHUNK_BYTES
    if batch:
        yield batch


def _event_entries(history: Iterable[Event]) -> Iterator[tuple[int, _EventEntry]]:
    for event in history:
        node, prev = _fields(event.node), _fields(event.prev)
        size = len(event.path) + sum(len(part[0] or b"") for part in (node, prev) if part)
        fields = (event.action, event.path, event.index, node, prev, event.now, event.refresh)
        yield size, fields


def _fields(node: Node | None) -> _NodeFields | None:
    return None if node is None else (node.value, node.modified, node.created, node.expires)


def _read_event(entry: _EventEntry) -> Event:
    action, path, index, node, prev, now, refresh = entry
    return Event(action, path, index, node and Node(*node), prev and Node(*prev), now, refresh)


def _tree_entries(root: Directory) -> Iterator[tuple[int, _TreeEntry]]:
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

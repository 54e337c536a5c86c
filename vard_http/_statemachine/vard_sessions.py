"""Applies the requests of the vard protocol to the v2 store, each exactly once.

vard is the key-value store of the Verdi project, specified in VarD.v and Raft.v. Its keys are flat,
and map to files of the v2 tree (docs/internals/vard-protocol.md). To detect repeated requests,
the last response to each client is replicated too. This is Raft.v's `clientCache`, here with a
size limit. Snapshots store it inside the v2 chunks, as version 0.1 did.
"""

from collections.abc import Iterable
from enum import IntEnum
from typing import Annotated, Final, Literal, NamedTuple, final

import msgspec

from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._statemachine.v2 import (
    NODE_BYTES,
    Directory,
    Store,
    StoreError,
    StoreSnapshotError,
)
from vard_http._statemachine.v2.errors import NOT_A_DIRECTORY, NOT_A_FILE

MAX_CLIENTS: Final = 10_000
"""The cache holds this many clients. All members must use the same limits, or they diverge."""

MAX_CACHE_BYTES: Final = 32 << 20
"""The keys and values in the cached outputs may take this many bytes."""

MAX_VALUE_BYTES: Final = 65_536
"""This limit comes from vard, where a request must fit into one datagram between nodes."""

type Operation = Literal["get", "put", "del", "cas", "cad"]
type RequestNumber = Annotated[int, msgspec.Meta(ge=0)]
type ClientId = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]

_ALPHABET: Final = b"/0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
TAG: Final = b"\xa4vard"
"""The msgpack string "vard". It follows the one-byte array header of a ClientRequest."""

TAG_POSITION: Final = slice(1, 1 + len(TAG))


class Rejection(IntEnum):
    """Explains the failure of a request that would succeed on VarD.v's flat keys."""

    NONE = 0
    DIRECTORY = 1
    BELOW_A_KEY = 2
    FOREIGN_VALUE = 3


_REJECTIONS: Final = {NOT_A_FILE: Rejection.DIRECTORY, NOT_A_DIRECTORY: Rejection.BELOW_A_KEY}


class Output(msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True):
    """Holds the new and the `old` value of `key` after a request (VarD.v `Response`)."""

    key: bytes
    value: bytes | None
    old: bytes | None
    rejection: Rejection = Rejection.NONE

    @property
    def size(self) -> int:
        """Returns the total bytes of the key and both values."""
        return len(self.key) + len(self.value or b"") + len(self.old or b"")


class ClientEntry(NamedTuple):
    """Holds the number and the output of one client's last request."""

    client: ClientId
    number: RequestNumber
    output: Output

    @property
    def size(self) -> int:
        """Returns the approximate size of the entry in a snapshot, in bytes."""
        return len(self.client) + self.output.size


@final
class ClientRequest(
    msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True, tag="vard"
):
    """A ClientRequest is the command for request `number` of a client (Raft.v `ClientRequest`).

    `now` is the proposer's time. PUT and CAS write `value`. CAS and CAD compare with `expected`;
    for CAS, None means that the key must not exist.
    """

    now: int
    client: ClientId
    number: RequestNumber
    operation: Operation
    key: bytes
    value: bytes = b""
    expected: bytes | None = None

    @property
    def path(self) -> bytes:
        """Returns the key's path in the v2 store. As in /v2/keys, extra slashes are ignored."""
        return b"/".join([KEYS_PREFIX, *filter(None, self.key.split(b"/"))])

    @property
    def added_bytes(self) -> int:
        """Returns how much the request may add to `Store.size`."""
        return len(self.path) + len(self.value) + NODE_BYTES if self.value else 0


encode = msgspec.msgpack.Encoder().encode
decode = msgspec.msgpack.Decoder(ClientRequest).decode


class ClientCache:
    """Remembers the last request of each recently active client.

    Raft.v never forgets a client. This cache evicts the client whose last request was applied
    longest ago. All members apply in the same order, so they evict the same clients.
    """

    def __init__(self, entries: Iterable[ClientEntry] = ()) -> None:
        self._last: dict[bytes, ClientEntry] = {}
        self.size = 0
        """The total bytes of the keys and values in the cached outputs."""
        for entry in entries:
            self.save(entry)

    @classmethod
    def restored(cls, entries: Iterable[object]) -> ClientCache:
        """Builds a cache from the `entries` of a snapshot. Raises StoreSnapshotError."""
        try:
            return cls(msgspec.convert(list(entries), list[ClientEntry]))
        except msgspec.ValidationError as error:
            raise StoreSnapshotError(f"the vard client cache is damaged: {error}") from error

    def __len__(self) -> int:
        return len(self._last)

    def last(self, client: bytes) -> ClientEntry | None:
        """Returns the last request of `client`, or None (Raft.v `getLastId`)."""
        return self._last.get(client)

    def save(self, entry: ClientEntry) -> None:
        """Stores `entry` as the most recent one, and evicts old ones to stay within the limits."""
        self._forget(entry.client)
        self._last[entry.client] = entry
        self.size += entry.output.size
        while len(self._last) > MAX_CLIENTS or (
            self.size > MAX_CACHE_BYTES and len(self._last) > 1
        ):
            self._forget(next(iter(self._last)))

    def entries(self) -> list[ClientEntry]:
        """Returns all entries in eviction order."""
        return list(self._last.values())

    def apply(self, store: Store, request: ClientRequest) -> None:
        """Applies `request` and caches its output, unless it is a repeat.

        This corresponds to `cacheApplyEntry` in Raft.v.
        """
        last = self.last(request.client)
        if last is None or last.number < request.number:
            self.save(ClientEntry(request.client, request.number, handle(store, request)))

    def _forget(self, client: bytes) -> None:
        last = self._last.pop(client, None)
        if last is not None:
            self.size -= last.output.size


def is_word(value: bytes) -> bool:
    """Returns whether vard's protocol can express `value`: letters, digits and "/", or just "-"."""
    if not 0 < len(value) <= MAX_VALUE_BYTES:
        return False
    return not value.translate(None, _ALPHABET) or value == b"-"


def handle(store: Store, request: ClientRequest) -> Output:
    """Executes `request` on the store and returns its output (VarD.v `VarDHandler`).

    A directory is not a key: it has no value and cannot be given one. A file whose value the
    protocol cannot express (see `is_word`) is never changed.
    """
    key = request.key
    operation = request.operation
    path = request.path
    node = store.lookup(path) if operation == "get" else store.peek(path)
    old = None if node is None or isinstance(node, Directory) else node.value
    if old is not None and not is_word(old):
        return Output(key, None, None, Rejection.FOREIGN_VALUE)
    if operation == "get":
        return Output(key, old, old)
    creates = operation == "put" or (operation == "cas" and request.expected is None)
    if creates and isinstance(node, Directory):
        return Output(key, None, None, Rejection.DIRECTORY)
    try:
        _change(store, path, request)
    except StoreError as error:
        rejection = _REJECTIONS.get(error.code, Rejection.NONE) if creates else Rejection.NONE
        return Output(key, old, old, rejection)
    return Output(key, request.value if operation in ("put", "cas") else None, old)


def _change(store: Store, path: bytes, request: ClientRequest) -> None:
    """Performs the write of `request`. If it raises StoreError, nothing has changed."""
    value = request.value
    expected = request.expected
    now = request.now
    match request.operation:
        case "put":
            store.set(path, value, now=now)
        case "cas" if expected is None:
            store.create(path, value, now=now)
        case "cas":
            store.compare_and_swap(path, value, prev_value=expected, now=now)
        case "cad":
            store.compare_and_delete(path, prev_value=expected, now=now)
        case _:
            store.delete(path, now=now)

"""The part of vard's clients: VarD.v's requests on v2's tree, each carried out once.

Their keys are flat, and files of the tree (docs/vard-protocol.md). What each client was answered
last is replicated, too: Raft.v's `clientCache`, here with a bound. In a snapshot it has its place
within the image of the store, where version 0.1 put it.
"""

from collections.abc import Iterable
from enum import IntEnum
from typing import Annotated, Final, Literal, NamedTuple, TypeAlias, final

import msgspec

from vard_http.gocompat.encoding import KEYS_PREFIX
from vard_http.v2.store import NODE_BYTES, Directory, Store, StoreError, StoreSnapshotError
from vard_http.v2.store.errors import NOT_A_DIRECTORY, NOT_A_FILE

MAX_CLIENTS: Final = 10_000
"""Clients that are remembered. Like CACHE_BYTES, part of what replicas have to agree on."""

MAX_CACHE_BYTES: Final = 32 << 20
"""Bytes of keys and values in the remembered outputs."""

MAX_VALUE_BYTES: Final = 65_536
"""Bytes; in vard a request has to fit into one datagram between its nodes."""

Operation: TypeAlias = Literal["get", "put", "del", "cas", "cad"]
RequestNumber: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
ClientId: TypeAlias = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]

_ALPHABET: Final = b"/0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
TAG: Final = b"\xa4vard"
"""What the msgpack of a command of this part has as bytes 1 to 5, behind its array's length."""


class Rejection(IntEnum):
    """Why a request came to nothing that VarD.v, whose keys are flat, always carries out."""

    NONE = 0
    DIRECTORY = 1
    BELOW_A_KEY = 2
    FOREIGN_VALUE = 3


_REJECTIONS: Final = {NOT_A_FILE: Rejection.DIRECTORY, NOT_A_DIRECTORY: Rejection.BELOW_A_KEY}


class Output(msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True):
    """VarD.v `Response`: the value of `key` after a request, and the `old` one before it."""

    key: bytes
    value: bytes | None
    old: bytes | None
    rejection: Rejection = Rejection.NONE

    @property
    def size(self) -> int:
        """Bytes of key and values."""
        return len(self.key) + len(self.value or b"") + len(self.old or b"")


class ClientEntry(NamedTuple):
    """One client, the number of its last request, and the output of that."""

    client: ClientId
    number: RequestNumber
    output: Output

    @property
    def size(self) -> int:
        """Bytes of it in a snapshot, about."""
        return len(self.client) + self.output.size


@final
class ClientRequest(
    msgspec.Struct, array_like=True, gc=False, frozen=True, forbid_unknown_fields=True, tag="vard"
):
    """Raft.v `ClientRequest`: what one of vard's clients asks for as its request `number`.

    `now` is the proposer's clock. `value` is what PUT and CAS write, `expected` what CAS (None: no
    key) and CAD want to find.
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
        """The file that the key is: that of /v2/keys/KEY, so needless slashes do not matter."""
        return b"/".join([KEYS_PREFIX, *filter(None, self.key.split(b"/"))])

    @property
    def added_bytes(self) -> int:
        """What it may add to Store.size."""
        return len(self.path) + len(self.value) + NODE_BYTES if self.value else 0


encode = msgspec.msgpack.Encoder().encode
decode = msgspec.msgpack.Decoder(ClientRequest).decode


class ClientCache:
    """The last request of each client, those that were applied latest.

    Raft.v never forgets one. Here the client whose last request was applied longest ago goes first;
    so all replicas, which apply in the same order, forget the same ones.
    """

    def __init__(self, entries: Iterable[ClientEntry] = ()) -> None:
        self._last: dict[bytes, ClientEntry] = {}
        self.size = 0
        """Bytes of keys and values in the remembered outputs."""
        for entry in entries:
            self.save(entry)

    @classmethod
    def restored(cls, entries: Iterable[object]) -> "ClientCache":
        """The cache whose `entries` a snapshot has. Raises DumpError."""
        try:
            return cls(msgspec.convert(list(entries), list[ClientEntry]))
        except msgspec.ValidationError as error:
            raise StoreSnapshotError(
                f"what vard's clients were answered is damaged: {error}"
            ) from error

    def __len__(self) -> int:
        return len(self._last)

    def last(self, client: bytes) -> ClientEntry | None:
        """Raft.v `getLastId`."""
        return self._last.get(client)

    def save(self, entry: ClientEntry) -> None:
        """Remember the last request of a client, which is the latest of all."""
        self._forget(entry.client)
        self._last[entry.client] = entry
        self.size += entry.output.size
        while len(self._last) > MAX_CLIENTS or (
            self.size > MAX_CACHE_BYTES and len(self._last) > 1
        ):
            self._forget(next(iter(self._last)))

    def entries(self) -> list[ClientEntry]:
        """All that is remembered, in the order in which it would be forgotten."""
        return list(self._last.values())

    def apply(self, store: Store, request: ClientRequest) -> None:
        """Raft.v `cacheApplyEntry`: once, however often it comes; the output is in the cache."""
        last = self.last(request.client)
        if last is None or last.number < request.number:
            self.save(ClientEntry(request.client, request.number, handle(store, request)))

    def _forget(self, client: bytes) -> None:
        last = self._last.pop(client, None)
        if last is not None:
            self.size -= last.output.size


def is_word(value: bytes) -> bool:
    """Whether vard's protocol can tell `value`: letters, digits and slashes, or a dash alone."""
    if not 0 < len(value) <= MAX_VALUE_BYTES:
        return False
    return not value.translate(None, _ALPHABET) or value == b"-"


def handle(store: Store, request: ClientRequest) -> Output:
    """VarD.v `VarDHandler`.

    A directory is no key: it has no value, and none can be given to it. What vard cannot tell it
    does not change either: a file whose value is not a word is left alone.
    """
    key, operation, path = request.key, request.operation, request.path
    found = store.lookup(path) if operation == "get" else store.peek(path)
    old = None if found is None or isinstance(found, Directory) else found.value
    if old is not None and not is_word(old):
        return Output(key, None, None, Rejection.FOREIGN_VALUE)
    if operation == "get":
        return Output(key, old, old)
    creates = operation == "put" or (operation == "cas" and request.expected is None)
    if creates and isinstance(found, Directory):
        return Output(key, None, None, Rejection.DIRECTORY)
    try:
        _change(store, path, request)
    except StoreError as error:
        refusal = _REJECTIONS.get(error.code, Rejection.NONE) if creates else Rejection.NONE
        return Output(key, old, old, refusal)
    return Output(key, request.value if operation in ("put", "cas") else None, old)


def _change(store: Store, path: bytes, request: ClientRequest) -> None:
    """Raises StoreError, and then nothing has changed."""
    value, expected, now = request.value, request.expected, request.now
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

"""The server's state machine, which routes each command to its component.

| component | commands in the log | place in a snapshot |
| --- | --- | --- |
| `members` | `set` below /0, configuration changes | in the v2 tree, below /0 |
| v2 store | `set`, `create`, `update`, `cas`, `delete`, `cad`, `get`, `sync` | the v2 chunks |
| `vard_sessions` | `vard` | inside the v2 chunks |
| `key_history` | `by`: a v2 command with its author | its own chunks |
| `purges` | `history purge` | one chunk, after the first purge |
| `backup_progress` | `backup progress` | one chunk, once a continuous backup has run |
| `incarnation_applier` | `history id` | one chunk, once the incarnation has an ID |
| `bump` | `bump` | none: it changes the counters of both stores |
| v3 store (`mvcc/`) | several kinds; see `appliers` | its own chunks; see `appliers` |

`sync` carries the leader's time. It is the only command that makes v2 keys expire.

"vard" is the key-value store of the Verdi project.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby
from typing import Final

import msgspec

from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._protobuf.fences import STRICT_FENCES
from vard_http._statemachine import appliers, members, vard_sessions
from vard_http._statemachine import v2_history as key_history
from vard_http._statemachine.appliers import Applier, ApplierCommand
from vard_http._statemachine.backup_progress import BackupProgressApplier
from vard_http._statemachine.bump import BumpApplier
from vard_http._statemachine.incarnation import IncarnationApplier
from vard_http._statemachine.members import SYSTEM_PREFIX, read_cluster
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.batches import KIND_BATCH
from vard_http._statemachine.mvcc.snapshot import ROW_FRAMING_BYTES
from vard_http._statemachine.protocol import (
    MORE_DUE,
    REQUEST_NUMBER_BYTES,
    UNFINISHED,
    Cluster,
    Restoration,
    Staging,
    UnsupportedByCluster,
)
from vard_http._statemachine.purges import PurgeApplier
from vard_http._statemachine.restoration import ServerRestoration
from vard_http._statemachine.v2 import Command as StoreCommand
from vard_http._statemachine.v2 import (
    Directory,
    Set,
    Store,
    StoreError,
    Sync,
    apply,
    decode,
    digest_in_slices,
    encode,
)
from vard_http._statemachine.v2.command import CommandError, require_absolute_path
from vard_http._statemachine.v2.snapshot import (
    DecodedStoreSnapshot,
    StoreSnapshot,
    decode_store_snapshot,
    encode_store_snapshot,
)
from vard_http._statemachine.v2_history import AuthoredCommand, KeyHistoryApplier
from vard_http._statemachine.vard_sessions import ClientCache, ClientRequest
from vard_http._util.sizes import LARGE_MESSAGES
from vard_http.raft import Change

type Command = StoreCommand | AuthoredCommand | ClientRequest | ApplierCommand

VERSION_WAIT_SECONDS: Final = 5.0
"""A leader waits this long for all members to start before it sets the cluster version."""

VERSION_RETRY_SECONDS: Final = 7.0
"""A leader proposes the version again only after this long, which is the default request timeout.

Until then the first proposal may be waiting for a disk, and a second would use up another v2 index.
"""

MAX_EXPIRED_NODES_PER_SYNC: Final = 2000
"""One `sync` deletes this many nodes, in about 10 ms, plus any that expire at the same instant."""

_BATCH_PREFIX: Final = appliers.encode(KIND_BATCH, b"")
_BATCH_START: Final = REQUEST_NUMBER_BYTES + len(_BATCH_PREFIX)


class ServerMachine:
    """Holds all replicated state of a member.

    It implements `protocol.Machine`, which documents most of its methods.
    """

    first_run = 0
    """This process publishes it with its name; see `IncarnationClaim.first_run`."""

    _partial_sync_time: int | None = None
    """On a leader, this is the time in a proposed `sync` that leaves expired nodes for the next."""

    _version_proposed_at: float | None = None
    """On a leader, this is for how long it had led when it last proposed the cluster version."""

    _checked_cluster: Cluster | None = None
    _authors_supported = False
    """Caches whether all members of `_checked_cluster` support AuthoredCommand."""

    def __init__(self, appliers: Sequence[Applier] = ()) -> None:
        """Creates an empty state machine.

        `appliers` are the components besides the v2 store and vard's sessions. They must be empty.
        """
        self.store = Store()
        self.clients = ClientCache()
        histories = [applier for applier in appliers if isinstance(applier, KeyHistoryApplier)]
        self._v3 = next((each for each in appliers if isinstance(each, V3Applier)), None)
        self.backup = BackupProgressApplier()
        self.incarnation_applier = IncarnationApplier()
        self.bump = BumpApplier(self.store, self._v3) if self._v3 else None
        self.appliers: tuple[Applier, ...] = (
            *appliers,
            *(PurgeApplier(self.store, applier.changes) for applier in histories),
            *((self.backup, self.incarnation_applier) if self._v3 else ()),
            *((self.bump,) if self.bump else ()),
        )
        self._by_kind = {kind: applier for applier in self.appliers for kind in applier.kinds}
        self.cluster: Cluster = read_cluster(self.store)
        for applier in histories:
            self.store.register_recorder(applier.record)
            applier.register_directory_expiry(self.store.directory_expiry)
            applier.register_support_check(self._supports_authors)
        if self._v3 is not None:
            self._v3.register_support_check(self.supports)

    def _supports_authors(self) -> bool:
        # Every v2 write asks. A Cluster is immutable, so the same object has the same members.
        if self._checked_cluster is not self.cluster:
            self._checked_cluster = self.cluster
            self._authors_supported = self.supports(key_history.KIND)
        return self._authors_supported

    def encode(self, command: Command) -> bytes:
        if type(command) is AuthoredCommand:
            if self._supports_authors():
                return key_history.encode(command)
            return encode(command.command)  # Older members get the write without its author.
        if type(command) is ApplierCommand:
            self.require_supported(command.kind)
            return appliers.encode(command.kind, command.body)
        if type(command) is ClientRequest:
            return vard_sessions.encode(command)
        return encode(command)

    def decode(self, data: bytes) -> Command:
        try:
            if data.startswith(key_history.PREFIX):
                return key_history.decode(data)
            if data[:1] != appliers.COMMAND_MARKER:
                if data[vard_sessions.TAG_POSITION] == vard_sessions.TAG:
                    return vard_sessions.decode(data)
                return decode(data)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise CommandError(f"not a command: {error}") from error
        command = appliers.decode(data)
        if command.kind not in self._by_kind:
            raise appliers.unknown_kind_error(command.kind)
        return command

    def check(self, data: bytes) -> None:
        command = self.decode(data)
        if isinstance(command, AuthoredCommand):
            require_absolute_path(command.command)
        elif isinstance(command, ApplierCommand):
            self.require_supported(command.kind)
            self._by_kind[command.kind].check(command.kind, command.body)

    def require_supported(self, kind: str) -> None:
        """Raises UnsupportedByCluster unless every member has published that it supports `kind`.

        A member that was added but never started is ignored, so that it cannot block the others. If
        it lacks `kind`, it will fail to join a cluster whose log already contains that kind.
        """
        for member in self.cluster.members.values():
            if kind not in member.commands and member.has_started:
                raise UnsupportedByCluster(f"member {member.name} does not know {kind!r} yet")

    def supports(self, kind: str) -> bool:
        """Returns whether `require_supported` would pass."""
        try:
            self.require_supported(kind)
        except UnsupportedByCluster:
            return False
        return True

    def apply(self, index: int, command: Command) -> object:
        """Applies a command. The outcome of a v2 command is an Event, None or a StoreError."""
        store = self.store
        if type(command) is AuthoredCommand:
            store.author = command.by
            command = command.command
        elif type(command) is ApplierCommand:
            if command.decoded is not None and self._v3 is not None:
                result = self._v3.apply(index, command.kind, command.body, batch=command.decoded)
            else:
                result = self._by_kind[command.kind].apply(index, command.kind, command.body)
            return UNFINISHED if result is None else result
        elif type(command) is ClientRequest:
            store.author = command.client.hex()
            self.clients.apply(store, command)
            return None
        else:
            store.author = ""
        outcome: object
        try:
            if type(command) is not Set or command.directory or command.refresh:
                outcome = apply(store, command)
            else:
                # This is the fast path for the most common write, a plain set of a file.
                outcome = store.overwrite(command.path, command.value, command.expires, command.now)
        except StoreError as error:
            outcome = error.with_traceback(None)  # It would make a cycle with this frame.
        if type(command) is Set:
            # A member has published its attributes, or the leader has set the cluster version.
            # The comparison is the cheaper way to rule out the keys of users.
            if command.path < KEYS_PREFIX and command.path.startswith(SYSTEM_PREFIX):
                self.cluster = read_cluster(self.store)
        elif type(command) is Sync and command.now == self._partial_sync_time:
            self._partial_sync_time = None
            return MORE_DUE
        return outcome

    def replay(self, index: int, data: bytes) -> object:
        """Decodes and applies an entry's data, for whose outcome no client of this member waits.

        The result only tells whether the command is UNFINISHED.
        """
        if self._v3 is None or data[REQUEST_NUMBER_BYTES:_BATCH_START] != _BATCH_PREFIX:
            return self.apply(index, self.decode(data[REQUEST_NUMBER_BYTES:]))
        body = memoryview(data)[_BATCH_START:]
        result = self._v3.apply(index, KIND_BATCH, body, responds=False)
        return UNFINISHED if result is None else result

    def reconfigure(self, index: int, change: Change) -> None:
        members.apply_change(self.store, change)
        self.cluster = read_cluster(self.store)

    def publish_command(self, now: int, me: int, name: str, client_urls: Iterable[str]) -> Command:
        kinds = (*self._by_kind, LARGE_MESSAGES, STRICT_FENCES)
        attributes = members.attributes(name, client_urls, kinds, self.first_run)
        return Set(now, members.attributes_path(me), attributes)

    def due_commands(self, now: int, leader_seconds: float) -> Iterator[Command]:
        """Yields a `sync` if any key has a TTL, and sets the version of a new cluster."""
        if now and self.store.has_ttl:
            cutoff = self.store.cutoff(now, MAX_EXPIRED_NODES_PER_SYNC)
            self._partial_sync_time = cutoff if cutoff < now else None
            yield Sync(cutoff)
        if self.cluster.version is None and self._is_version_due(leader_seconds):
            self._version_proposed_at = leader_seconds
            yield Set(now, members.VERSION, members.CLUSTER_VERSION)

    def _is_version_due(self, leader_seconds: float) -> bool:
        proposed_at = self._version_proposed_at
        # If `leader_seconds` has decreased, that proposal was lost with an earlier term.
        if proposed_at is not None and 0 <= leader_seconds - proposed_at < VERSION_RETRY_SECONDS:
            return False
        all_started = all(member.has_started for member in self.cluster.members.values())
        return all_started or leader_seconds > VERSION_WAIT_SECONDS

    def sweep(self) -> bool:
        return self.store.sweep()

    # Snapshots.

    @property
    def stored_bytes(self) -> int:
        return self.store.size

    @property
    def snapshot_bytes(self) -> int:
        return (
            self.store.snapshot_size
            + self.clients.size
            + sum(applier.size for applier in self.appliers)
        )

    @property
    def transfer_bytes(self) -> int:
        stores = (each.store for each in self.appliers if isinstance(each, V3Applier))
        rows = sum(store.revisions.readable_rows for store in stores)
        return self.snapshot_bytes + rows * ROW_FRAMING_BYTES

    @property
    def v3_history_bytes(self) -> int:
        """Returns the part of `transfer_bytes` that is v3's key history, with its deleted keys."""
        stores = (applier.store for applier in self.appliers if isinstance(applier, V3Applier))
        return sum(store.revisions.obsolete.retained_bytes for store in stores)

    @property
    def own_snapshot_bytes(self) -> int:
        applier_bytes = sum(applier.size for applier in self.appliers if not applier.is_persistent)
        return self.store.snapshot_size + self.clients.size + applier_bytes

    @property
    def has_applier_state(self) -> bool:
        """Returns whether any applier holds state, which the first format of a backup lacks."""
        return any(applier.size for applier in self.appliers)

    def freeze(self) -> Iterator[bytes]:
        return chain(encode_store_snapshot(self.image()), self._freeze(persistent=False))

    def image(self) -> StoreSnapshot:
        """Returns a snapshot of the v2 store and vard's sessions."""
        return msgspec.structs.replace(self.store.freeze(), clients=self.clients.entries())

    def freeze_persistent(
        self, *, with_v3_history: bool = True, as_stored: bool = False
    ) -> Iterator[bytes]:
        return self._freeze(persistent=True, with_v3_history=with_v3_history, as_stored=as_stored)

    def freeze_appliers(self) -> Iterator[bytes]:
        """Returns the snapshot chunks of all appliers, as of this call."""
        return chain(self._freeze(persistent=False), self._freeze(persistent=True))

    def _freeze(
        self, *, persistent: bool, with_v3_history: bool = True, as_stored: bool = False
    ) -> Iterator[bytes]:
        def freeze(applier: Applier) -> Iterator[bytes]:
            if isinstance(applier, V3Applier):
                return applier.freeze(with_history=with_v3_history, as_stored=as_stored)
            return applier.freeze()

        selected = [applier for applier in self.appliers if applier.is_persistent is persistent]
        # This is a list so that every applier is frozen now, not when its chunks are read.
        frozen = [(next(iter(applier.kinds)), freeze(applier)) for applier in selected]
        return (appliers.encode_chunk(kind, data) for kind, group in frozen for data in group)

    def is_persistent_chunk(self, chunk: bytes) -> bool:
        kind = appliers.chunk_kind(chunk)
        return kind in self._by_kind and self._by_kind[kind].is_persistent

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Restores a snapshot. Appliers without chunks in it are reset, unless persistent."""
        unrestored = list(self.appliers)
        for kind, group in groupby(chunks, appliers.chunk_kind):
            if not kind:
                self._adopt_v2(decode_store_snapshot(group))
            elif kind in self._by_kind:
                applier = self._by_kind[kind]
                applier.restore(map(appliers.decode_chunk, group))
                unrestored.remove(applier)
            else:
                raise appliers.unknown_kind_error(kind)
        for applier in unrestored:
            applier.restore(())

    def begin_restore(self, staging: Staging) -> Restoration:
        root = self.store.peek(b"/")
        assert isinstance(root, Directory)
        return ServerRestoration(self.appliers, staging, self._adopt_v2, self.store.index, root)

    def _adopt_v2(self, content: DecodedStoreSnapshot) -> None:
        self.clients = ClientCache.restored(content.clients)
        self.store.adopt(content)
        self.cluster = read_cluster(self.store)

    def digest(self) -> str:
        return "".join(self.digest_in_slices())

    def digest_in_slices(self) -> Iterator[str]:
        """Yields the pieces of the digest: that of v2, then those of the appliers that have state.

        Empty strings in between let the caller pause. The digest describes the state at the time of
        this call, even if writes are applied meanwhile.
        """
        digests = [digest_in_slices(self.image()), *(applier.digest() for applier in self.appliers)]
        # A generator captures its state at its first step, so start all of them now.
        first = [next(digest) for digest in digests]
        pairs = zip(first, digests, strict=True)
        return chain.from_iterable(chain((item,), rest) for item, rest in pairs)

"""What the members of a cluster replicate: parts side by side, each with commands of its own.

| part | its commands in the log | its share of a snapshot |
| --- | --- | --- |
| members | `set` below /0, changes of configuration | in v2's tree, below /0 |
| v2 | `set`, `create`, `update`, `cas`, `delete`, `cad`, `get`, `sync` | the image of the store |
| vard's clients (`clients`) | `vard` | in the image of the store |
| who changed what of v2 (`history`) | `by`: one of v2's, and who asked for it | chunks of its own |
| which history is purged (`purges`) | `history purge` | one chunk, once there was a purge |
| later ones (`v3/mvcc/`) | by their kind, see `parts` | chunks of their own, see `parts` |

`sync` has the leader's clock: only by it does anything of v2 expire.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, groupby
from typing import Final, TypeAlias

import msgspec

from vard_http.raft import Change
from vard_http.statemachine import appliers as parts
from vard_http.statemachine import key_history, members, vard_sessions
from vard_http.statemachine.appliers import Applier, ApplierCommand
from vard_http.statemachine.key_history import AuthoredCommand, HistoryApplier
from vard_http.statemachine.members import SYSTEM_PREFIX, read_cluster
from vard_http.statemachine.protocol import MORE_DUE, UNFINISHED, Cluster, UnsupportedByCluster
from vard_http.statemachine.purges import PurgeApplier
from vard_http.statemachine.vard_sessions import ClientCache, ClientRequest
from vard_http.v2.store import Command as StoreCommand
from vard_http.v2.store import Set, Store, StoreError, Sync, apply, decode, digest_in_slices, encode
from vard_http.v2.store.command import CommandError, require_absolute_path
from vard_http.v2.store.snapshot import StoreSnapshot, decode_store_snapshot, encode_store_snapshot

Command: TypeAlias = StoreCommand | AuthoredCommand | ClientRequest | ApplierCommand

VERSION_WAIT_SECONDS: Final = 5.0
"""For how long a leader waits for all members to start before it settles the cluster's version."""

MAX_EXPIRED_NODES_PER_SYNC: Final = 2000
"""So many nodes one `sync` removes, in about 10 ms; more if they expire at the same nanosecond."""


class ServerMachine:
    """The machine (`protocol.Machine`) of a member of a cluster."""

    _partial_sync_time: int | None = None
    """As leader: the time of a `sync` that leaves some of what is due to the next one."""

    _checked_cluster: Cluster | None = None
    _authors_supported = False
    """Whether the members of `_asked` know who asks for writes of v2."""

    def __init__(self, appliers: Sequence[Applier] = ()) -> None:
        """`appliers` are those that came after version 0.1; they are empty yet."""
        self.store = Store()
        self.clients = ClientCache()
        histories = [part for part in appliers if isinstance(part, HistoryApplier)]
        self.appliers = (*appliers, *(PurgeApplier(self.store, part.changes) for part in histories))
        self._by_kind = {kind: part for part in self.appliers for kind in part.kinds}
        self.cluster: Cluster = read_cluster(self.store)
        for part in histories:
            self.store.recorder = part.record
            part.is_supported = self._supports_authors

    def _supports_authors(self) -> bool:
        if self._checked_cluster is not self.cluster:
            self._checked_cluster = self.cluster
            try:
                self.require_supported(key_history.KIND)
                self._authors_supported = True
            except UnsupportedByCluster:
                self._authors_supported = False
        return self._authors_supported

    def encode(self, command: Command) -> bytes:
        if type(command) is AuthoredCommand:
            return (
                key_history.encode(command) if self._supports_authors() else encode(command.command)
            )
        if type(command) is ApplierCommand:
            self.require_supported(command.kind)
            return parts.encode(command.kind, command.body)
        return vard_sessions.encode(command) if type(command) is ClientRequest else encode(command)

    def decode(self, data: bytes) -> Command:
        try:
            if data.startswith(key_history.PREFIX):
                return key_history.decode(data)
            if data[:1] != parts.COMMAND_MARKER:
                return (
                    vard_sessions.decode(data) if data[1:6] == vard_sessions.TAG else decode(data)
                )
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise CommandError(f"not a command: {error}") from error
        command = parts.decode(data)
        if command.kind not in self._by_kind:
            raise parts.unknown_kind_error(command.kind)
        return command

    def check(self, data: bytes) -> None:
        command = self.decode(data)
        if isinstance(command, AuthoredCommand):
            require_absolute_path(command.command)
        elif isinstance(command, ApplierCommand):
            self.require_supported(command.kind)
            self._by_kind[command.kind].check(command.kind, command.body)

    def require_supported(self, kind: str) -> None:
        """Raises NotYetKnown unless every member has published that it knows `kind`.

        One that was added but never started has published nothing: it must not keep others waiting,
        and could not join a cluster whose log has `kind` already if it did not know it.
        """
        for member in self.cluster.members.values():
            if member.name and kind not in member.commands:
                raise UnsupportedByCluster(f"member {member.name} does not know {kind!r} yet")

    def apply(self, index: int, command: Command) -> object:
        """Machine.apply. The outcome of a command of the store is its Event, None or StoreError."""
        store = self.store
        if type(command) is AuthoredCommand:
            store.author, command = command.by, command.command
        elif type(command) is ApplierCommand:
            answer = self._by_kind[command.kind].apply(index, command.kind, command.body)
            return UNFINISHED if answer is None else answer
        elif type(command) is ClientRequest:
            store.author = command.client.hex()
            self.clients.apply(store, command)
            return None
        else:
            store.author = ""
        outcome: object
        try:
            if type(command) is not Set or command.directory or command.expires or command.refresh:
                outcome = apply(store, command)
            else:
                outcome = store.overwrite(command.path, command.value, command.now)
        except StoreError as error:
            outcome = error
        if type(command) is Set:
            if command.path.startswith(SYSTEM_PREFIX):
                self.cluster = read_cluster(self.store)
        elif type(command) is Sync and command.now == self._partial_sync_time:
            self._partial_sync_time = None
            return MORE_DUE
        return outcome

    def reconfigure(self, index: int, change: Change) -> None:
        members.apply_change(self.store, change)
        self.cluster = read_cluster(self.store)

    def publish_command(self, now: int, me: int, name: str, client_urls: Iterable[str]) -> Command:
        published = members.attributes(name, client_urls, self._by_kind)
        return Set(now, members.attributes_path(me), published)

    def due_commands(self, now: int, leader_seconds: float) -> Iterator[Command]:
        """Machine.due: what has expired goes, and a new cluster gets its version."""
        if self.store.has_ttl:
            cutoff = self.store.cutoff(now, MAX_EXPIRED_NODES_PER_SYNC)
            self._partial_sync_time = cutoff if cutoff < now else None
            yield Sync(cutoff)
        if self.cluster.version is None:
            all_here = all(member.name for member in self.cluster.members.values())
            if all_here or leader_seconds > VERSION_WAIT_SECONDS:
                yield Set(now, members.VERSION, members.CLUSTER_VERSION)

    def sweep(self) -> bool:
        return self.store.sweep()

    # Snapshots.

    @property
    def stored_bytes(self) -> int:
        return self.store.size

    @property
    def snapshot_bytes(self) -> int:
        return (
            self.store.snapshot_size + self.clients.size + sum(part.size for part in self.appliers)
        )

    @property
    def own_snapshot_bytes(self) -> int:
        later = sum(part.size for part in self.appliers if not part.is_persistent)
        return self.store.snapshot_size + self.clients.size + later

    @property
    def has_applier_state(self) -> bool:
        """Whether `freeze` has shares that version 0.1 does not know."""
        return any(part.size for part in self.appliers)

    def freeze(self) -> Iterator[bytes]:
        return chain(encode_store_snapshot(self.image()), self._freeze(persistent=False))

    def image(self) -> StoreSnapshot:
        """What version 0.1 knows of it, at the moment of this call."""
        return msgspec.structs.replace(self.store.freeze(), clients=self.clients.entries())

    def freeze_persistent(self) -> Iterator[bytes]:
        return self._freeze(persistent=True)

    def freeze_appliers(self) -> Iterator[bytes]:
        """The state of the later parts, at the moment of this call."""
        return chain(self._freeze(persistent=False), self._freeze(persistent=True))

    def _freeze(self, *, persistent: bool) -> Iterator[bytes]:
        chosen = [part for part in self.appliers if part.is_persistent is persistent]
        shares = [(next(iter(part.kinds)), part.freeze()) for part in chosen]
        return (parts.encode_chunk(kind, data) for kind, share in shares for data in share)

    def is_persistent_chunk(self, chunk: bytes) -> bool:
        kind = parts.chunk_kind(chunk)
        return kind in self._by_kind and self._by_kind[kind].is_persistent

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Machine.restore. A part of which the chunks have no share is empty afterwards."""
        absent = list(self.appliers)
        for kind, share in groupby(chunks, parts.chunk_kind):
            if not kind:
                content = decode_store_snapshot(share)
                self.clients = ClientCache.restored(content.clients)
                self.store.adopt(content)
            elif kind in self._by_kind:
                part = self._by_kind[kind]
                part.restore(map(parts.decode_chunk, share))
                absent.remove(part)
            else:
                raise parts.unknown_kind_error(kind)
        for part in absent:
            part.restore(())
        self.cluster = read_cluster(self.store)

    def digest(self) -> str:
        return "".join(self.digest_in_slices())

    def digest_in_slices(self) -> Iterator[str]:
        """The digest's parts: of v2, then of the later parts that are not empty.

        Between them empty texts, where others may have their turn. It is of the moment of this
        call, although there may be writes meanwhile.
        """
        digests = [digest_in_slices(self.image()), *(part.digest() for part in self.appliers)]
        first = [next(digest) for digest in digests]
        pairs = zip(first, digests, strict=True)
        return chain.from_iterable(chain((begun,), rest) for begun, rest in pairs)

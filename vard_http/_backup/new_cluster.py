"""Creates the data directory for a member of a new cluster from restored content.

Every member gets the same snapshot at the same log position, so all agree from the start. The
membership records in that snapshot are replaced with those of the new cluster.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import chain, takewhile
from pathlib import Path
from typing import Final

import msgspec

from vard_http._backup.archive_content import Content
from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.apply_rules import Release
from vard_http._backup.etcd.directory import EtcdDirectory, open_directory
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._backup.status import progress_bar
from vard_http._backup.stopped_member import read_member
from vard_http._backup.target_directory import scratch_parent, staged_directory
from vard_http._config import Config, ConfigError, check_bootstrap, load
from vard_http._config.identity import cluster_id, format_id, member_id
from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._replica.start import resolve_address
from vard_http._statemachine import incarnation
from vard_http._statemachine.appliers import chunk_kind, decode_chunk, encode_chunk
from vard_http._statemachine.first_write import summarize_v3
from vard_http._statemachine.members import (
    IMPORTED_V3_PATH,
    RESTORED_COUNTER_PATH,
    SYSTEM_PREFIX,
    raft_attributes,
)
from vard_http._statemachine.mvcc.keys.revisions import FIRST_REVISION
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import as_ordinary, continue_ordinary
from vard_http._statemachine.v2 import (
    CommandError,
    Directory,
    Node,
    Store,
    StoreSnapshot,
    StoreSnapshotError,
    encode_store_snapshot,
)
from vard_http._statemachine.v2.auth_store import ROLES_PATH, USERS_PATH
from vard_http._storage import Identity, Storage, StorageError, create_storage, exists
from vard_http._util.randomness import secure_rng
from vard_http.raft import Configuration, HardState, SnapshotMeta

_DEFAULT_PEER_URL: Final = "http://localhost:2380"
"""A single-member cluster gets this peer URL."""


class ClusterPlan(msgspec.Struct, frozen=True):
    """Holds one new member's identity, and the peer URLs of all members by ID."""

    identity: Identity
    members: Mapping[int, Sequence[str]]
    learners: frozenset[int] = frozenset()
    clock_offset: int | None = None
    """If set, the cluster raises its counters this far above its clock before it serves."""


def plan_cluster(
    name: str,
    initial_cluster: str,
    token: str,
    content: Content | EtcdDirectory,
    peer_urls: str = "",
) -> ClusterPlan:
    """Derives new IDs for the members in `initial_cluster` (`n1=url,n2=url`) and their cluster.

    An empty `token` is derived from the content, so it is the same for every member. `peer_urls`
    are this member's, and must agree with `initial_cluster` if both are given. Raises TransferError
    if the settings are invalid, or would reproduce the old cluster's ID.
    """
    # With the same token, members that hold different data must still reject each other.
    salt = [member_id((), content.seed)] if token else []
    token = token or f"restored-{format_id(content.cluster_id)}-{content.seed}"
    config = _config(name, initial_cluster, token, peer_urls)
    members = {member_id(urls, token): urls for urls in config.initial_cluster.values()}
    cluster = cluster_id([*members, *salt])
    if cluster == content.cluster_id:
        raise TransferError(
            f"with --initial-cluster-token {token} the new cluster would have the id of the old"
            f" one, {format_id(cluster)}, and members of both could meet; give another token"
        )
    own_id = member_id(config.initial_cluster[name], token)
    return ClusterPlan(Identity(cluster, own_id, name), members)


def _config(name: str, initial_cluster: str, token: str, peer_urls: str) -> Config:
    """Validates the settings with the rules that apply when a member starts."""
    if not initial_cluster:
        urls = (peer_urls or _DEFAULT_PEER_URL).split(",")
        initial_cluster = ",".join(f"{name}={url}" for url in urls)
    argv = ["--name", name, "--initial-cluster", initial_cluster, "--initial-cluster-token", token]
    if peer_urls:
        argv += ["--initial-advertise-peer-urls", peer_urls]
    try:
        config = load(argv, {})
        if not peer_urls:
            own = config.initial_cluster.get(name, ())
            config = replace(config, initial_advertise_peer_urls=own)
        check_bootstrap(config, resolve=resolve_address)
    except ConfigError as error:
        raise TransferError(str(error)) from error
    return config


def with_new_members(
    image: StoreSnapshot,
    members: Mapping[int, Sequence[str]],
    learners: Collection[int] = (),
    system_values: Iterable[tuple[bytes, bytes]] = (),
) -> StoreSnapshot:
    """Returns the v2 snapshot with unstarted `members` as its membership records (below /0).

    `system_values` are the paths and values of further nodes there. The index, the event history,
    the sessions of vard clients and all other nodes are unchanged.
    """
    index = image.index
    member_directories: dict[bytes, Node | Directory] = {}
    for member, urls in sorted(members.items()):
        attributes = Node(raft_attributes(urls, learner=member in learners), index, index, 0)
        directory = Directory(Node(None, index, index, 0), {b"raftAttributes": attributes}, 0)
        member_directories[format_id(member).encode()] = directory
    members_directory = Directory(Node(None, index, index, 0), member_directories, 0)
    system_nodes: dict[bytes, Node | Directory] = {b"members": members_directory}
    for path, value in system_values:
        system_nodes[path.removeprefix(SYSTEM_PREFIX)] = Node(value, index, index, 0)
    system_directory = Directory(Node(None, 0, 0, 0), system_nodes, 0)
    root = Directory(image.root.node, {**image.root.children, b"0": system_directory}, 0)
    return StoreSnapshot(index, image.stats, image.history, root, image.clients)


def make_data_directory(data_dir: Path, plan: ClusterPlan, content: Content) -> None:
    """Creates the data of the member in `plan` in `data_dir`, which must be missing or empty.

    The data appears there only when it is durable. Raises TransferError, StorageError and OSError.
    """
    with staged_directory(data_dir) as staging:
        write_database(staging, plan, content)


def write_database(staging: Path, plan: ClusterPlan, content: Content) -> None:
    """Creates the database of the member in `plan` in the empty directory `staging`."""
    with closing(create_storage(staging, plan.identity)) as storage:
        offset = plan.clock_offset
        values = {} if offset is None else {RESTORED_COUNTER_PATH: b"+%d" % offset}
        meta = _install(storage, plan, content, values)
        # Read v2's part back, so that an unusable one fails now and not at the first start.
        Store().restore(takewhile(lambda chunk: not chunk_kind(chunk), storage.read_snapshot(meta)))


class Imported(msgspec.Struct, frozen=True):
    """Describes the result of an import. `notes` are messages for the operator."""

    revision: int
    v2_index: int
    has_keys: bool
    notes: Sequence[str]


def import_directory(
    source: EtcdDirectory,
    staging: Path,
    plan: ClusterPlan,
    release: Release | None = None,
    *,
    allow_loss: bool = False,
    is_in_place: bool = False,
) -> Imported:
    """Creates the database of the member in `plan` in the empty directory `staging`.

    The v3 data goes straight into its tables. A member that `is_in_place` of etcd also gets what it
    needs to notice the first write. Raises TransferError, StorageError and OSError.
    """
    with closing(create_storage(staging, plan.identity)) as storage:
        applier = V3Applier(storage.revisions)
        content = source.replay(applier, release, allow_loss=allow_loss)
        # The replay bypasses the commands that keep the stored metadata up to date.
        outdated = dict.fromkeys(storage.revisions.metadata())
        for name, value in (outdated | dict(applier.store.metadata())).items():
            storage.revisions.set_metadata(name, value)
        storage.write_pending()
        values = {IMPORTED_V3_PATH: summarize_v3(applier.store)} if is_in_place else {}
        _install(storage, plan, content, values)
    revision = applier.store.revisions.revision
    roots = map(content.store.peek, (KEYS_PREFIX, USERS_PATH, ROLES_PATH))
    has_v2 = any(isinstance(root, Directory) and root.children for root in roots)
    return Imported(
        revision, content.store.index, has_v2 or revision > FIRST_REVISION, content.notes
    )


def _install(
    storage: Storage, plan: ClusterPlan, content: Content, system_values: Mapping[bytes, bytes]
) -> SnapshotMeta:
    """Installs the content as the member's first Raft snapshot."""
    voters = plan.members.keys() - plan.learners
    configuration = Configuration(tuple(sorted(voters)), tuple(sorted(plan.learners)))
    # The v3 store skips the entries that it has applied, so the new log must start after them.
    index = max(content.index, content.v3_index)
    meta = SnapshotMeta(index, content.term, configuration)
    image = with_new_members(
        content.machine.image(), plan.members, plan.learners, system_values.items()
    )
    # The first leader gives the new incarnation an ID of its own.
    kept = (chunk for chunk in content.applier_chunks if chunk_kind(chunk) != incarnation.KIND)
    with progress_bar("writing", len(content.applier_chunks) or None, in_bytes=False) as advance:
        for number, chunk in enumerate(chain(encode_store_snapshot(image), _as_ordinary(kept))):
            storage.receive_chunk(meta, number, chunk)
            advance(bool(chunk_kind(chunk)))
    storage.install_snapshot(meta, HardState(content.term, 0, index))
    return meta


def _as_ordinary(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yields the chunks without the state that makes a cluster a standby.

    A cluster that is restored from a standby's backup serves clients, and follows nothing.
    """
    kind = V3Applier.kinds[0]
    remaining = iter(chunks)
    for chunk in remaining:
        if chunk_kind(chunk) == kind:
            yield encode_chunk(kind, as_ordinary(decode_chunk(chunk)))
            break
        yield chunk
    # Many leases or users push the alarms out of the first chunk.
    for chunk in remaining:
        if chunk_kind(chunk) != kind or not (ordinary := continue_ordinary(decode_chunk(chunk))):
            yield chunk
            break
        yield encode_chunk(kind, ordinary)
    yield from remaining


def describe_position(revision: int, v2_index: int) -> str:
    return f"at revision {revision}, v2 index {v2_index}"


def convert_directory(
    source: EtcdDirectory,
    data_dir: Path,
    plan: ClusterPlan,
    release: Release | None = None,
    *,
    allow_loss: bool = False,
) -> Imported:
    """Works like `make_data_directory` for etcd's directory, which must have keys."""
    with staged_directory(data_dir) as staging:
        imported = import_directory(source, staging, plan, release, allow_loss=allow_loss)
        if not imported.has_keys:
            raise TransferError(f"{source.files.data_dir} holds no keys")
    return msgspec.structs.replace(imported, notes=[*source.describe(), *imported.notes])


def copy_directory(source: Path, wal_dir: Path | None, target: Path) -> Sequence[str]:
    """Copies `source` to `target`, as the data directory of a new single-member cluster.

    The new IDs are random. `source` is a data directory of vard_http or of etcd, whose WAL may be
    in `wal_dir`. Returns notes for the operator. Raises TransferError and OSError.
    """
    token = f"backup-{secure_rng.randbytes(8).hex()}"
    try:
        has_etcd_files = (source / "member").is_dir() or wal_dir is not None
        if has_etcd_files and not exists(source):
            with open_directory(EtcdFiles(source, wal_dir)) as etcd:
                plan = plan_cluster("default", "", token, etcd)
                imported = convert_directory(etcd, target, plan)
                notes = imported.notes
                if len(etcd.cluster.members) > 1:
                    notes = [*notes, "as with etcdctl, the copy lacks writes if this member lagged"]
            position = describe_position(imported.revision, imported.v2_index)
        else:
            content = read_member(source, scratch=scratch_parent(target))
            plan = plan_cluster("default", "", token, content)
            make_data_directory(target, plan, content)
            notes = content.notes
            position = describe_position(content.revision, content.store.index)
    except (StorageError, StoreSnapshotError, CommandError) as error:
        raise TransferError(str(error)) from error
    return [*notes, f"{target}: {plan.identity}, {position}"]

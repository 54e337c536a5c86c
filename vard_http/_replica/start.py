"""Builds a replica from the configuration and the data directory.

It covers four cases: bootstrapping a new cluster, joining an existing one, restarting from existing
data, and --force-new-cluster.
"""

import os
import shutil
import socket
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from vard_http import raft
from vard_http._config import Config, check_bootstrap
from vard_http._config.identity import cluster_id, format_id, member_id
from vard_http._dial import dialing
from vard_http._dial.tls import SYSTEM_TLS
from vard_http._peer import Transport
from vard_http._replica.clock import Clock
from vard_http._replica.cluster.incarnation import random_id
from vard_http._replica.cluster.join import (
    SslContextFactory,
    join,
)
from vard_http._replica.cluster.logged import LoggedState, read_stored
from vard_http._replica.errors import StartError
from vard_http._replica.maintenance.history_limits import deletion_limits, max_history_rows
from vard_http._replica.server_replica import ServerReplica
from vard_http._replica.settings import ReplicaSettings
from vard_http._statemachine import (
    REQUEST_NUMBER_BYTES,
    ChangeContext,
    ServerMachine,
    appliers,
    encode_change_context,
    incarnation,
)
from vard_http._statemachine.key_history import with_default_exclusions
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2_history import KeyHistoryApplier, has_changes_after
from vard_http._storage import Durable, Identity, Storage, StorageError, exists, open_storage
from vard_http._util import clocks
from vard_http._util.logger import Logger
from vard_http._util.memory_limit import (
    CACHE_DIVISOR,
    USUAL_IDLE_BYTES,
    catch_up_factor,
    log_buffer_divisor,
    memory_limit_bytes,
)
from vard_http._util.randomness import rng as process_rng
from vard_http.raft.incarnation import Incarnation
from vard_http.raft.messages import NOOP

log = Logger("start")

EMPTY_SNAPSHOT = raft.SnapshotMeta(0, 0, raft.Configuration(()))

JOINING_STATE = raft.HardState(term=1, vote=0, commit=0)
"""With this and an empty log, a member waits for a leader, and never becomes a candidate."""

HISTORY_DISK_DIVISOR = 32
"""The key history may use at most 1/32 of the disk, because a snapshot can hold another copy."""

type MayForce = Callable[[Identity, LoggedState], bool]


def start_replica(
    config: Config,
    make_context: SslContextFactory = SYSTEM_TLS.context,
    new_identity: Identity | None = None,
) -> ServerReplica:
    """Opens or creates the data directory, and returns a replica that has not been started yet.

    `new_identity` is for an empty directory; by default the `initial-*` settings decide.
    Raises StartError or ConfigError, or StorageError if the directory must not be used.
    """
    return load_replica(config, make_context, new_identity)()


def load_replica(
    config: Config,
    make_context: SslContextFactory,
    new_identity: Identity | None,
    may_force: MayForce = lambda me, logged: True,
    idle_bytes: int = USUAL_IDLE_BYTES,
) -> Callable[[], ServerReplica]:
    """Does the slow part of `start_replica`, in any thread. Call the result in the event loop."""
    data_dir = Path(config.data_dir)
    existed = exists(data_dir)
    storage = open_storage(
        data_dir, None if existed else new_identity or _identity(config, make_context), quick=True
    )
    try:
        return _load_opened(config, storage, make_context, may_force, idle_bytes, existed=existed)
    except BaseException:
        # This process may go on to repair the directory, for which it needs the lock.
        with suppress(StorageError):
            storage.close()
        raise


def _load_opened(
    config: Config,
    storage: Storage,
    make_context: SslContextFactory,
    may_force: MayForce,
    idle_bytes: int,
    *,
    existed: bool,
) -> Callable[[], ServerReplica]:
    recovered = storage.recover()
    # Term 0 means that the directory is new, or that its first start was interrupted.
    if recovered.hard_state.term == 0:
        _write_initial_state(config, storage)
        recovered = storage.recover()
    wants_force = existed and config.force_new_cluster
    if wants_force and may_force(storage.identity, read_stored(storage, recovered)):
        force_new_cluster(storage, recovered, clocks)
        recovered = storage.recover()
    max_history_bytes = shutil.disk_usage(config.data_dir).total // HISTORY_DISK_DIVISOR
    storage.history.set_limits(
        min(config.history_bytes, max_history_bytes), config.history_retention
    )
    storage.history.deletion_limits = deletion_limits(config)
    limit = memory_limit_bytes(config.memory_limit_bytes)
    storage.history.max_rows = max_history_rows(limit)
    excluded = [os.fsencode(prefix) for prefix in config.history_exclude]
    storage.history.set_excluded(with_default_exclusions(excluded))
    if limit:
        storage.limit_cache(limit // CACHE_DIVISOR)
    identity = storage.identity
    usual = raft.Settings()
    divisor = log_buffer_divisor(limit)
    return _load_state(
        ReplicaSettings(
            name=config.name,
            client_urls=config.advertise_client_urls,
            snapshot_count=config.snapshot_count,
            election_timeout=config.election_timeout / 1000,
            strict_reconfig_check=config.strict_reconfig_check,
            quota_bytes=max(0, config.quota_backend_bytes),
            data_dir=config.data_dir,
            max_learners=config.max_learners,
            slow_apply=config.warning_apply_duration / 1e9,  # The setting is in nanoseconds.
            auto_disarm_nospace=config.auto_disarm_nospace,
            compacted_read_timeout=config.compacted_read_timeout / 1e9,
            download_timeout=config.download_timeout / 1e9,
            claimed_version=config.claim_version,
            serves_v2=config.enable_v2,
            unauthenticated_api=config.unauthenticated_api,
            starts_as_standby=bool(config.standby_of),
            recovers_from_quota=config.quota_mode == "recover",
            memory_limit_bytes=limit,
            idle_bytes=idle_bytes,
            leader_priority=config.leader_priority,
            replaces_slow_leader=config.slow_leader_transfer,
            follows_cgroup=not config.memory_limit_bytes,
        ),
        raft.Settings(
            heartbeat_interval=config.heartbeat_interval,
            election_timeout=config.election_timeout,
            pre_vote=config.pre_vote,
            initial_election_advance=config.initial_election_tick_advance,
            max_inflight_bytes=usual.max_inflight_bytes // divisor,
            max_unstable_bytes=usual.max_unstable_bytes // divisor,
            catch_up_factor=catch_up_factor(limit),
        ),
        storage,
        recovered,
        Transport(identity.cluster_id, identity.node_id, make_context),
        process_rng,
        clocks,
    )


def resume(
    settings: ReplicaSettings,
    raft_settings: raft.Settings,
    storage: Storage,
    recovered: Durable,
    transport: Transport,
    rng: raft.RandomSource,
    clock: Clock,
) -> ServerReplica:
    """Returns a replica that continues from the `recovered` state and has not been started yet.

    Raises StorageError if the snapshot cannot be read.
    """
    return _load_state(settings, raft_settings, storage, recovered, transport, rng, clock)()


def _load_state(
    settings: ReplicaSettings,
    raft_settings: raft.Settings,
    storage: Storage,
    recovered: Durable,
    transport: Transport,
    rng: raft.RandomSource,
    clock: Clock,
) -> Callable[[], ServerReplica]:
    v3 = V3Applier(storage.revisions, storage.history)
    history = KeyHistoryApplier(storage.history)
    machine = ServerMachine((v3, history))
    snapshot = recovered.snapshot or EMPTY_SNAPSHOT
    if recovered.snapshot is not None:
        machine.restore(storage.read_snapshot(snapshot))
    if has_changes_after(0, machine.store.index, machine.store.history.since(0)):
        storage.history.tables.skip_first_number()
    history.resume(machine.store.index)
    recovered = _extend_log(storage, recovered, v3.store.applied)
    if _is_unused(recovered, machine):
        machine.first_run = random_id()
    identity = storage.identity
    hard_state = recovered.hard_state
    if recovered.entries and hard_state.commit < v3.store.applied <= recovered.entries[-1].index:
        # The stored commit index lags. The store skips the entries that its rows cover, so Raft
        # must know never to replace them.
        hard_state = raft.HardState(hard_state.term, hard_state.vote, v3.store.applied)
    state = raft.Recovered(hard_state, snapshot, recovered.entries)
    now_ms = int(clock.monotonic() * 1000)
    core = raft.Raft(identity.node_id, state, raft_settings, rng, now_ms, storage)
    log.info(
        "member",
        id=format_id(identity.node_id),
        cluster=format_id(identity.cluster_id),
        term=core.term,
        commit=core.commit_index,
        snapshot=snapshot.index,
    )
    return partial(
        ServerReplica, settings, core, storage, machine, transport, snapshot.index, clock
    )


def _is_unused(recovered: Durable, machine: ServerMachine) -> bool:
    """Returns whether the directory is as it was created or restored, before any election."""
    if recovered.snapshot is None:
        return recovered.hard_state.term == 1
    has_started = any(member.has_started for member in machine.cluster.members.values())
    is_same_term = recovered.hard_state.term == recovered.snapshot.term
    return is_same_term and not (has_started or recovered.entries)


def resolve_address(address: str) -> str:
    """Replaces the host in `host:port` with its first IP address, if the name resolves.

    As in Go, an IPv4 address is preferred.
    """
    host, _, port = address.rpartition(":")
    try:
        results = dialing.resolve_blocking(host.strip("[]"), port)
    except OSError, UnicodeError:
        return address
    *_, socket_address = min(results, key=lambda result: result[0] != socket.AF_INET)
    return f"{socket_address[0]}:{port}"


def _members(config: Config) -> dict[int, tuple[str, ...]]:
    """Maps the ids of the members in --initial-cluster to their peer URLs."""
    token = config.initial_cluster_token
    return {member_id(urls, token): urls for urls in config.initial_cluster.values()}


def _identity(config: Config, make_context: SslContextFactory) -> Identity:
    """Determines the ids of a member that has no data yet. Raises StartError or ConfigError."""
    check_bootstrap(config, resolve=resolve_address)
    cluster = config.initial_cluster
    if config.initial_cluster_state == "existing":
        return Identity(*join(cluster, config.name, resolve_address, make_context), config.name)
    members = _members(config)
    me = member_id(cluster[config.name], config.initial_cluster_token)
    return Identity(cluster_id(members), me, config.name)


def bootstrap_entries(members: Mapping[int, Iterable[str]]) -> list[raft.Entry]:
    """Returns the initial log of every member of a new cluster: one entry per member, in term 1.

    `members` maps ids to peer URLs. Every entry holds the complete configuration, because no member
    exists before the others.
    """
    configuration = raft.Configuration(tuple(sorted(members)))
    entries = []
    for index, member in enumerate(configuration.voters, start=1):
        change = raft.Change(
            "add", member, encode_change_context(ChangeContext(tuple(members[member])))
        )
        data = raft.encode_data(raft.ConfigurationData(configuration, change))
        entries.append(raft.Entry(index=index, term=1, kind=raft.CONFIGURATION, data=data))
    return entries


def _write_initial_state(config: Config, storage: Storage) -> None:
    """Writes the first state of a member that has not acknowledged anything yet.

    A member of a new cluster gets the bootstrap entries. A joining member gets only term 1, in
    which no leader is ever elected, and receives the rest from its cluster.

    Raises StartError if the data directory was created with other settings.
    """
    members = _members(config)
    identity = storage.identity
    is_founder = identity.node_id in members and identity.cluster_id == cluster_id(members)
    if config.initial_cluster_state == "existing" or (config.auto_rejoin and not is_founder):
        storage.append((), JOINING_STATE)
        return
    if identity.cluster_id != cluster_id(members):
        raise StartError(
            f"{config.data_dir} was created for {storage.identity}, whose first start was"
            " interrupted, but the --initial-cluster flags describe another cluster; correct them"
            " or remove the directory"
        )
    entries = bootstrap_entries(members)
    storage.append(entries, raft.HardState(term=1, vote=0, commit=len(entries)))


def _end_of_log(recovered: Durable) -> tuple[raft.Configuration, int]:
    """Returns the latest configuration, committed or not, and the last index."""
    snapshot = recovered.snapshot or EMPTY_SNAPSHOT
    configuration = snapshot.configuration
    index = snapshot.index
    for entry in recovered.entries:
        if entry.index > index and entry.kind == raft.CONFIGURATION:
            configuration = raft.decode_data(entry.data).configuration
        index = max(index, entry.index)
    return configuration, index


def _extend_log(storage: Storage, recovered: Durable, applied: int) -> Durable:
    """If this member is the only voter, fills its log with no-ops up to the v3 store's `applied`.

    The v3 rows in a leader's snapshot are newer than the snapshot's index, and the store skips the
    entries that they cover. After --force-new-cluster a member never receives those entries, and
    would skip new writes in their place. With several voters, the leader fills the log (`log_gap`).
    """
    last = recovered.entries[-1].index if recovered.entries else 0
    if applied <= last:
        return recovered
    configuration, last = _end_of_log(recovered)
    if applied <= last or configuration.voters != (storage.identity.node_id,):
        return recovered
    term = recovered.hard_state.term
    entries = [raft.Entry(index, term, NOOP, b"") for index in range(last + 1, applied + 1)]
    storage.append(entries, None)
    log.warning(
        "the v3 data are ahead of the log: they are preserved, but v2 writes and membership changes"
        " between the two indexes are lost",
        log_index=last,
        v3_index=applied,
    )
    return storage.recover()


def force_new_cluster(storage: Storage, recovered: Durable, clock: Clock | None = None) -> None:
    """Implements --force-new-cluster: one member continues alone after losing the others.

    It appends entries that remove all other members, and marks the whole log as committed, without
    a quorum. Entries that were not known to be committed stay too, because each of them may have
    been acknowledged. Raises StartError if this member is not in its own configuration.

    With a `clock` to date it, the same transaction begins a new incarnation. A member that was
    alone needs one too, because its directory may be a copy.
    """
    me = storage.identity.node_id
    configuration, index = _end_of_log(recovered)
    if me not in configuration.voters + configuration.learners:
        raise StartError(
            "cannot force a new cluster: this member is not in its stored configuration"
        )
    state = recovered.hard_state
    changes = [
        raft.Change("remove", member, encode_change_context(ChangeContext()))
        for member in sorted(configuration.voters + configuration.learners)
        if member != me
    ]
    if me in configuration.learners:
        # The member must become a voter before the last other voter is removed. As the leader, it
        # then corrects the member list (`missing_promotion`).
        changes.insert(0, raft.Change("add", me))
    entries = []
    for change in changes:
        configuration = raft.changed(configuration, change)
        index += 1
        data = raft.encode_data(raft.ConfigurationData(configuration, change))
        entries.append(raft.Entry(index, state.term, raft.CONFIGURATION, data))
    if clock is not None:
        index += 1
        new_incarnation = Incarnation(random_id(), max(0, clock.time_ns()), "forced", index)
        command = appliers.encode(incarnation.KIND, incarnation.encode(new_incarnation))
        no_request = bytes(REQUEST_NUMBER_BYTES)
        entries.append(raft.Entry(index, state.term, raft.NORMAL, no_request + command))
    storage.append(entries, raft.HardState(state.term, state.vote, index))
    log.warning(
        "forcing a new cluster; remove that setting, which later starts ignore",
        member=format_id(me),
        commit_index=index,
    )

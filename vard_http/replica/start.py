"""From a configuration and a data directory to a replica at work."""

import os
import random
import shutil
import socket
import ssl
import time
from collections.abc import Iterable, Mapping
from functools import cached_property
from pathlib import Path

import structlog

from vard_http import raft
from vard_http.config import Config, check_bootstrap
from vard_http.config.identity import cluster_id, format_id, member_id
from vard_http.peer import Transport
from vard_http.raft.messages import NOOP
from vard_http.replica.clock import Clock
from vard_http.replica.errors import StartError
from vard_http.replica.join import SslContextFactory, is_bootstrapped, join
from vard_http.replica.replica import Replica
from vard_http.replica.settings import ReplicaSettings
from vard_http.statemachine import ChangeContext, ServerMachine, encode_change_context
from vard_http.statemachine.key_history import HistoryApplier
from vard_http.storage import Durable, Identity, Storage, exists, open_storage
from vard_http.v2.store import Store
from vard_http.v3.mvcc.apply import V3Applier

log = structlog.get_logger("start")

EMPTY_SNAPSHOT = raft.SnapshotMeta(0, 0, raft.Configuration(()))

HISTORY_DISK_DIVISOR = 32
"""The history of keys takes a 32nd of the disk at most: snapshots have it once more."""


class ServerReplica(Replica[ServerMachine]):
    """A replica of what the servers of a cluster replicate."""

    @property
    def store(self) -> Store:
        """The keys of v2."""
        return self.machine.store

    @cached_property
    def v3(self) -> V3Applier:
        """The store of v3."""
        (part,) = (part for part in self.machine.appliers if isinstance(part, V3Applier))
        return part


def start_replica(
    config: Config, make_context: SslContextFactory = ssl.create_default_context
) -> ServerReplica:
    """A replica with what its data directory holds, or that of a new member; not yet at work.

    Raises StartError or ConfigError, and StorageError for a directory that must not be used.
    """
    data_dir = Path(config.data_dir)
    existed = exists(data_dir)
    storage = open_storage(data_dir, None if existed else _identity(config, make_context))
    recovered = storage.recover()
    if recovered.hard_state.term == 0:
        _write_initial_state(config, storage)
        recovered = storage.recover()
    if existed and config.force_new_cluster:
        force_new_cluster(storage, recovered)
        recovered = storage.recover()
    share = shutil.disk_usage(config.data_dir).total // HISTORY_DISK_DIVISOR
    storage.history.set_limits(min(config.history_bytes, share), config.history_retention)
    storage.history.set_excluded(map(os.fsencode, config.history_exclude))
    identity = storage.identity
    return resume(
        ReplicaSettings(
            name=config.name,
            client_urls=config.advertise_client_urls,
            snapshot_count=config.snapshot_count,
            election_timeout=config.election_timeout / 1000,
            strict_reconfig_check=config.strict_reconfig_check,
            quota_bytes=max(0, config.quota_backend_bytes),
            data_dir=config.data_dir,
            claimed_version=config.claim_version,
        ),
        raft.Settings(
            heartbeat_interval=config.heartbeat_interval,
            election_timeout=config.election_timeout,
            pre_vote=config.pre_vote,
            initial_election_advance=config.initial_election_tick_advance,
        ),
        storage,
        recovered,
        Transport(identity.cluster_id, identity.node_id, make_context),
        random.Random(),
        time,
    )


def resume(
    settings: ReplicaSettings,
    raft_settings: raft.Settings,
    storage: Storage,
    recovered: Durable,
    transport: Transport,
    rng: raft.Chance,
    clock: Clock,
) -> ServerReplica:
    """A replica that goes on from what `storage` has `recovered`; not yet at work.

    Raises StorageError if the snapshot cannot be read.
    """
    v3 = V3Applier(storage.revisions)
    machine = ServerMachine((v3, HistoryApplier(storage.history)))
    snapshot = recovered.snapshot or EMPTY_SNAPSHOT
    if recovered.snapshot is not None:
        machine.restore(storage.read_snapshot(snapshot))
    recovered = _extend_log(storage, recovered, v3.store.applied)
    identity = storage.identity
    state = raft.Recovered(recovered.hard_state, snapshot, recovered.entries)
    server = raft.Raft(identity.node_id, state, raft_settings, rng, int(clock.monotonic() * 1000))
    log.info(
        "member",
        id=format_id(identity.node_id),
        cluster=format_id(identity.cluster_id),
        term=server.term,
        commit=server.commit_index,
        snapshot=snapshot.index,
    )
    return ServerReplica(settings, server, storage, machine, transport, snapshot.index, clock)


def _resolve(address: str) -> str:
    """`host:port` with the host's first IP address in place of its name, if it has one."""
    host, _, port = address.rpartition(":")
    try:
        found = socket.getaddrinfo(host.strip("[]"), port, type=socket.SOCK_STREAM)
    except OSError:
        return address
    return f"{found[0][4][0]}:{port}"


def _members(config: Config) -> dict[int, tuple[str, ...]]:
    """Peer URLs by member id, as --initial-cluster has them."""
    token = config.initial_cluster_token
    return {member_id(urls, token): urls for urls in config.initial_cluster.values()}


def _identity(config: Config, make_context: SslContextFactory) -> Identity:
    """Who a member without data is. Raises StartError, ConfigError."""
    check_bootstrap(config, resolve=_resolve)
    cluster = config.initial_cluster
    if config.initial_cluster_state == "existing":
        return Identity(*join(cluster, config.name, _resolve, make_context), config.name)
    members = _members(config)
    me = member_id(cluster[config.name], config.initial_cluster_token)
    if is_bootstrapped(cluster, config.name, me, make_context):
        raise StartError(f"member {format_id(me)} has already been bootstrapped")
    return Identity(cluster_id(members), me, config.name)


def bootstrap_entries(members: Mapping[int, Iterable[str]]) -> list[raft.Entry]:
    """The log that every member of a new cluster starts with: one entry a member, in term 1.

    `members` maps ids to peer URLs. All entries hold the whole configuration, for none of the
    servers exists before the others.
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
    """Write what a member begins with; nothing has been promised to anybody yet.

    For one of a new cluster that is the cluster's first entries. One that joins has nothing at all
    but term 1, in which nobody was ever elected; its cluster will send it the rest.

    Raises StartError if the member's data directory was made with other settings.
    """
    if config.initial_cluster_state == "existing":
        storage.append((), raft.HardState(term=1, vote=0, commit=0))
        return
    members = _members(config)
    if storage.identity.cluster_id != cluster_id(members):
        raise StartError(
            f"{config.data_dir} was made for {storage.identity}, whose start was cut short, but the"
            " --initial-cluster flags are for another cluster; correct them or remove the directory"
        )
    entries = bootstrap_entries(members)
    storage.append(entries, raft.HardState(term=1, vote=0, commit=len(entries)))


def _end_of_log(recovered: Durable) -> tuple[raft.Configuration, int]:
    """Return the latest configuration, committed or not, and the last index."""
    snapshot = recovered.snapshot or EMPTY_SNAPSHOT
    configuration, index = snapshot.configuration, snapshot.index
    for entry in recovered.entries:
        if entry.index > index and entry.kind == raft.CONFIGURATION:
            configuration = raft.decode_data(entry.data).configuration
        index = max(index, entry.index)
    return configuration, index


def _extend_log(storage: Storage, recovered: Durable, applied: int) -> Durable:
    """If this member is the only voter, fill its log with no-ops up to the v3 store's `applied`.

    The v3 rows in a leader's snapshot are newer than the snapshot's index, and the store skips the
    entries that they cover. A member that was forced to go on alone never gets those entries, and
    would skip new writes in their place. With several voters the leader does this (`log_gap`).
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
        "the v3 data are ahead of the log: they are kept, but v2 writes and changes of members"
        " between the two indexes are lost",
        log_index=last,
        v3_index=applied,
    )
    return storage.recover()


def force_new_cluster(storage: Storage, recovered: Durable) -> None:
    """--force-new-cluster: one member goes on alone with its data when the others are lost.

    Append entries that remove all other members, and call the whole log committed.

    That is what no quorum decided. All entries stay, those not known to be committed too: each may
    have been acknowledged. Raises StartError if this member is none of its cluster.
    """
    me = storage.identity.node_id
    configuration, index = _end_of_log(recovered)
    if me not in configuration.voters + configuration.learners:
        raise StartError("cannot force a new cluster: this member's data do not show it in any")
    state = recovered.hard_state
    changes = [
        raft.Change("remove", node, encode_change_context(ChangeContext()))
        for node in sorted(configuration.voters + configuration.learners)
        if node != me
    ]
    if me in configuration.learners:
        changes.insert(0, raft.Change("add", me))
    entries = []
    for change in changes:
        configuration, index = raft.changed(configuration, change), index + 1
        data = raft.encode_data(raft.ConfigurationData(configuration, change))
        entries.append(raft.Entry(index, state.term, raft.CONFIGURATION, data))
    storage.append(entries, raft.HardState(state.term, state.vote, index))
    log.warning("forcing a new cluster", member=format_id(me), commit_index=index)

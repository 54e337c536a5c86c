"""Reads the facts of a start from the configuration, the log and the notes."""

from collections.abc import Collection, Iterable, Iterator
from pathlib import Path
from typing import Final
from zlib import crc32

from vard_http._config import Config
from vard_http._config.identity import format_id
from vard_http._rejoin.report import (
    BOOTSTRAP_TERM,
    MAX_COMPARED_ENTRIES,
    EntryDigest,
    ListedMember,
    Reports,
    responses,
)
from vard_http._rejoin.start.facts import Data, Flags, LogFacts
from vard_http._replica import ServerReplica
from vard_http._replica.cluster.logged import read_logged
from vard_http._statemachine import MemberRecord
from vard_http._storage.etcd_origin import read_origin
from vard_http._storage.notes import Notes, OutdatedNote
from vard_http.raft import NORMAL
from vard_http.raft.state import State

_DEFAULT_PEER_URLS: Final = ("http://localhost:2380",)


def read_flags(config: Config) -> Flags:
    urls = tuple(config.initial_advertise_peer_urls)
    return Flags(
        name=config.name,
        data_dir=config.data_dir,
        peer_urls=urls,
        has_default_peer_urls=urls == _DEFAULT_PEER_URLS,
        initial_cluster=config.initial_cluster,
        auto_rejoin=config.auto_rejoin,
        auto_resize=config.auto_resize,
        force_new_cluster=config.force_new_cluster,
        restorer=min(config.initial_cluster, default="") if config.initial_restore else "",
        backup_dir=config.backup_dir,
    )


def list_member(
    member: MemberRecord, voters: Collection[int], acknowledged: int = 0
) -> ListedMember:
    return ListedMember(
        format_id(member.id),
        member.peer_urls,
        has_published=member.has_started,
        acknowledged=acknowledged,
        first_run=member.first_run,
        is_voter=member.id in voters,
        is_learner=member.learner,
        name=member.name,
    )


def read_data(
    replica: ServerReplica, notes: Notes, reports: Reports, committed: tuple[int, int] = (0, 0)
) -> Data:
    """Returns the facts about the replica's loaded data.

    `committed` is `last_committed` from before the reports were asked for.
    """
    state = replica.raft.state
    claim = replica.incarnation_guard.claim()
    is_restored = replica.incarnation_guard.is_restored
    members = read_logged(replica).members
    verdict = _valid_verdict(replica, notes, members.get(replica.me))
    indexes = {
        digest.index for report in responses(reports).values() for digest in report.committed
    }
    return Data(
        cluster_id=format_id(replica.cluster_id),
        member_id=format_id(replica.me),
        claim=claim,
        members=[list_member(member, replica.voters) for member in members.values()],
        log=LogFacts(
            last_entry=(state.log.last_term, state.log.last_index),
            committed=committed,
            digests={digest.index: digest for digest in digests(state, indexes)},
            has_conflict=state.has_conflict,
        ),
        is_new=state.current_term == BOOTSTRAP_TERM and not state.snapshot.index,
        is_restored=is_restored,
        is_from_etcd=is_restored and bool(read_origin(Path(replica.settings.data_dir))),
        has_started_raft=replica.has_started,
        is_serving=replica.published.done(),
        superseded_by=notes.superseded_by if claim.incarnation == notes.incarnation else None,
        was_outdated=verdict is not None and not verdict.has_diverged,
        had_diverged=verdict is not None and verdict.has_diverged,
    )


def _valid_verdict(
    replica: ServerReplica, notes: Notes, me: MemberRecord | None
) -> OutdatedNote | None:
    verdict = notes.verdict
    if verdict is None:
        return None
    claim = replica.incarnation_guard.claim()
    is_same_data = (
        (verdict.cluster_id, verdict.member_id) == (replica.cluster_id, replica.me)
        and claim.incarnation in (notes.incarnation, None)  # --force-new-cluster begins another.
        and replica.raft.state.log.last_index < verdict.required_index
    )
    # 0.9.0 has stored this verdict by mistake if it joined a leader of 0.8.
    has_joined_old_leader = claim.predates_ids and me is not None and me.first_run
    is_mistaken = verdict.is_about_first_run_by_0_9 and has_joined_old_leader
    return verdict if is_same_data and not is_mistaken else None


def last_committed(state: State) -> tuple[int, int]:
    return state.log.term_at(state.commit_index) or 0, state.commit_index


def indexes_to_compare(state: State) -> tuple[int, ...]:
    """Returns the indexes of the entries to compare with the peers' logs.

    Two leaders of the same term begin with equal no-ops, and differ in their first commands.
    """
    log = state.log
    uncommitted = reversed(log.slice(state.commit_index + 1, log.last_index + 1))
    first_commands = {entry.term: entry.index for entry in uncommitted if entry.kind == NORMAL}
    return (state.commit_index, log.last_index, *first_commands.values())[:MAX_COMPARED_ENTRIES]


def digests(state: State, indexes: Iterable[int]) -> Iterator[EntryDigest]:
    """Yields a digest of the entry at each index, but skips those that are not in memory."""
    log = state.log
    for index in sorted(indexes):
        if log.offset < index <= log.last_index:
            (entry,) = log.slice(index, index + 1)
            # Founders of different versions encode the initial entries each by itself.
            yield EntryDigest(index, entry.term, crc32(entry.data) if entry.kind == NORMAL else 0)

"""Applies the membership changes in etcd's log, and rejects those that etcd has rejected.

An applied change uses up v2 indexes, so one wrong decision shifts the index of every later write.
(Source: etcd, membership/cluster.go: ValidateConfigurationChange; server.go: applyConfChange.)
"""

from collections.abc import Iterable
from typing import Final

import msgspec

from vard_http._backup.etcd.database import DatabaseSummary
from vard_http._backup.etcd.messages import ConfChange
from vard_http._config.identity import format_id
from vard_http._statemachine import members
from vard_http._statemachine.protocol import ChangeContext, Cluster, encode_change_context
from vard_http._statemachine.v2 import Store
from vard_http.raft import Change

# These are the values of raftpb.ConfChangeType.
_ADD: Final = 0
_REMOVE: Final = 1
_UPDATE: Final = 2
_ADD_LEARNER: Final = 3


class _Context(msgspec.Struct, rename="camel"):
    """Mirrors membership.ConfigChangeContext."""

    peer_urls: tuple[str, ...] | None = msgspec.field(default=None, name="peerURLs")
    is_learner: bool = False
    is_promote: bool = False


class Membership:
    """Keeps the members' records in a v2 store, and compares them with etcd's database."""

    def __init__(self, store: Store, learners: Iterable[int], stored: DatabaseSummary) -> None:
        self._store = store
        self._stored = stored
        self.learners = set(learners)
        """These have no vote, although etcd lists a learner as a voter after `member update`."""
        self.doubt = ""
        """Says how the replay contradicts the members in the database, if it does."""

    @property
    def cluster(self) -> Cluster:
        return members.read_cluster(self._store)

    def apply(self, index: int, change: ConfChange) -> None:
        """Applies the change in the entry `index`, unless etcd rejects it. Raises ValueError."""
        context = _Context()
        if change.kind != _REMOVE:
            context = msgspec.json.decode(change.context, type=_Context)
        if not self._is_valid(change, context):
            return
        self._execute(change, context)
        # etcd may skip its database for the changes of a forced start.
        if change.id and index <= self._stored.index and self._stored.member_ids:
            self._compare(index, change.member)

    def _is_valid(self, change: ConfChange, context: _Context) -> bool:
        cluster = self.cluster
        existing = cluster.members.get(change.member)
        others = [other for other in cluster.members.values() if other is not existing]
        has_free_urls = all(
            url not in other.peer_urls for other in others for url in context.peer_urls or ()
        )
        if change.member in cluster.removed:
            return False
        if change.kind == _REMOVE:
            return existing is not None
        if change.kind == _UPDATE:
            return existing is not None and has_free_urls
        if change.kind not in (_ADD, _ADD_LEARNER):
            return False
        if context.is_promote:
            return existing is not None and existing.learner
        # etcd admits one learner. From 3.6 on a flag raises that limit, which its database shows.
        is_second_learner = context.is_learner and any(other.learner for other in others)
        is_admitted = not is_second_learner or change.member in self._stored.member_ids
        return existing is None and has_free_urls and is_admitted

    def _execute(self, change: ConfChange, context: _Context) -> None:
        record = ChangeContext(context.peer_urls or (), learner=context.is_learner)
        if context.is_promote:
            record = ChangeContext(self.cluster.members[change.member].peer_urls)
        encoded = encode_change_context(record)
        members.apply_change(
            self._store,
            Change("remove" if change.kind == _REMOVE else "update", change.member, encoded),
        )
        if change.kind == _ADD_LEARNER:
            self.learners.add(change.member)
        elif change.kind != _UPDATE:
            self.learners.discard(change.member)

    def _compare(self, index: int, member: int) -> None:
        """Compares only IDs, because releases of 3.5 store no promotion and no new URL."""
        is_removed = member in self.cluster.removed
        if member not in (self._stored.removed_ids if is_removed else self._stored.member_ids):
            self.doubt = (
                f"its log {'removes' if is_removed else 'has'} the member {format_id(member)} at"
                f" entry {index}, but its database does not"
            )

"""Gives the incarnation its ID, and keeps out the peers of any other (raft/incarnation.py)."""

import asyncio
import contextlib
from collections.abc import Mapping
from datetime import UTC, datetime
from functools import partial
from http import HTTPStatus
from typing import Final

from vard_http._peer import Handshake, HandshakeRejected
from vard_http._replica.callbacks import await_callback
from vard_http._replica.cluster.logged import read_logged
from vard_http._replica.errors import ReplicaError
from vard_http._replica.replica import Replica
from vard_http._statemachine import (
    ApplierCommand,
    ServerMachine,
)
from vard_http._statemachine import incarnation as incarnation_entries
from vard_http._util.futures import shielded
from vard_http._util.logger import Logger
from vard_http._util.randomness import rng
from vard_http._util.units import NANOSECONDS_PER_SECOND
from vard_http.raft.incarnation import Incarnation, IncarnationClaim

log = Logger("start")

POLL_SECONDS: Final = 0.01
IDLE_POLL_SECONDS: Final = 0.2


def random_id() -> int:
    return rng.randrange(1, 1 << 62)


def describe_incarnation(incarnation: Incarnation | None) -> str:
    """Describes an incarnation for a message, with its ID, origin and date."""
    if incarnation is None:
        return "an incarnation that has no ID yet"
    return f"incarnation {_id_and_origin(incarnation)}"


def _id_and_origin(incarnation: Incarnation) -> str:
    date = datetime.fromtimestamp(incarnation.time_ns // NANOSECONDS_PER_SECOND, UTC)
    event = "begun before" if incarnation.origin == "continued" else incarnation.origin
    return f"{incarnation.id:x} ({event} {date:%Y-%m-%d %H:%M:%S} UTC)"


def describe_peers(incarnations: Mapping[str, Incarnation | None]) -> str:
    return " and ".join(
        f"the member at {url} has {describe_incarnation(theirs)}"
        for url, theirs in incarnations.items()
    )


class IncarnationGuard:
    """Establishes the ID of this member's incarnation, and rejects the peers of any other.

    A member belongs to one incarnation for life: forcing a cluster removes all other members.
    """

    def __init__(self, replica: Replica[ServerMachine]) -> None:
        """Reads the first claim from the log. The replica must not have been started."""
        self.settled = asyncio.Event()
        """Is set once the incarnation has an ID, or cannot get one for now.

        Clients wait for it, so that a log with one of their writes has the ID too.
        """
        self._replica = replica
        self._applier = replica.machine.incarnation_applier
        logged = read_logged(replica)
        self._members_at_start = logged.members
        has_whole_log = not any(member.has_started for member in replica.cluster.members.values())
        self._is_founder = bool(logged.members) and has_whole_log and not logged.has_old_version
        """If so, no client can have written yet."""
        self._has_started_on_snapshot = bool(replica.applied)
        self.is_restored = bool(replica.machine.first_run and replica.applied)
        """True if this process has started on a restored directory that had never been used."""
        self._claim = IncarnationClaim(first_run=replica.machine.first_run)
        self.claim()

    @property
    def is_claim_final(self) -> bool:
        """Returns whether the claim names an incarnation, after which it never changes.

        If so, the result of `check_peer` depends only on the handshake and the members.
        """
        return self._claim.incarnation is not None

    def claim(self) -> IncarnationClaim:
        replica = self._replica
        if self.is_claim_final:
            return self._claim
        # Until a new member receives its own addition, its log may end in an earlier incarnation.
        is_member = replica.me in replica.voters + replica.learners
        if not is_member or replica.applied < replica.raft.snapshot_index:
            return self._claim
        logged = read_logged(replica)
        lacks_id = logged.incarnation is None and not logged.has_proposed_incarnation
        started = (member for member in logged.members.values() if member.has_started)
        self._claim = IncarnationClaim(
            logged.incarnation,
            committed_without_id=replica.commit_index if lacks_id else 0,
            predates_ids=lacks_id
            and any(incarnation_entries.KIND not in member.commands for member in started),
            first_run=replica.machine.first_run,
        )
        return self._claim

    def claim_for(self, handshake: Handshake) -> IncarnationClaim:
        """Returns the claim with which `check_peer` compares that of a handshake."""
        return self._claim if handshake.claim.incarnation is None else self.claim()

    def check_peer(self, handshake: Handshake) -> None:
        """Rejects a peer of another incarnation, or one that has run before on another directory.

        Raises HandshakeRejected. It can run for every read, so it avoids the log.
        """
        theirs = handshake.claim
        ours = self.claim_for(handshake)
        cluster = self._replica.cluster
        is_removed = handshake.source in cluster.removed
        if ours.conflicts_with(theirs):
            if is_removed and ours.incarnation is not None and ours.incarnation.origin == "forced":
                return  # As in etcd, it is rejected as a removed member.
            raise HandshakeRejected(
                HTTPStatus.PRECONDITION_FAILED.value,
                f"member {handshake.source:x} has data of"
                f" {describe_incarnation(theirs.incarnation)}, but member {self._replica.me:x} of"
                f" {describe_incarnation(ours.incarnation)}",
            )
        if theirs.first_run and not is_removed:
            # Such members can elect a leader, which would overwrite this log before it has an ID.
            for members in (cluster.members, self._members_at_start):
                known = members.get(handshake.source)
                if known is not None and known.has_started and known.first_run != theirs.first_run:
                    raise HandshakeRejected(
                        HTTPStatus.PRECONDITION_FAILED.value,
                        f"member {known.id:x} has run before, but its directory is new or restored",
                    )

    async def establish(self) -> None:
        """Returns once the incarnation has an ID, and proposes one whenever this member leads."""
        replica = self._replica
        await shielded(replica.published)
        while not self._applier.is_confirmed:
            if replica.quota.disk_full or not replica.machine.supports(incarnation_entries.KIND):
                self.settled.set()
                self._is_founder = False
                await asyncio.sleep(IDLE_POLL_SECONDS)
                continue
            if replica.is_current_leader:
                body = incarnation_entries.encode(
                    self._applier.incarnation or self._new_incarnation()
                )
                command = ApplierCommand(incarnation_entries.KIND, body)
                with contextlib.suppress(ReplicaError):
                    await await_callback(partial(replica.proposals.propose_as_leader, command))
                    continue
            await asyncio.sleep(POLL_SECONDS)
        self.settled.set()
        if (incarnation := self.claim().incarnation) is not None:
            log.info(f"the cluster's data has the ID {_id_and_origin(incarnation)}")

    def _new_incarnation(self) -> Incarnation:
        draw = partial(Incarnation, random_id(), max(0, self._replica.clock.time_ns()))
        if not self._is_founder:
            return draw("continued")
        return draw("restored" if self._has_started_on_snapshot else "created")

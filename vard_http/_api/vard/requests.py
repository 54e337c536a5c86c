"""Proposes the requests of vard's clients to Raft and reports their outcomes.

Only the leader accepts requests. The state machine caches each client's last output, so a request
that is retried is applied only once.

vard is the key-value store of the Verdi project (docs/internals/vard-protocol.md).
"""

import functools
from collections.abc import Callable, Iterable

import msgspec

from vard_http._api.vard.codec import Request, encode_error, encode_not_leader, encode_response
from vard_http._replica import NotLeader, ReplicaError, ServerReplica
from vard_http._statemachine.protection import Identity
from vard_http._statemachine.v2 import Set
from vard_http._statemachine.vard_sessions import ClientRequest
from vard_http.raft import NOBODY

Reply = Callable[[bytes | None], None]
"""Receives the response frame.

It is empty if no response is due, and None if the outcome is unknown.
"""


class PendingRequest(msgspec.Struct, eq=False):
    """A PendingRequest has been proposed and has no outcome yet."""

    client: bytes
    number: int
    reply: Reply


class RequestProposer:
    """Checks and proposes the requests of all vard connections of a member."""

    def __init__(self, replica: ServerReplica) -> None:
        self._replica = replica
        self._pending: set[PendingRequest] = set()
        replica.leadership.add_observer(self._leader_changed)

    def submit(self, client: bytes, request: Request, reply: Reply) -> None:
        """Submits a request.

        `reply` is called exactly once, possibly before this method returns.
        """
        replica = self._replica
        if not replica.is_leader:
            reply(encode_not_leader(request.number))
            return
        if replica.is_standby:
            reply(encode_error(request.number, request.key, b"this cluster is a standby"))
            return
        fields = msgspec.structs.astuple(request)
        command = ClientRequest(replica.change_time_ns(), client, *fields)
        # The protocol has no credentials, so every client is anonymous.
        key = command.path[len(b"/1") :] or b"/"
        rights = replica.protection.v2_rights(Identity())
        if not rights.allows(key, write=request.operation != "get"):
            reply(encode_error(request.number, request.key, b"it requires user authentication"))
            return
        if reason := self._lack_of_room(command):
            reply(encode_error(request.number, request.key, reason))
            return
        pending = PendingRequest(client, request.number, reply)
        self._pending.add(pending)
        replica.proposals.propose_as_leader(command, functools.partial(self._on_outcome, pending))

    def _lack_of_room(self, command: ClientRequest) -> bytes:
        """Returns why a write does not fit, or b"" if it does."""
        replica = self._replica
        last = replica.vard_clients.last(command.client)
        if last is not None and last.number >= command.number:
            return b""  # This is a retry, and an error would deny that it was applied.
        if replica.quota.rejects(command.added_bytes):
            return b"there is no space left"
        memory = replica.key_memory
        write = Set(command.now, command.path, command.value)
        if command.added_bytes and memory.is_enforced and memory.rejects(write):
            return b"the memory for keys is full"
        return b""

    def _on_outcome(self, pending: PendingRequest, outcome: object) -> None:
        """Responds to a request whose proposal has been applied or has failed."""
        if isinstance(outcome, NotLeader):
            self._finish(pending, encode_not_leader(pending.number))
        elif isinstance(outcome, ReplicaError):
            self._finish(pending, None)
        else:
            self._finish_from_cache(pending)

    def _finish_from_cache(self, pending: PendingRequest) -> None:
        """Responds from the replicated output cache. A request that is missing there was lost."""
        last = self._replica.vard_clients.last(pending.client)
        if last is None or last.number < pending.number:
            self._finish(pending, encode_not_leader(pending.number))
        elif last.number == pending.number:
            self._finish(pending, encode_response(last.number, last.output))
        else:
            # The client has since sent a newer request, and an older one gets no response.
            self._finish(pending, b"")

    def _finish(self, pending: PendingRequest, frame: bytes | None) -> None:
        if pending in self._pending:
            self._pending.remove(pending)
            pending.reply(frame)

    def _leader_changed(self) -> None:
        """Resolves the pending requests after another member has become the leader.

        Once a linearizable read succeeds, every entry of an earlier term has either been applied or
        been discarded for good.
        """
        replica = self._replica
        if replica.leader not in (NOBODY, replica.me) and self._pending:
            replica.requests.read(functools.partial(self._on_caught_up, list(self._pending)))

    def _on_caught_up(
        self, pending: Iterable[PendingRequest], failure: ReplicaError | None
    ) -> None:
        if failure is None:
            for request in pending:
                self._finish_from_cache(request)

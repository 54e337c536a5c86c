"""What becomes of a request: the leader has it applied once, others say that they do not lead."""

import functools
from collections.abc import Callable, Iterable

import msgspec

from vard_http.raft import NOBODY
from vard_http.replica import NotLeader, ReplicaError, ServerReplica
from vard_http.statemachine.vard_sessions import ClientRequest
from vard_http.v2.store.auth_store import GUEST, Accounts, allows
from vard_http.vard.codec import Request, encode_error, encode_not_leader, encode_response

Reply = Callable[[bytes | None], None]
"""Takes the answer's frame; empty: there is none; None: what became of the request is unknown."""


class PendingRequest(msgspec.Struct, eq=False):
    """A request that is on its way through the log."""

    client: bytes
    number: int
    reply: Reply


class RequestProposer:
    """Carries out what clients ask of `node`."""

    def __init__(self, node: ServerReplica) -> None:
        self._node = node
        self._accounts = Accounts(node.store)
        self._waiting: set[PendingRequest] = set()
        node.leadership.observers.append(self._leader_changed)

    def submit(self, client: bytes, request: Request, reply: Reply) -> None:
        """Call `reply` once, at once or later."""
        node = self._node
        if not node.is_leader:
            reply(encode_not_leader(request.number))
            return
        asked = msgspec.structs.astuple(request)
        command = ClientRequest(node.clock.time_ns(), client, *asked)
        if node.store.auth_enabled():
            guest, key = self._accounts.role(GUEST), command.path[2:] or b"/"
            write = request.operation != "get"
            if guest is None or not allows(guest, key, write=write, recursive=False):
                reply(encode_error(request.number, request.key, b"it requires user authentication"))
                return
        if node.quota.rejects(command.added_bytes):
            reply(encode_error(request.number, request.key, b"there is no space left"))
            return
        waiting = PendingRequest(client, request.number, reply)
        self._waiting.add(waiting)
        node.propose_as_leader(command, functools.partial(self._done, waiting))

    def _done(self, waiting: PendingRequest, outcome: object) -> None:
        if isinstance(outcome, NotLeader):
            self._settle(waiting, encode_not_leader(waiting.number))
        elif isinstance(outcome, ReplicaError):
            self._settle(waiting, None)
        else:
            self._settle_from_cache(waiting)

    def _settle_from_cache(self, waiting: PendingRequest) -> None:
        """Answer with what the replicated cache says; a request that is not there was lost."""
        last = self._node.machine.clients.last(waiting.client)
        if last is None or last.number < waiting.number:
            self._settle(waiting, encode_not_leader(waiting.number))
        elif last.number == waiting.number:
            self._settle(waiting, encode_response(last.number, last.output))
        else:
            self._settle(waiting, b"")

    def _settle(self, waiting: PendingRequest, frame: bytes | None) -> None:
        if waiting in self._waiting:
            self._waiting.remove(waiting)
            waiting.reply(frame)

    def _leader_changed(self) -> None:
        """Find out which of the requests in this node's log were lost with its leadership.

        Once a linearizable read is possible, all entries of earlier terms that still are in the log
        are applied, and those that are not there never will be.
        """
        node = self._node
        if node.leader not in (NOBODY, node.me) and self._waiting:
            node.read(functools.partial(self._overtaken, list(self._waiting)))

    def _overtaken(self, waiting: Iterable[PendingRequest], failure: ReplicaError | None) -> None:
        if failure is None:
            for each in waiting:
                self._settle_from_cache(each)

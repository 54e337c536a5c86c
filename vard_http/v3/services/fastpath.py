"""The usual Put, Range and Txn, of one key and with no user to look at, from bytes to bytes.

Whatever needs a closer look is left to services.py, which would answer these the same. Puts that
come before a turn share an entry of the log (v3/mvcc/commands.py). Answers to Ranges are kept until
the store changes: many clients ask for the same keys.
"""

from base64 import b64encode
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

import msgspec

from vard_http.net import Head, ResponseWriter
from vard_http.net.responses import SuccessResponse
from vard_http.raft import NOBODY
from vard_http.replica import DiskFull, ReplicaError, ServerReplica
from vard_http.replica.callbacks import Callback, run_callback
from vard_http.statemachine import ApplierCommand
from vard_http.v3.mvcc import commands, errors, put_batches
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.keyvalue import fields_of
from vard_http.v3.mvcc.revisions import Put
from vard_http.v3.pb.messages import PutRequest, ResponseHeader
from vard_http.v3.pb.protobuf import encode, varint
from vard_http.v3.rpc.calls import Call
from vard_http.v3.rpc.grpc_call import FastHandler, GrpcCall
from vard_http.v3.rpc.grpc_queue import MESSAGE_PREFIX_BYTES
from vard_http.v3.rpc.json_gateway import SERVER_ERROR_HEADER, SUCCESS_HEADERS, error_response
from vard_http.v3.services.deferred_responses import SMALL_RESPONSE_BYTES

_OVERHEAD: Final = 256
"""Bytes that a key counts for in the store beside its own."""

KEY_AT: Final = MESSAGE_PREFIX_BYTES + 2
LINEARIZABLE: Final = {
    (2 + n).to_bytes(MESSAGE_PREFIX_BYTES) + b"\n%c" % n: KEY_AT + n for n in range(1, 0x80)
}
"""By how the body of a Range begins that has a short key and nothing else: where the key ends."""

_SERIALIZABLE: Final = b"8\x01"

KNOWN: Final = 4096
KNOWN_BYTES: Final = 1024
"""So many answers of at most this size are kept until the store changes."""

_KVS: Final = (
    b',"kvs":[{"key":"%b","create_revision":"%d","mod_revision":"%d","version":"%d"%b}],"count":"1"'
)


class _Asked(msgspec.Struct, forbid_unknown_fields=True):
    """A Put or Range as JSON; each passes over the other's field, as etcd does."""

    key: bytes
    value: bytes = b""
    serializable: bool = False


_read_json: Final = msgspec.json.Decoder(_Asked).decode


class _JsonCall(msgspec.Struct):
    """`carry_out` has the request carried out by services.py instead."""

    reply: ResponseWriter
    carry_out: Callable[[], None]

    def end(self, error: StatusError) -> None:
        self.reply.respond(error_response(error, SERVER_ERROR_HEADER))


_Call = GrpcCall | _JsonCall


def write_failure(node: ServerReplica, error: ReplicaError) -> StatusError:
    """What is told of a write that the cluster has not answered."""
    if node.leader == NOBODY and not isinstance(error, DiskFull):
        return errors.DEADLINE.error()
    return StatusError(errors.UNAVAILABLE, error.cause.decode())


class FastPath:
    """Those of one member's clients."""

    def __init__(
        self,
        node: ServerReplica,
        quota: int,
        most: int,
        respond: Callable[[Call, commands.Response], None],
    ) -> None:
        """`quota`: bytes of the store; `most`: bytes of a request that does not go alone.

        `respond` sends a response that is not put together here.
        """
        self._node, self._part, self._quota, self._most = node, node.v3, quota, most
        self._respond = respond
        self._me = encode(ResponseHeader(cluster_id=node.cluster_id, member_id=node.me))
        self._json_me = b'"cluster_id":"%d","member_id":"%d"' % (node.cluster_id, node.me)
        self._entries: list[tuple[list[Put], dict[int, put_batches.Condition], list[Callback]]] = []
        """What is to be proposed: Puts, the conditions of some, and who gets their outcomes."""
        self._cluster: object = None
        self._fits = False
        """Whether all members of `_cluster` know shared entries, and this one is no learner."""
        self._state, self._term, self._applied = node.raft.state, 0, 0
        self._known: dict[bytes, bytes] = {}
        """Answers to Ranges by their calls' bodies, in that term and with that entry applied."""
        node.proposals.register_batch_source(self._take)

    def methods(self) -> dict[bytes, FastHandler]:
        """By their path."""
        named = {b"Put": self.put, b"Txn": self.txn}
        return {b"/etcdserverpb.KV/" + name: method for name, method in named.items()}

    def _is_open(self) -> bool:
        """Whether anybody may ask anything of this member."""
        if (cluster := self._node.machine.cluster) is not self._cluster:
            self._cluster, me = cluster, cluster.members.get(self._node.me)
            known = all(
                commands.KIND_SWAPS in m.commands for m in cluster.members.values() if m.name
            )
            self._fits = known and me is not None and not me.learner
        return self._fits and not self._part.store.auth.enabled

    def _header(self, revision: int) -> bytes:
        """The first field of every response."""
        header = b"%b\x18%b %b" % (self._me, varint(revision), varint(self._state.current_term))
        return b"\n%c%b" % (len(header), header)

    def _answer_json(self, call: _JsonCall, revision: int, more: bytes = b"") -> None:
        fields = self._json_me, revision, self._state.current_term, more
        body = b'{"header":{%b,"revision":"%d","raft_term":"%d"}%b}' % fields
        call.reply.respond(SuccessResponse(200, SUCCESS_HEADERS, body))

    def json(
        self, head: Head, body: bytes, reply: ResponseWriter, otherwise: Callable[[], None]
    ) -> bool:
        """See api.service.Quick; for kv/put and kv/range."""
        wishes = head.fields.authorization or b"grpc-" in head.fields.block.lower()
        if wishes or head.method != b"POST" or len(body) > self._most or not self._is_open():
            return False
        try:
            asked, call = _read_json(body), _JsonCall(reply, otherwise)
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return False
        if head.target.endswith(b"/put"):
            request = encode(PutRequest(key=asked.key, value=asked.value))
            return self.gather(request, reply.address or "unix", partial(self._written, call))
        if asked.key and not asked.serializable:
            self.confirm(partial(self._confirmed, call, asked.key))
            return True
        return self._read_json(call, asked.key)

    def confirm(self, done: Callable[[StatusError | None], None]) -> None:
        """See grpc.Ranges. As in etcd, a read that has met an election is to be repeated."""
        metrics = self._node.metrics
        seen = metrics.leader_changes

        def confirmed(error: ReplicaError | None) -> None:
            if error is not None:
                done(StatusError(errors.UNAVAILABLE, error.cause.decode()))
            else:
                done(None if metrics.leader_changes == seen else errors.LEADER_CHANGED.error())

        self._node.read(confirmed)

    def _confirmed(self, call: _JsonCall, key: bytes, error: StatusError | None) -> None:
        if error is not None:
            call.end(error)
        elif not self._read_json(call, key):
            call.carry_out()

    def range_response(self, body: bytes) -> bytes | None:
        """See grpc.Ranges."""
        store, known = self._part.store, self._known
        if store.applied != self._applied or self._state.current_term != self._term:
            self._applied, self._term = store.applied, self._state.current_term
            known.clear()
        if (answer := known.get(body)) is None:
            if (kv := self._newest(_key_of(body))) is None:
                return None
            kvs = kv and b"\x12%b%b \x01" % (varint(len(kv)), kv)
            response = self._header(store.revisions.revision) + kvs
            answer = len(response).to_bytes(MESSAGE_PREFIX_BYTES) + response
            if len(known) < KNOWN and len(answer) <= KNOWN_BYTES:
                known[body] = answer
        store.counters.ranges += 1
        return answer

    def _newest(self, key: bytes) -> bytes | None:
        """The KeyValue of a key, empty if there is none; None if that needs a closer look."""
        if not key or not self._is_open():
            return None
        return self._part.store.try_get_newest(key, SMALL_RESPONSE_BYTES)

    def _read_json(self, call: _JsonCall, key: bytes) -> bool:
        if (kv := self._newest(key)) is not None:
            store = self._part.store
            store.counters.ranges += 1
            self._answer_json(call, store.revisions.revision, kv and _kvs_as_json(key, kv))
        return kv is not None

    def put(self, call: GrpcCall, request: bytes) -> bool:
        return self.gather(request, call.peer, partial(self._written, call))

    def _written(self, call: _Call, outcome: int | StatusError) -> None:
        if not isinstance(outcome, int):
            call.end(outcome)
        elif isinstance(call, GrpcCall):
            call.respond_encoded(self._header(outcome))
        else:
            self._answer_json(call, outcome)

    def txn(self, call: GrpcCall, request: bytes) -> bool:
        return self.gather(request, call.peer, partial(self._swapped, call), swap=True)

    def _swapped(self, call: GrpcCall, outcome: int | commands.Response | StatusError) -> None:
        if isinstance(outcome, int):
            # succeeded, responses { response_put { header { revision } } }
            size = len(revision := varint(outcome))
            rest = b"\x10\x01\x1a%c\x12%c\n%c\x18%b" % (size + 5, size + 3, size + 1, revision)
            call.respond_encoded(self._header(outcome) + rest)
        elif isinstance(outcome, StatusError):
            call.end(outcome)
        else:
            self._respond(call, outcome)

    def gather(self, request: bytes, by: str, done: Callback, *, swap: bool = False) -> bool:
        """Have an encoded Put, or Txn, carried out with others; False if it is no usual one.

        `done` gets its revision, the response to a swap that failed, or a StatusError.
        """
        size, condition, entries = len(request) + _OVERHEAD, None, self._entries
        if size > self._most or not self._is_open() or self._part.store.size + size > self._quota:
            return False
        if swap:
            request, condition = put_batches.parse_swap(request) or (b"", None)
        found = put_batches.parse_simple_put(request)
        if found is None or self._node.quota.rejects(size):
            return False
        if not entries or len(entries[-1][0]) == put_batches.MAX_PUTS_PER_ENTRY:
            entries.append(([], {}, []))
            self._node.schedule()
        puts, conditions, waiting = entries[-1]
        if condition is not None:
            conditions[len(puts)] = condition
        puts.append((by, found[0], found[1]))
        waiting.append(done)
        return True

    def _take(self) -> Iterator[tuple[ApplierCommand, Callback]]:
        """What is to be proposed now, and who is told of it."""
        while self._entries:
            puts, conditions, waiting = self._entries.pop(0)
            if not (self._is_open() or self._fits):  # an older member has come meanwhile
                self._tell(waiting, errors.NOT_CAPABLE.error())
                continue
            kind = commands.KIND_SWAPS if conditions else commands.KIND_PUTS
            body = put_batches.encode_puts(puts, self._node.clock.time_ns(), conditions)
            yield ApplierCommand(kind, body), partial(self._tell, waiting)

    def _tell(self, waiting: list[Callback], outcome: Any) -> None:
        """`outcome` has that of each, or says why there is none for any."""
        if isinstance(outcome, ReplicaError):
            outcome = write_failure(self._node, outcome)
        outcomes = outcome if type(outcome) is list else [outcome] * len(waiting)
        for done, one in zip(waiting, outcomes, strict=True):
            run_callback(done, one)


def _key_of(body: bytes) -> bytes:
    """That of a Range which has a short key and at most `serializable`; empty for any other."""
    key = body[KEY_AT : KEY_AT + int.from_bytes(body[KEY_AT - 1 : KEY_AT])]
    request = b"\n%c%b%b" % (len(key), key, _SERIALIZABLE * (len(body) > KEY_AT + len(key)))
    return (
        key
        if len(key) < 0x80 and body == len(request).to_bytes(MESSAGE_PREFIX_BYTES) + request
        else b""
    )


def _kvs_as_json(key: bytes, kv: bytes) -> bytes:
    """What a RangeResponse with one KeyValue has behind its header."""
    created, modified, version, value, lease, _, _ = fields_of(kv)
    more = value and b',"value":"%b"' % b64encode(value)
    more += b',"lease":"%d"' % lease if lease else b""
    return _KVS % (b64encode(key), created, modified, version, more)

"""The usual Put, Range and Txn, of one key and with no user to look at, from bytes to bytes.

Whatever needs a closer look is left to services.py, which would answer these the same. Puts that
come before a turn share an entry of the log (mvcc/commands.py).
"""

from base64 import b64encode
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, Final

import msgspec

from vard_http.etcdpb.messages import PutRequest, ResponseHeader, TxnResponse
from vard_http.etcdpb.protobuf import encode, varint
from vard_http.machine import PartCommand
from vard_http.mvcc import commands, errors
from vard_http.mvcc.errors import StatusError
from vard_http.mvcc.keyvalue import fields_of
from vard_http.mvcc.revisions import Put
from vard_http.mvcc.rows import Busy
from vard_http.node import ReplicaError, ServerReplica
from vard_http.node.proposing import Done, answer
from vard_http.raft import NOBODY
from vard_http.v3.gateway import ANSWERED, FROM_SERVER, refused
from vard_http.v3.grpc_call import GrpcCall, Quick
from vard_http.wire import Head, Reply
from vard_http.wire.answers import Success

_OVERHEAD: Final = 256
"""Bytes that a key counts for in the store beside its own."""

_KEY_ENDS: Final = {b"\n%c" % size: 2 + size for size in range(1, 0x80)}
"""By how a RangeRequest with a short key begins: where the key ends."""

_SERIALIZABLE: Final = b"8\x01"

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
    """`half_close` has the request carried out by services.py, as a GrpcCall's does."""

    reply: Reply
    half_close: Callable[[], None]

    def end(self, error: StatusError) -> None:
        self.reply.respond(refused(error, FROM_SERVER))


_Call = GrpcCall | _JsonCall


def write_failure(node: ServerReplica, error: ReplicaError) -> StatusError:
    """What is told of a write that the cluster has not answered."""
    return errors.DEADLINE if node.leader == NOBODY else read_failure(error)


def read_failure(error: ReplicaError | None) -> StatusError:
    """The same of a read. As in etcd, one that has met an election is for the client to repeat."""
    return StatusError(errors.UNAVAILABLE, error.cause.decode()) if error else errors.LEADER_CHANGED


class Usual:
    """Those of one member's clients."""

    def __init__(self, node: ServerReplica, quota: int, most: int) -> None:
        """`quota`: bytes of the store; `most`: bytes of a request that does not go alone."""
        self._node, self._part, self._quota, self._most = node, node.v3, quota, most
        self._me = encode(ResponseHeader(cluster_id=node.cluster_id, member_id=node.me))
        self._json_me = b'"cluster_id":"%d","member_id":"%d"' % (node.cluster_id, node.me)
        self._entries: list[tuple[list[Put], dict[int, commands.Condition], list[Done]]] = []
        """What is to be proposed: Puts, the conditions of some, and who gets their outcomes."""
        self._cluster: object = None
        self._fits = False
        """Whether all members of `_cluster` know shared entries, and this one is no learner."""
        node.proposals.more = self._take

    def methods(self) -> dict[bytes, Quick]:
        """By their path."""
        named = {b"Put": self.put, b"Range": self.range, b"Txn": self.txn}
        return {b"/etcdserverpb.KV/" + name: method for name, method in named.items()}

    def _is_open(self) -> bool:
        """Whether anybody may ask anything of this member."""
        if (cluster := self._node.machine.cluster) is not self._cluster:
            self._cluster, me = cluster, cluster.members.get(self._node.me)
            known = all(commands.SWAPS in m.commands for m in cluster.members.values() if m.name)
            self._fits = known and me is not None and not me.learner
        return self._fits and not self._part.store.access.enabled

    def _header(self, revision: int) -> bytes:
        """The first field of every response."""
        term = varint(self._node.raft.state.current_term)
        header = b"".join((self._me, b"\x18", varint(revision), b" ", term))
        return b"\n" + varint(len(header)) + header

    def _answer_json(self, call: _JsonCall, revision: int, more: bytes = b"") -> None:
        fields = self._json_me, revision, self._node.raft.state.current_term, more
        body = b'{"header":{%b,"revision":"%d","raft_term":"%d"}%b}' % fields
        call.reply.respond(Success(200, ANSWERED, body))

    def json(self, head: Head, body: bytes, reply: Reply, otherwise: Callable[[], None]) -> bool:
        """See api.service.Quick; for kv/put and kv/range."""
        wishes = head.fields.authorization or b"grpc-" in head.fields.block.lower()
        if wishes or head.method != b"POST" or len(body) > self._most or not self._is_open():
            return False
        try:
            asked, call, node = _read_json(body), _JsonCall(reply, otherwise), self._node
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return False
        if head.target.endswith(b"/put"):
            request = encode(PutRequest(key=asked.key, value=asked.value))
            return self.gather(request, reply.address or "unix", partial(self._written, call))
        if asked.key and not asked.serializable:
            node.read(partial(self._confirmed, call, asked.key, node.metrics.leader_changes))
            return True
        return bool(asked.key) and self._read(call, asked.key)

    def range(self, call: GrpcCall, request: bytes) -> bool:
        end = _KEY_ENDS.get(request[:2])
        if end is None or not self._is_open():
            return False
        node, key = self._node, request[2:end]
        if end == len(request):
            node.read(partial(self._confirmed, call, key, node.metrics.leader_changes))
            return True
        return request[end:] == _SERIALIZABLE and self._read(call, key)

    def _confirmed(self, call: _Call, key: bytes, seen: int, error: ReplicaError | None) -> None:
        if error is not None or self._node.metrics.leader_changes != seen:
            call.end(read_failure(error))
        elif self._part.store.access.enabled or not self._read(call, key):
            call.half_close()

    def _read(self, call: _Call, key: bytes) -> bool:
        store = self._part.store
        revisions = store.revisions
        if revisions.is_writing:
            return False
        try:
            kv = b"" if (item := revisions.living(key)) is None else revisions.newest(item)
        except Busy:
            return False
        store.done.ranges += 1
        if isinstance(call, GrpcCall):
            kvs = kv and b"".join((b"\x12", varint(len(kv)), kv, b" \x01"))
            call.answer_encoded(self._header(revisions.revision) + kvs)
        else:
            self._answer_json(call, revisions.revision, kv and _kvs_as_json(key, kv))
        return True

    def put(self, call: GrpcCall, request: bytes) -> bool:
        return self.gather(request, call.peer, partial(self._written, call))

    def _written(self, call: _Call, outcome: int | StatusError) -> None:
        if not isinstance(outcome, int):
            call.end(outcome)
        elif isinstance(call, GrpcCall):
            call.answer_encoded(self._header(outcome))
        else:
            self._answer_json(call, outcome)

    def txn(self, call: GrpcCall, request: bytes) -> bool:
        return self.gather(request, call.peer, partial(self._swapped, call), swap=True)

    def _swapped(self, call: GrpcCall, outcome: int | TxnResponse | StatusError) -> None:
        if isinstance(outcome, int):
            # succeeded, responses { response_put { header { revision } } }
            size = len(revision := varint(outcome))
            rest = b"\x10\x01\x1a%c\x12%c\n%c\x18%b" % (size + 5, size + 3, size + 1, revision)
            call.answer_encoded(self._header(outcome) + rest)
        elif isinstance(outcome, StatusError):
            call.end(outcome)
        else:
            header, outcome.header = outcome.header or ResponseHeader(), None
            call.answer_encoded(self._header(header.revision) + encode(outcome))

    def gather(self, request: bytes, by: str, done: Done, *, swap: bool = False) -> bool:
        """Have an encoded Put, or Txn, carried out with others; False if it is no usual one.

        `done` gets its revision, the response to a swap that failed, or a StatusError.
        """
        size, condition, entries = len(request) + _OVERHEAD, None, self._entries
        if size > self._most or not self._is_open() or self._part.store.size + size > self._quota:
            return False
        if swap:
            request, condition = commands.read_swap(request) or (b"", None)
        if (found := commands.read_put(request)) is None or self._node.quota.refuses(size):
            return False
        if not entries or len(entries[-1][0]) == commands.MOST:
            entries.append(([], {}, []))
            self._node.schedule()
        puts, conditions, waiting = entries[-1]
        if condition is not None:
            conditions[len(puts)] = condition
        puts.append((by, found[0], found[1]))
        waiting.append(done)
        return True

    def _take(self) -> Iterator[tuple[PartCommand, Done]]:
        """What is to be proposed now, and who is told of it."""
        while self._entries:
            puts, conditions, waiting = self._entries.pop(0)
            if not (self._is_open() or self._fits):  # an older member has come meanwhile
                self._tell(waiting, errors.NOT_CAPABLE)
                continue
            kind = commands.SWAPS if conditions else commands.PUTS
            body = commands.encode_puts(puts, self._node.clock.time_ns(), conditions)
            yield PartCommand(kind, body), partial(self._tell, waiting)

    def _tell(self, waiting: list[Done], outcome: Any) -> None:
        """`outcome` has that of each, or says why there is none for any."""
        if isinstance(outcome, ReplicaError):
            outcome = write_failure(self._node, outcome)
        outcomes = outcome if type(outcome) is list else [outcome] * len(waiting)
        for done, one in zip(waiting, outcomes, strict=True):
            answer(done, one)


def _kvs_as_json(key: bytes, kv: bytes) -> bytes:
    """What a RangeResponse with one KeyValue has behind its header."""
    created, modified, version, value, lease, _, _ = fields_of(kv)
    more = value and b',"value":"%b"' % b64encode(value)
    more += b',"lease":"%d"' % lease if lease else b""
    return _KVS % (b64encode(key), created, modified, version, more)

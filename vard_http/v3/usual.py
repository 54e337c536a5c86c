"""The usual Put and Range, of one key and with no user to look at, from bytes to bytes.

Whatever needs a closer look is left to services.py, which would answer these the same. Puts that
come before a turn share an entry of the log (mvcc/commands.py).
"""

import itertools
from collections.abc import Iterator
from functools import partial
from typing import Any, Final

from vard_http.etcdpb.messages import ResponseHeader
from vard_http.etcdpb.protobuf import encode, varint
from vard_http.machine import PartCommand
from vard_http.mvcc import errors
from vard_http.mvcc.commands import MOST, PUTS, encode_puts, read_put
from vard_http.mvcc.errors import StatusError
from vard_http.mvcc.revisions import Put
from vard_http.mvcc.rows import Busy
from vard_http.node import ReplicaError, ServerReplica
from vard_http.node.proposing import Done, answer
from vard_http.raft import NOBODY
from vard_http.v3.grpc_call import GrpcCall, Quick

_OVERHEAD: Final = 256
"""Bytes that a key counts for in the store beside its own."""

_KEY_ENDS: Final = {b"\n%c" % size: 2 + size for size in range(1, 0x80)}
"""By how a RangeRequest with a short key begins: where the key ends."""

_SERIALIZABLE: Final = b"8\x01"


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
        self._puts: list[Put] = []
        self._waiting: list[Done] = []
        """Who gets their revisions, or why there are none."""
        self._cluster: object = None
        self._fits = False
        """Whether all members of `_cluster` know shared entries, and this one is no learner."""
        node.proposals.more = self._take

    def methods(self) -> dict[bytes, Quick]:
        """By their path."""
        return {b"/etcdserverpb.KV/Put": self.put, b"/etcdserverpb.KV/Range": self.range}

    def _is_open(self) -> bool:
        """Whether anybody may ask anything of this member."""
        if (cluster := self._node.machine.cluster) is not self._cluster:
            self._cluster, me = cluster, cluster.members.get(self._node.me)
            known = all(PUTS in one.commands for one in cluster.members.values() if one.name)
            self._fits = known and me is not None and not me.learner
        return self._fits and not self._part.store.access.enabled

    def _header(self, revision: int) -> bytes:
        """The first field of every response."""
        term = varint(self._node.raft.state.current_term)
        header = b"".join((self._me, b"\x18", varint(revision), b" ", term))
        return b"\n" + varint(len(header)) + header

    def range(self, call: GrpcCall, request: bytes) -> bool:
        end = _KEY_ENDS.get(request[:2])
        if end is None or not self._is_open():
            return False
        node, key = self._node, request[2:end]
        if end == len(request):
            node.read(partial(self._confirmed, call, key, node.metrics.leader_changes))
            return True
        return request[end:] == _SERIALIZABLE and self._read(call, key)

    def _confirmed(self, call: GrpcCall, key: bytes, seen: int, error: ReplicaError | None) -> None:
        if error is not None or self._node.metrics.leader_changes != seen:
            call.end(read_failure(error))
        elif self._part.store.access.enabled or not self._read(call, key):
            call.half_close()

    def _read(self, call: GrpcCall, key: bytes) -> bool:
        store = self._part.store
        revisions = store.revisions
        if revisions.is_writing:
            return False
        response = self._header(revisions.revision)
        if (item := revisions.living(key)) is not None:
            try:
                kv = revisions.newest(item)
            except Busy:
                return False
            response = b"".join((response, b"\x12", varint(len(kv)), kv, b" \x01"))
        store.done.ranges += 1
        call.answer_encoded(response)
        return True

    def put(self, call: GrpcCall, request: bytes) -> bool:
        return self.gather(request, call.peer, partial(self._written, call))

    def _written(self, call: GrpcCall, outcome: int | ReplicaError | StatusError) -> None:
        if isinstance(outcome, int):
            call.answer_encoded(self._header(outcome))
        elif isinstance(outcome, ReplicaError):
            call.end(write_failure(self._node, outcome))
        else:
            call.end(outcome)

    def gather(self, request: bytes, by: str, done: Done) -> bool:
        """Have an encoded PutRequest carried out with others; False if it is no usual one."""
        found, size = read_put(request), len(request) + _OVERHEAD
        if found is None or size > self._most or not self._is_open():
            return False
        if self._part.store.size + size > self._quota or self._node.quota.refuses(size):
            return False
        if not self._puts:
            self._node.schedule()
        self._puts.append((by, found[0], found[1]))
        self._waiting.append(done)
        return True

    def _take(self) -> Iterator[tuple[PartCommand, Done]]:
        """What is to be proposed now, and who is told of it."""
        while self._puts:
            puts, waiting = self._puts[:MOST], self._waiting[:MOST]
            del self._puts[:MOST], self._waiting[:MOST]
            command = PartCommand(PUTS, encode_puts(puts, self._node.clock.time_ns()))
            yield command, partial(self._tell, waiting)

    def _tell(self, waiting: list[Done], outcome: Any) -> None:
        """`outcome` is the revision of the first, or why there is none for any."""
        revisions = itertools.count(outcome) if type(outcome) is int else itertools.repeat(outcome)
        for done, revision in zip(waiting, revisions, strict=False):
            answer(done, revision)

"""This module serves single-key Put, Range and Txn requests without the general decoder.

It works from bytes to bytes, and its responses are identical to those of `kv.KvService`. A request
that fails any of these conditions takes the general path instead:

| condition | checked in |
| --- | --- |
| auth is off, this member votes, and all members support batches | `eligibility` |
| a gRPC request has no token and no `hasleader` | `rpc.grpc.GrpcServer.resolve` |
| a JSON request has no Authorization or Grpc-* header | `FastPath.handle_json` |
| a Range has one short key and at most `serializable` | `pb.fast.parse_single_key_range` |
| a write is a small, simple Put or compare-and-swap within the quota | `batching` |

Range responses are cached until the store changes, because many clients read the same keys.
"""

from base64 import b64encode
from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from vard_http.claim import Claim
from vard_http.net import Head, ResponseWriter
from vard_http.net.responses import SuccessResponse
from vard_http.replica import ServerReplica
from vard_http.v3.mvcc import commands
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.keyvalue import fields_of
from vard_http.v3.pb.fast import (
    encode_put_response,
    encode_range_response,
    encode_swap_response,
    parse_single_key_range,
)
from vard_http.v3.pb.messages import PutRequest, ResponseHeader
from vard_http.v3.pb.protobuf import encode
from vard_http.v3.rpc.grpc_call import FastHandler, GrpcCall
from vard_http.v3.rpc.grpc_wire import MESSAGE_PREFIX_BYTES
from vard_http.v3.rpc.json_errors import method_error
from vard_http.v3.rpc.json_gateway import SUCCESS_HEADERS
from vard_http.v3.services.deferred_responses import SMALL_RESPONSE_BYTES
from vard_http.v3.services.member import MemberHost

RANGE_CACHE_ENTRIES: Final = 4096
MAX_CACHED_RESPONSE_BYTES: Final = 1024

JSON_PATHS: Final = (b"/kv/put", b"/kv/range")
"""`FastPath.handle_json` serves these paths of the JSON gateway."""

_JSON_RESPONSE: Final = b'{"header":{%b,"revision":"%d","raft_term":"%d"}%b}'
_JSON_KVS: Final = (
    b',"kvs":[{"key":"%b","create_revision":"%d","mod_revision":"%d","version":"%d"%b}],"count":"1"'
)


class _JsonRequest(msgspec.Struct, forbid_unknown_fields=True):
    """Holds a simple Put or Range. Each ignores the other's field, as in etcd."""

    key: bytes
    value: bytes = b""
    serializable: bool = False


_decode_json_request: Final = msgspec.json.Decoder(_JsonRequest).decode


class _JsonCall(msgspec.Struct):
    """Holds a JSON request in progress. `fall_back` passes it to the general path."""

    writer: ResponseWriter
    fall_back: Callable[[], None]
    claim: Claim

    def fail(self, error: StatusError) -> None:
        self.writer.respond(method_error(self.claim, error))


class FastPath:
    """Serves the simplest KV requests over gRPC and JSON, and implements `RangeFastPath`."""

    def __init__(self, replica: ServerReplica, member: MemberHost) -> None:
        self.confirm = member.read
        self._member = member
        self._batcher = member.batcher
        self._eligibility = member.eligibility
        self._applier = replica.v3
        self._raft_state = replica.raft.state
        self._ids = encode(ResponseHeader(cluster_id=replica.cluster_id, member_id=replica.me))
        self._json_ids = b'"cluster_id":"%d","member_id":"%d"' % (replica.cluster_id, replica.me)
        self._range_cache: dict[bytes, bytes] = {}
        """Maps request bodies to response bodies. It is valid for one applied index and term."""
        self._cached_applied = 0
        self._cached_term = 0

    # Writes over gRPC.

    def grpc_handlers(self) -> dict[bytes, FastHandler]:
        """Returns the handlers for writes, keyed by gRPC path."""
        return {b"/etcdserverpb.KV/Put": self._put, b"/etcdserverpb.KV/Txn": self._txn}

    def _put(self, call: GrpcCall, request: bytes) -> bool:
        return self._batcher.add(request, call.peer, partial(self._put_applied, call))

    def _put_applied(self, call: GrpcCall, outcome: int | StatusError) -> None:
        if isinstance(outcome, int):
            term = self._raft_state.current_term
            call.respond_encoded(encode_put_response(self._ids, outcome, term))
        else:
            call.end(outcome)

    def _txn(self, call: GrpcCall, request: bytes) -> bool:
        return self._batcher.add(request, call.peer, partial(self._txn_applied, call), swap=True)

    def _txn_applied(self, call: GrpcCall, outcome: int | commands.Response | StatusError) -> None:
        if isinstance(outcome, int):
            term = self._raft_state.current_term
            call.respond_encoded(encode_swap_response(self._ids, outcome, term))
        elif isinstance(outcome, StatusError):
            call.end(outcome)
        else:
            # The comparison failed, and the store has built an ordinary TxnResponse.
            self._member.respond(call, outcome)

    # Ranges over gRPC.

    def range_response(self, body: bytes) -> bytes | None:
        """Returns the response body for a Range's request body, or None to use the general path."""
        store = self._applier.store
        cache = self._range_cache
        term = self._raft_state.current_term
        # Enabling auth is an applied entry too, so a cached response cannot bypass it.
        if store.applied != self._cached_applied or term != self._cached_term:
            self._cached_applied = store.applied
            self._cached_term = term
            cache.clear()
        response = cache.get(body)
        if response is None:
            request = body[MESSAGE_PREFIX_BYTES:]
            if body[:MESSAGE_PREFIX_BYTES] != len(request).to_bytes(MESSAGE_PREFIX_BYTES):
                return None  # The body is not exactly one uncompressed message.
            kv = self._read_key(parse_single_key_range(request))
            if kv is None:
                return None
            message = encode_range_response(self._ids, store.revisions.revision, term, kv)
            response = len(message).to_bytes(MESSAGE_PREFIX_BYTES) + message
            if len(cache) < RANGE_CACHE_ENTRIES and len(response) <= MAX_CACHED_RESPONSE_BYTES:
                cache[body] = response
        store.counters.ranges += 1
        return response

    def _read_key(self, key: bytes) -> bytes | None:
        """Returns the encoded KeyValue, b"" for a missing key, or None to use the general path."""
        if not key or not self._eligibility.holds():
            return None
        return self._applier.store.try_get_newest(key, SMALL_RESPONSE_BYTES)

    # The JSON gateway.

    def handle_json(
        self, head: Head, body: bytes, writer: ResponseWriter, fall_back: Callable[[], None]
    ) -> bool:
        """Serves a request to one of JSON_PATHS, or returns False to leave it to the gateway.

        If it turns out only later that the gateway is needed, `fall_back` is called.
        """
        has_metadata = head.fields.authorization or b"grpc-" in head.fields.block.lower()
        if has_metadata or head.method != b"POST":
            return False
        if len(body) > self._batcher.max_request_bytes or not self._eligibility.holds():
            return False
        try:
            request = _decode_json_request(body)
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return False  # The gateway knows the other fields, and etcd's error messages.
        # Base64 has no colons, so each is a field. The claim decides about one that is repeated.
        if body.count(b":") > 1 + bool(request.value) + request.serializable:
            return False
        call = _JsonCall(writer, fall_back, self._member.claim)
        if head.target.endswith(b"/put"):
            put = encode(PutRequest(key=request.key, value=request.value))
            peer = writer.address or "unix"
            return self._batcher.add(put, peer, partial(self._json_put_applied, call))
        if request.key and not request.serializable:
            self.confirm(partial(self._json_range_confirmed, call, request.key))
            return True
        return self._try_json_range(call, request.key)

    def _json_put_applied(self, call: _JsonCall, outcome: int | StatusError) -> None:
        if isinstance(outcome, int):
            self._respond_json(call, outcome)
        else:
            call.fail(outcome)

    def _json_range_confirmed(self, call: _JsonCall, key: bytes, error: StatusError | None) -> None:
        if error is not None:
            call.fail(error)
        elif not self._try_json_range(call, key):
            call.fall_back()

    def _try_json_range(self, call: _JsonCall, key: bytes) -> bool:
        """Responds from the store's current state, or returns False to use the general path."""
        kv = self._read_key(key)
        if kv is None:
            return False
        store = self._applier.store
        store.counters.ranges += 1
        self._respond_json(call, store.revisions.revision, _kvs_as_json(key, kv) if kv else b"")
        return True

    def _respond_json(self, call: _JsonCall, revision: int, fields: bytes = b"") -> None:
        """Sends a response with a header and `fields`, each of which starts with a comma."""
        body = _JSON_RESPONSE % (self._json_ids, revision, self._raft_state.current_term, fields)
        call.writer.respond(SuccessResponse(200, SUCCESS_HEADERS, body))


def _kvs_as_json(key: bytes, kv: bytes) -> bytes:
    """Returns the JSON fields that follow the header in a RangeResponse with one KeyValue."""
    created, modified, version, value, lease, _, _ = fields_of(kv)
    # Protobuf's JSON mapping omits fields that have their default value.
    optional = b',"value":"%b"' % b64encode(value) if value else b""
    if lease:
        optional += b',"lease":"%d"' % lease
    return _JSON_KVS % (b64encode(key), created, modified, version, optional)

"""Generates a call for every RPC and every HTTP route that a member serves."""

from typing import NamedTuple

from tests.simulated.fuzz.memory.clients import Grpc, WebSocket
from vard_http._api.v3.rpc.calls import LocalCall, Streaming
from vard_http._api.v3.services.catalog import PATHS
from vard_http._protobuf import administration
from vard_http._protobuf import messages as pb
from vard_http._protobuf.jsonpb import to_json
from vard_http._protobuf.protobuf import encode, fields, is_message

LARGE = 150_000
LEASE = 7
FORM = ((b"content-type", b"application/x-www-form-urlencoded"),)
_JSON_PATHS = {method: f"/v3/{path}".encode() for path, method in PATHS.items()}


class Call(NamedTuple):
    method: bytes
    path: bytes
    body: bytes = b""
    headers: tuple = ()
    grpc_path: bytes = b""
    message: bytes = b""
    streams: bool = False

    def __repr__(self):
        return f"{self.method} {self.grpc_path or self.path[:60]} of {len(self.body)} bytes"

    def suits(self, client_type):
        if issubclass(client_type, Grpc):
            return bool(self.grpc_path)
        return bool(self.path) and (self.streams or client_type is not WebSocket)


def rpc(method, request, *, streams=False):
    path = _JSON_PATHS.get(method, b"")
    return Call(
        b"POST", path, to_json(request), (), f"/{method}".encode(), encode(request), streams
    )


def put(key, value=b""):
    return rpc("etcdserverpb.KV/Put", pb.PutRequest(key=key, value=value))


def get(key, **options):
    return rpc("etcdserverpb.KV/Range", pb.RangeRequest(key=key, **options))


def watch(key, **options):
    request = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, **options))
    return rpc("etcdserverpb.Watch/Watch", request, streams=True)


def lock(lease):
    return rpc("v3lockpb.Lock/Lock", administration.LockRequest(name=b"held", lease=lease))


def large_request(message_type):
    """Returns a request whose first string, at any depth, has LARGE bytes."""
    for field in fields(message_type):
        if field.kind in (bytes, str):
            value = "x" * LARGE if field.kind is str else b"x" * LARGE
        elif is_message(field.kind):
            value = large_request(field.kind)
        else:
            continue
        return message_type(**{field.name: [value] if field.repeated else value})
    return message_type()


def every_rpc(member):
    for path, method in member.v3._methods.items():
        streams = isinstance(method, Streaming)
        described = method
        if streams:
            described = method.open(LocalCall({}, ""))
            described.close()
        yield rpc(path.decode()[1:], large_request(described.request_type), streams=streams)
    puts = [pb.RequestOp(request_put=pb.PutRequest(key=b"t%d" % n)) for n in range(1500)]
    yield rpc("etcdserverpb.KV/Txn", pb.TxnRequest(failure=puts))
    yield lock(LEASE)


def every_route(member):
    for route in member.service.routes:
        # The pages of the UI that poll a cluster are clients themselves, with pooled connections.
        if not route.base.startswith(("/v3", "/ui/check", "/ui/status")):
            method = b"POST" if route.methods == "POST" else b"GET"
            yield Call(method, route.base.encode() or b"/", b"{}")
    value = b"value=" + b"x" * LARGE
    yield Call(b"PUT", b"/v2/keys/written", value, FORM)
    yield Call(b"PUT", b"/v2/keys/missing?prevExist=true", value, FORM)
    yield Call(b"PUT", b"/v2/keys/written?ttl=invalid", value, FORM)
    yield Call(b"GET", b"/v2/keys/missing?quorum=true")
    yield Call(b"GET", b"/v2/keys/missing?wait=true")
    yield Call(b"GET", b"/v2/keys/missing?wait=true&stream=true")
    yield Call(b"PUT", b"/v2/auth/roles/r", b'{"role": "%b"}' % value)


LARGE_RESPONSES = (
    get(b"large"),
    rpc("etcdserverpb.KV/RangeStream", pb.RangeRequest(key=b"large"), streams=True),
    watch(b"large", start_revision=1),
    rpc("v3electionpb.Election/Leader", administration.LeaderRequest(name=b"held")),
    rpc("v3electionpb.Election/Observe", administration.LeaderRequest(name=b"held"), streams=True),
    Call(b"GET", b"/v2/keys/large"),
    Call(b"GET", b"/v2/keys/large?wait=true&waitIndex=1&stream=true"),
)
"""These read what `Testbed.fill` has stored."""


def every_call(member, client_type):
    calls = (*every_rpc(member), *every_route(member), *LARGE_RESPONSES)
    return [call for call in calls if call.suits(client_type)]

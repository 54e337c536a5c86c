"""The requests whose cost is measured. Each workload sends them in rounds of a fixed width."""

import json
from base64 import b64encode
from contextlib import suppress
from functools import partial
from urllib.parse import urlencode

import h2.connection
import h2.events

from tests.harness.clients.wire import FORM, request_bytes
from vard_http._protobuf import messages as pb
from vard_http._protobuf.protobuf import decode, encode

VALUE = b"v" * 256
JSON_VALUE = json.dumps({f"field-{n}": f"http://10.0.0.{n}:80/a b" for n in range(28)})
"""This takes 1 KiB, of which a form escapes a third."""
KEYS = 64
_PREFIX_BYTES = 5
"""A gRPC message begins with a flag for compression, and its length in four bytes."""


def _key(number):
    return b"/registry/pods/default/pod-%02d" % (number % KEYS)


def _read(connection):
    data = b""
    with suppress(BlockingIOError):
        while part := connection.recv(1 << 16):
            data += part
    return data


def v2_put(number):
    target = b"/v2/keys" + _key(number)
    return request_bytes("PUT", target, {"Content-Type": FORM}, b"value=" + VALUE)


def v2_get(number, query=b""):
    return request_bytes("GET", b"/v2/keys" + _key(number) + query)


def v2_put_distinct(number, **form):
    body = urlencode(form).encode()
    return request_bytes("PUT", f"/v2/keys/services/{number}", {"Content-Type": FORM}, body)


def v2_get_distinct(number):
    return request_bytes("GET", f"/v2/keys/services/{number}")


def json_request(method, number, **fields):
    body = {
        name: b64encode(data).decode() for name, data in {"key": _key(number), **fields}.items()
    }
    return request_bytes("POST", f"/v3/kv/{method}", {}, json.dumps(body).encode())


class Http:
    """Has a connection for each request of a round."""

    def __init__(self, request, connect, width):
        self._request = request
        self._connections = [connect() for _ in range(width)]

    def send(self, numbers):
        for connection, number in zip(self._connections, numbers, strict=True):
            connection.sendall(self._request(number))

    def receive(self):
        """Returns how many operations have succeeded since the last call."""
        responses = list(filter(None, map(_read, self._connections)))
        for response in responses:
            assert response.startswith(b"HTTP/1.1 20"), response
        return len(responses)


class Grpc:
    """Makes the calls of a round on one connection."""

    def __init__(self, connect, width):
        self._connection = connect()
        self._http2 = h2.connection.H2Connection()
        self._http2.initiate_connection()
        self._http2.increment_flow_control_window(1 << 30)
        self._bodies = {}

    def call(self, method, *requests, is_unary=True):
        stream = self._http2.get_next_available_stream_id()
        headers = {
            ":method": "POST",
            ":scheme": "http",
            ":path": f"/etcdserverpb.{method}",
            ":authority": "127.0.0.1",
            "content-type": "application/grpc",
            "te": "trailers",
        }
        if is_unary:
            headers["grpc-timeout"] = f"{5_000_000 - stream}u"  # A real client's differs each time.
        self._http2.send_headers(stream, list(headers.items()))
        body = b"".join(len(data).to_bytes(_PREFIX_BYTES) + data for data in map(encode, requests))
        self._http2.send_data(stream, body, end_stream=is_unary)
        self._bodies[stream] = bytearray()
        return stream

    def send(self, numbers):
        for number in numbers:
            self.start(number)
        self._connection.sendall(self._http2.data_to_send())

    def receive(self):
        """Returns how many operations have succeeded since the last call."""
        done = 0
        for event in self._http2.receive_data(_read(self._connection)):
            if isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
                assert dict(event.headers).get(b"grpc-status", b"0") == b"0", event
            elif isinstance(event, h2.events.DataReceived):
                body = self._bodies[event.stream_id]
                body += event.data
                while len(body) >= (end := _PREFIX_BYTES + int.from_bytes(body[:_PREFIX_BYTES])):
                    done += self.successes(event.stream_id, bytes(body[_PREFIX_BYTES:end]))
                    del body[:end]
        return done


class Put(Grpc):
    def start(self, number):
        self.call("KV/Put", pb.PutRequest(key=_key(number), value=VALUE))

    def successes(self, stream, message):
        return 1


class Range(Grpc):
    def start(self, number):
        self.call("KV/Range", pb.RangeRequest(key=_key(number)))

    def successes(self, stream, message):
        return VALUE in message


class Txn(Grpc):
    """Updates a key as kube-apiserver does: only if it is unchanged, and otherwise reads it."""

    def __init__(self, connect, width):
        super().__init__(connect, width)
        self._suffix = b"-%d" % width
        self._keys = {}
        self._revisions = {}

    def start(self, number):
        key = _key(number) + self._suffix
        revision = self._revisions.get(key, 0)
        request = pb.TxnRequest(
            compare=[pb.Compare(target=pb.CompareTarget.MOD, key=key, mod_revision=revision)],
            success=[pb.RequestOp(request_put=pb.PutRequest(key=key, value=VALUE))],
            failure=[pb.RequestOp(request_range=pb.RangeRequest(key=key))],
        )
        self._keys[self.call("KV/Txn", request)] = key

    def successes(self, stream, message):
        response = decode(pb.TxnResponse, message)
        self._revisions[self._keys.pop(stream)] = response.header.revision
        return response.succeeded


class WatchEvent(Put):
    """A round is one Put to a key that has a watch for each operation of the round."""

    def __init__(self, connect, width):
        super().__init__(connect, width)
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=_key(0)))
        self._stream = self.call("Watch/Watch", *[create] * width, is_unary=False)
        self._http2.increment_flow_control_window(1 << 30, self._stream)

    def send(self, numbers):
        super().send([0])

    def successes(self, stream, message):
        return message.count(VALUE)


WORKLOADS = {
    "v2 PUT": partial(Http, v2_put),
    "v2 GET": partial(Http, v2_get),
    "v2 quorum GET": partial(Http, partial(v2_get, query=b"?quorum=true")),
    "JSON put": partial(Http, partial(json_request, "put", value=VALUE)),
    "JSON range": partial(Http, partial(json_request, "range")),
    "gRPC Put": Put,
    "gRPC Range": Range,
    "gRPC Txn": Txn,
    "gRPC watch event": WatchEvent,
    "v2 PUT with a TTL": partial(Http, partial(v2_put_distinct, value="10.0.0.1:80", ttl=600)),
    "v2 GET of distinct keys": partial(Http, v2_get_distinct),
    "v2 PUT of JSON": partial(Http, partial(v2_put_distinct, value=JSON_VALUE)),
}
"""They run in this order on one cluster, so that the reads find their keys."""

"""Checks that responses of hundreds of megabytes arrive without harming other
clients."""

import queue
import socket
from contextlib import closing
from http.client import HTTPConnection

import grpc
import orjson
import pytest

from tests.harness.clients.rpc import Rpc
from tests.harness.servers.process_stats import memory_bytes
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._config import Config
from vard_http._protobuf import messages as pb
from vard_http._protobuf.jsonpb import to_json
from vard_http._protobuf.protobuf import decode, encode

VALUE = bytes(range(250)) * 4000
VALUES = 275
RANGE = pb.RangeRequest(key=b"big/", range_end=b"big0")


@pytest.fixture(scope="module")
def server():
    with start_server("vard") as server:
        with Rpc(server) as rpc:
            for number in range(VALUES):
                rpc.call("KV/Put", pb.PutRequest(key=b"big/%03d" % number, value=VALUE), pb.Headed)
        yield server


def test_a_range_larger_than_the_client_memory_limit_is_streamed(server):
    with Rpc(server) as lister, Rpc(server) as other:
        requests = queue.SimpleQueue()
        for _ in range(20):
            create = pb.WatchCreateRequest(key=b"small")
            requests.put(encode(pb.WatchRequest(create_request=create)))
        watch = other.channel.stream_stream("/etcdserverpb.Watch/Watch")
        stream = watch(iter(requests.get, None))
        assert all(decode(pb.WatchResponse, next(stream)).created for _ in range(20))
        before = memory_bytes(server, "VmHWM")
        response = lister.call("KV/Range", RANGE, pb.RangeResponse)
        assert response.count == len(response.kvs) == VALUES
        assert all(decode(pb.KeyValue, kv).value == VALUE for kv in response.kvs)
        assert memory_bytes(server, "VmHWM") - before < VALUES * len(VALUE) // 2
        other.call("KV/Put", pb.PutRequest(key=b"small"), pb.Headed)
        assert decode(pb.WatchResponse, next(stream)).events
        requests.put(None)


def test_a_half_closed_json_client_gets_the_whole_response(server):
    request = pb.RangeRequest(key=RANGE.key, range_end=RANGE.range_end, limit=30)
    with closing(
        HTTPConnection("127.0.0.1", server.port, timeout=5 * TIMEOUT_SECONDS)
    ) as connection:
        connection.request("POST", "/v3/kv/range", to_json(request))
        response = connection.getresponse()
        connection.sock.shutdown(socket.SHUT_WR)
        assert len(orjson.loads(response.read())["kvs"]) == request.limit


def test_a_json_client_that_disconnects_mid_response_does_not_block_compaction(server):
    with closing(
        HTTPConnection("127.0.0.1", server.port, timeout=5 * TIMEOUT_SECONDS)
    ) as connection:
        connection.request("POST", "/v3/kv/range", to_json(RANGE))
        connection.getresponse()
    with Rpc(server) as rpc:
        revision = rpc.call("KV/Put", pb.PutRequest(key=b"later"), pb.Headed).header.revision
        request = pb.CompactionRequest(revision=revision, physical=True)
        # A response that was still open would hold the compaction back for twice this long.
        rpc.start("KV/Compact", request).result(Config().compacted_read_timeout / 1e9 / 2)


def test_a_transaction_that_reads_gigabytes_fails_without_harm_even_on_replay(server):
    inner = pb.TxnRequest(success=[pb.RequestOp(request_range=RANGE)] * 100)
    request = pb.TxnRequest(success=[pb.RequestOp(request_txn=inner)])
    with Rpc(server) as rpc, pytest.raises(grpc.RpcError) as rejected:
        rpc.call("KV/Txn", request, pb.Headed)
    assert rejected.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    assert "larger than max" in rejected.value.details()
    server.restart()
    with Rpc(server) as rpc:
        rpc.call("KV/Put", pb.PutRequest(key=b"after"), pb.Headed)
    assert memory_bytes(server, "VmHWM") < 1 << 30

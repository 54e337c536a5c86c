"""Responses of hundreds of megabytes on real processes: they arrive, and harm nobody."""

import queue
import socket
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import grpc
import orjson
import pytest

from tests.harness.processes import start_server
from tests.harness.rpc import Rpc
from tests.harness.timeouts import PATIENCE
from vard_http.v3.pb import messages as pb
from vard_http.v3.pb.jsonpb import to_json
from vard_http.v3.pb.protobuf import decode, encode
from vard_http.v3.services.compaction import MAX_HELD_BACK_SECONDS

VALUE = bytes(range(250)) * 4000
VALUES = 275
RANGE = pb.RangeRequest(key=b"big/", range_end=b"big0")


def memory_bytes(server, which):
    """Return a figure of /proc/PID/status, such as VmHWM."""
    lines = Path(f"/proc/{server.pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) << 10 for line in lines if line.startswith(which))


@pytest.fixture(scope="module")
def server():
    with start_server("vard") as server:
        with Rpc(server) as rpc:
            for number in range(VALUES):
                rpc.call("KV/Put", pb.PutRequest(key=b"big/%03d" % number, value=VALUE), pb.Headed)
        yield server


def test_a_range_above_the_memory_of_all_clients_arrives_and_closes_nobody(server):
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


def test_a_json_client_that_only_stops_sending_gets_the_whole_response(server):
    request = pb.RangeRequest(key=RANGE.key, range_end=RANGE.range_end, limit=30)
    with closing(HTTPConnection("127.0.0.1", server.port, timeout=5 * PATIENCE)) as connection:
        connection.request("POST", "/v3/kv/range", to_json(request))
        response = connection.getresponse()
        connection.sock.shutdown(socket.SHUT_WR)
        assert len(orjson.loads(response.read())["kvs"]) == request.limit


def test_a_json_client_that_leaves_within_a_response_lets_compaction_go_on(server):
    with closing(HTTPConnection("127.0.0.1", server.port, timeout=5 * PATIENCE)) as connection:
        connection.request("POST", "/v3/kv/range", to_json(RANGE))
        connection.getresponse()
    with Rpc(server) as rpc:
        revision = rpc.call("KV/Put", pb.PutRequest(key=b"later"), pb.Headed).header.revision
        request = pb.CompactionRequest(revision=revision, physical=True)
        rpc.start("KV/Compact", request).result(MAX_HELD_BACK_SECONDS / 2)


def test_a_nested_transaction_that_reads_gigabytes_fails_alone_also_when_replayed(server):
    inner = pb.TxnRequest(success=[pb.RequestOp(request_range=RANGE)] * 100)
    request = pb.TxnRequest(success=[pb.RequestOp(request_txn=inner)])
    with Rpc(server) as rpc, pytest.raises(grpc.RpcError) as refused:
        rpc.call("KV/Txn", request, pb.Headed)
    assert refused.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    assert "larger than max" in refused.value.details()
    server.restart()
    with Rpc(server) as rpc:
        rpc.call("KV/Put", pb.PutRequest(key=b"after"), pb.Headed)
    assert memory_bytes(server, "VmHWM") < 1 << 30

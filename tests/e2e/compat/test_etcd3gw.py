"""OpenStack's etcd3gw parses each HTTP chunk of a watch as one response."""

import queue

import etcd3gw
import pytest
from etcd3gw.watch import Watcher

from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._protobuf import messages as pb
from vard_http._protobuf.jsonpb import to_json

pytestmark = pytest.mark.ci


@pytest.fixture(scope="module")
def client():
    flags = ["--max-txn-ops=5000", "--max-request-bytes=9000000"]
    with Server("vard", extra_flags=flags) as server:
        server.start()
        yield etcd3gw.client("127.0.0.1", server.port, api_path="/v3/")


@pytest.mark.parametrize(("count", "size"), [(3000, 1), (900, 2000), (7, 900_000), (1, 5_000_000)])
@pytest.mark.parametrize("is_replayed", [False, True])
def test_a_watch_continues_after_a_large_revision(client, count, size, is_replayed):
    prefix = f"{count}-{is_replayed}"
    start = int(client.status()["header"]["revision"]) + 1
    events = queue.SimpleQueue()

    def watch():
        return Watcher(
            client, prefix, events.put, range_end=f"{prefix}0", prev_kv=True, start_revision=start
        )

    watcher = None if is_replayed else watch()
    keys = [f"{prefix}/{number:04}".encode() for number in range(count)]
    puts = [pb.RequestOp(request_put=pb.PutRequest(key=key, value=bytes(size))) for key in keys]
    client.post(client.get_url("/kv/txn"), data=to_json(pb.TxnRequest(success=puts)))
    client.delete_prefix(prefix)
    client.put(prefix, "last")
    watcher = watcher or watch()
    try:
        expected = [*keys, *keys, prefix.encode()]
        assert [events.get(timeout=TIMEOUT_SECONDS)["kv"]["key"] for _ in expected] == expected
    finally:
        watcher.stop()

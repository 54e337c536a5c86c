"""Kills members during writes, compactions and snapshots, and checks keys and watches."""

import random
from base64 import b64decode

from tests.harness.clients.v2 import wait_converged
from tests.harness.clients.v3 import to_base64
from tests.harness.clients.v3_retrying import Change, call_with_retry, watch_changes
from tests.harness.servers.cluster import running_cluster

ROUNDS = 3
WRITES_PER_ROUND = 120
"""This exceeds SNAPSHOT_COUNT, so that every round takes snapshots."""

SNAPSHOT_COUNT = 50


def test_members_stay_consistent_through_kills_compactions_and_snapshots() -> None:
    rng = random.Random(5)
    with running_cluster("vard", 3, [f"--snapshot-count={SNAPSHOT_COUNT}"]) as cluster:
        acknowledged: list[Change] = []
        compacted = 0
        for _ in range(ROUNDS):
            victim, *others = rng.sample(cluster.servers, 3)
            dies_at = rng.randrange(WRITES_PER_ROUND)
            for number in range(WRITES_PER_ROUND):
                if number == dies_at:
                    victim.kill()
                server = others[number % 2]
                key = f"k{rng.randrange(30)}"
                value = str(len(acknowledged))
                put = call_with_retry(server, "kv/put", key=to_base64(key), value=to_base64(value))
                acknowledged.append((int(put["header"]["revision"]), key, value))
                if number == WRITES_PER_ROUND // 2:
                    compacted = acknowledged[-WRITES_PER_ROUND // 3][0]
                    response = call_with_retry(server, "kv/compaction", revision=str(compacted))
                    assert "error" not in response, response
            victim.start()
        last = acknowledged[-1][0]
        wait_converged(cluster.servers)
        expected = [change for change in acknowledged if change[0] > compacted]
        for server in cluster.servers:
            assert set(watch_changes(server, compacted + 1, last)) >= set(expected)
            server.kill()
        for server in cluster.servers:
            server.spawn()
        for server in cluster.servers:
            server.wait_ready()
        wait_converged(cluster.servers)
        newest = {key: value for _, key, value in acknowledged}
        for server in cluster.servers:
            stored = call_with_retry(
                server, "kv/range", key=to_base64("k"), range_end=to_base64("l")
            )
            kvs = {
                b64decode(kv["key"]).decode(): b64decode(kv["value"]).decode()
                for kv in stored["kvs"]
            }
            assert kvs == newest

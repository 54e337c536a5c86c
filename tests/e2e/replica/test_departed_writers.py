"""A client that has closed its sending side loses no write to a planned change of the leader."""

import orjson
import pytest

from tests.harness.clients.v3 import post_v3, to_base64
from tests.harness.clients.wire import request_bytes
from tests.harness.servers.stable_clusters import leader_first, stable_cluster

PUTS = 400


@pytest.mark.ci
@pytest.mark.parametrize("position", [0, 1, 2], ids=["leader", "successor", "follower"])
def test_a_transfer_of_the_leadership_withdraws_no_write(position):
    with stable_cluster() as cluster:
        members = leader, successor, _ = leader_first(cluster)
        target = post_v3(successor, "maintenance/status")["header"]["member_id"]
        bodies = (orjson.dumps({"key": to_base64(f"k{number}")}) for number in range(PUTS))
        with members[position].connect() as connection:
            connection.send(b"".join(request_bytes("POST", "/v3/kv/put", {}, b) for b in bodies))
            connection.half_close()
            post_v3(leader, "maintenance/transfer-leadership", targetID=target)
            responses = connection.read_to_end()
        assert cluster.leader() is successor
        assert b"context canceled" not in responses
        assert responses.count(b"HTTP/1.1 ") == PUTS

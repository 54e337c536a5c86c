"""A Lock or a Campaign that fails leaves no key behind, on real processes."""

import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v3 import enable_auth, log_in, post_v3, to_base64
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._protobuf.administration import LockRequest
from vard_http._protobuf.protobuf import encode

NAME = to_base64("name")
METHODS = ("/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign")
PATHS = ("lock/lock", "election/campaign")


def grant(server, token=""):
    return int(post_v3(server, "lease/grant", token=token, TTL=600)["ID"])


def queued_keys(server, token=""):
    queue = {"key": to_base64("name/"), "range_end": to_base64("name0")}
    return [kv["key"] for kv in post_v3(server, "kv/range", token=token, **queue).get("kvs", ())]


def start_waiting(rpc, method, lease):
    """Both requests have the name and the lease as their first fields."""
    request = encode(LockRequest(b"name", lease))
    return rpc.channel.unary_unary(method).future(request, TIMEOUT_SECONDS, rpc.metadata)


@pytest.mark.parametrize("role", [pytest.param("follower", marks=pytest.mark.ci), "leader"])
def test_a_member_that_stops_takes_its_waiters_out_of_the_queue(role):
    with running_cluster("vard", 3) as cluster, ThreadPoolExecutor() as threads:
        other, follower = cluster.followers()
        member = follower if role == "follower" else cluster.leader()
        holder = post_v3(other, "lock/lock", name=NAME, lease=grant(other))["key"]
        with Rpc(member) as rpc:
            calls = [start_waiting(rpc, method, grant(other)) for method in METHODS]
            for path in PATHS:
                threads.submit(post_v3, member, path, name=NAME, lease=grant(other))
            wait_until(lambda: len(queued_keys(other)) == 5)
            member.terminate()
            assert {call.code() for call in calls} == {grpc.StatusCode.UNAVAILABLE}
        assert queued_keys(other) == [holder]
        assert "Traceback" not in member.log()


def test_a_member_without_a_quorum_stops_although_it_cannot_delete_a_key():
    with running_cluster("vard", 3) as cluster:
        member, *others = cluster.servers
        post_v3(member, "lock/lock", name=NAME, lease=grant(member))
        with Rpc(member) as rpc:
            call = start_waiting(rpc, METHODS[0], grant(member))
            wait_until(lambda: len(queued_keys(member)) == 2)
            for other in others:
                other.kill()
            member.terminate()
            assert call.exception()
        assert "Traceback" not in member.log()


def test_a_waiter_whose_token_has_expired_leaves_the_queue():
    with start_server("vard", ["--auth-token-ttl=2", "--bcrypt-cost=4"]) as server:
        enable_auth(server)
        token = log_in(server, "root")
        holder = post_v3(server, "lock/lock", token=token, name=NAME, lease=grant(server, token))
        with Rpc(server, token) as rpc:
            call = start_waiting(rpc, METHODS[0], grant(server, token))
            wait_until(lambda: len(queued_keys(server, token)) == 2)
            time.sleep(4)  # Asking whether the token has expired would renew it.
            assert "invalid auth token" in post_v3(server, "lease/grant", token=token)["error"]
            call.cancel()
        token = log_in(server, "root")
        wait_until(lambda: queued_keys(server, token) == [holder["key"]])

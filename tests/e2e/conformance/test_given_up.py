"""Compares what becomes of requests that their clients have given up, with etcd.

A server does not tell when it has received a request or noticed that a client has left, and a write
that must not happen has no event either. So these tests pause for PAUSE_SECONDS.
"""

import time
from contextlib import ExitStack

import pytest

from tests.e2e.conformance.given_up import (
    CHANGES,
    CLUSTER_CHANGES,
    V2_WAYS,
    WAITING_CHANGES,
    WAYS,
    Cases,
    call,
    grpc_cancel,
    http_close,
)
from tests.e2e.faults.proxied_cluster import proxied_cluster
from tests.harness.clients.rpc import Rpc
from tests.harness.clients.v3 import get, post_v3, to_base64
from tests.harness.waiting import wait_until
from vard_http._protobuf.messages import PutRequest, PutResponse

pytestmark = pytest.mark.etcd

PAUSE_SECONDS = 0.5

FLAGS = ("--pre-vote", "--bcrypt-cost=4")


@pytest.fixture(scope="module")
def clusters():
    with ExitStack() as stack:
        yield [stack.enter_context(proxied_cluster(kind, 3, FLAGS)) for kind in ("etcd", "vard")]


@pytest.fixture(scope="module")
def patient_clusters():
    """Their leaders outlast the pause of their followers, also on a busy machine."""
    flags = (*FLAGS, "--election-timeout=5000")
    with ExitStack() as stack:
        yield [stack.enter_context(proxied_cluster(kind, 3, flags)) for kind in ("etcd", "vard")]


def give_up(cases, server):
    cases.send(server)
    time.sleep(PAUSE_SECONDS)
    cases.leave()
    time.sleep(PAUSE_SECONDS)


def final_state(cases, server):
    """Returns what has happened once `server` has passed on all that it may still hold."""
    barrier = {"key": to_base64("barrier")}
    wait_until(lambda: "error" not in post_v3(server, "kv/deleterange", **barrier), "it writes")
    time.sleep(PAUSE_SECONDS)
    return cases.happened()


def cut_off(cluster, member):
    for other in cluster.servers:
        cluster.links.cut(member, other)


def wait_until_leaderless(member):
    wait_until(lambda: "leader" not in call(member, "maintenance/status"), "it has no leader")


def without_leader(cluster, ways):
    leader, member = cluster.leader(), cluster.followers()[0]
    with Cases(leader, f"no-leader-{len(ways)}", CHANGES | CLUSTER_CHANGES, ways) as cases:
        cut_off(cluster, member)
        wait_until_leaderless(member)
        give_up(cases, member)
        cluster.links.heal()
        return final_state(cases, member)


@pytest.mark.parametrize(
    "ways",
    [pytest.param((http_close, grpc_cancel), marks=pytest.mark.ci, id="main"), WAYS],
)
def test_only_a_v2_write_waits_for_a_leader(clusters, ways):
    etcd, vard = (without_leader(cluster, ways) for cluster in clusters)
    assert vard == {
        f"no-leader-{len(ways)}.v2-put.{way.__name__}" for way in ways if way in V2_WAYS
    }
    # etcd can lose a proposal that it forwards before all its connections are back.
    assert etcd <= vard


def forwarded_in_vain(cluster, *, loses_leader):
    leader, member = cluster.leader(), cluster.followers()[0]
    v3_changes = {kind: each for kind, each in CHANGES.items() if kind != "v2-put"}
    with Cases(leader, "forwarded", v3_changes) as cases:
        cut_off(cluster, member)
        give_up(cases, member)
        if loses_leader:
            wait_until_leaderless(member)
        cluster.links.heal()
        return final_state(cases, member)


def test_a_write_that_a_broken_link_has_lost_is_not_sent_again(clusters):
    etcd, vard = (forwarded_in_vain(each, loses_leader=True) for each in clusters)
    assert vard == etcd == set()


def test_such_a_write_is_not_sent_again_after_a_short_break_either(patient_clusters):
    etcd, vard = (forwarded_in_vain(each, loses_leader=False) for each in patient_clusters)
    assert vard == etcd == set()


@pytest.mark.ci
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_call_that_was_cancelled_during_a_members_pause_is_not_executed(patient_clusters, role):
    """etcd usually drops it too, but that is a race, so it cannot be the judge here."""
    _, cluster = patient_clusters
    member = cluster.leader() if role == "leader" else cluster.followers()[0]
    with Rpc(member) as rpc:
        rpc.call("KV/Put", PutRequest(role.encode(), b"before"), PutResponse)
        member.pause()
        cancelled = [
            rpc.start("KV/Put", PutRequest(role.encode(), bytes(size))) for size in (1, 20_000)
        ]
        time.sleep(PAUSE_SECONDS)
        for each in cancelled:
            each.cancel()
        time.sleep(PAUSE_SECONDS)
        member.resume()
        rpc.call("KV/Put", PutRequest(b"barrier"), PutResponse)
    assert get(member, role) == "before"


def proposed(cluster, way):
    leader, followers = cluster.leader(), cluster.followers()
    with Cases(leader, "proposed", CHANGES, [way]) as cases:
        for follower in followers:
            follower.pause()
        cases.send(leader)
        time.sleep(PAUSE_SECONDS)
        cases.leave()
        time.sleep(PAUSE_SECONDS / 5)  # The leader must not step down.
        for follower in followers:
            follower.resume()
        return final_state(cases, leader)


@pytest.mark.parametrize("way", WAYS)
def test_a_proposed_write_is_executed_but_leaves_nobody_in_a_queue(patient_clusters, way):
    etcd, vard = (proposed(cluster, way) for cluster in patient_clusters)
    assert f"proposed.put.{way.__name__}" in vard
    assert vard == etcd - {f"proposed.{kind}.{way.__name__}" for kind in WAITING_CHANGES}


def waiting(cluster):
    member = cluster.followers()[0]
    with Cases(member, "waiting", WAITING_CHANGES) as cases:
        give_up(cases, member)
        return final_state(cases, member)


@pytest.mark.ci
def test_a_waiting_client_leaves_the_queue(clusters):
    etcd, vard = map(waiting, clusters)
    assert vard == etcd == set()

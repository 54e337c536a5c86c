"""Membership changes and repairs that meet a long write, or a cluster without a quorum."""

import os
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import pytest

from tests.harness.clients import v3
from tests.harness.clients.v2 import value_of, wait_converged, write, write_with_retry
from tests.harness.servers.cluster import running_cluster
from tests.harness.servers.membership import (
    NO_RECONFIG_CHECK,
    add_member,
    dynamic_cluster,
    joining_server,
)
from tests.harness.servers.processes import Endpoint, start_server
from tests.harness.servers.repairs import (
    REJOIN,
    assert_healthy,
    force,
    learners,
    run_advice,
    wait_for_log,
    wipe,
)
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.waiting import wait_until
from vard_http import raft
from vard_http._rejoin import forcing
from vard_http._storage import open_storage

KEYS = 30_000
REPAIRS = int(os.environ.get("REPAIRS", "4"))


@contextmanager
def long_transactions(server):
    """Keeps the members applying Txns that take many slices each."""
    for first in range(0, KEYS, 125):
        keys = (v3.to_base64(f"k{number}") for number in range(first, first + 125))
        v3.post_v3(server, "kv/txn", success=[{"request_put": {"key": key}} for key in keys])
    all_keys = {"key": v3.to_base64("k"), "range_end": v3.to_base64("l")}
    compare = {**all_keys, "target": "MOD", "result": "GREATER", "mod_revision": "0"}
    put = {"request_put": {"key": v3.to_base64("written")}}
    stop = threading.Event()

    def send():
        succeeded = 0
        while not stop.is_set():
            succeeded += "succeeded" in v3.post_v3(
                server, "kv/txn", compare=[compare], success=[put]
            )
        return succeeded

    with ThreadPoolExecutor() as pool:
        clients = [pool.submit(send) for _ in range(3)]
        try:
            yield
        finally:
            stop.set()
    assert sum(client.result() for client in clients)


def add_learner(server, url):
    return v3.post_v3(server, "cluster/member/add", peerURLs=[url], isLearner=True)["member"]["ID"]


def test_repairs_succeed_under_long_transactions():
    with stable_cluster(REJOIN) as cluster:
        leader, *followers = leader_first(cluster)
        with long_transactions(leader):
            for number in range(REPAIRS):
                wipe(followers[number % 2])
                followers[number % 2].start()
        assert_healthy(cluster.servers)


@pytest.mark.ci
def test_a_learner_that_is_added_behind_a_long_write_gets_no_vote():
    with start_server("vard") as server, long_transactions(server):
        for number in range(10):
            learner = add_learner(server, f"http://127.0.0.{number + 2}:1")
            write(server, "key", "written")
            assert "error" not in v3.post_v3(server, "cluster/member/remove", ID=learner)


def promote_as_0_8_did(server, learner):
    """Appends the entry by which Raft, but not the member list, gives the learner a vote."""
    voters = tuple(sorted((int(server.endpoint.member_id, 16), learner)))
    change = raft.ConfigurationData(raft.Configuration(voters), raft.Change("add", learner))
    with closing(open_storage(server.directory / "data", None)) as storage:
        recovered = storage.recover()
        last = recovered.entries[-1]
        entry = raft.Entry(last.index + 1, last.term, raft.CONFIGURATION, raft.encode_data(change))
        storage.append([entry], raft.HardState(last.term, recovered.hard_state.vote, last.index))


@pytest.mark.parametrize("remedy", ["start it", "--force-new-cluster"])
def test_the_log_names_the_ways_out_of_a_silent_promotion(remedy):
    endpoint = Endpoint("n2")
    with start_server("vard") as server:
        write(server, "key", "kept")
        learner = int(add_learner(server, endpoint.peer_url))
        with joining_server(server, endpoint, [REJOIN]) as second:
            server.terminate()
            promote_as_0_8_did(server, learner)
            server.spawn()
            wait_for_log(server, remedy)
            if remedy == "start it":
                second.start()
                wait_until(lambda: not learners(second), "the list is corrected")
            else:
                force(server)
            assert_healthy([each for each in (server, second) if each.alive])
            assert value_of(server, "key") == "kept"


def test_a_forced_learner_is_listed_as_a_voter():
    endpoint = Endpoint("n2")
    with start_server("vard") as server:
        add_learner(server, endpoint.peer_url)
        with joining_server(server, endpoint) as learner:
            learner.start()
            server.kill()
            force(learner)
            assert_healthy([learner])


def test_a_forgotten_force_does_not_end_the_cluster_that_has_grown_again():
    with dynamic_cluster() as cluster:
        first = cluster.bootstrap([NO_RECONFIG_CHECK])
        first.extra_flags = [NO_RECONFIG_CHECK, "--force-new-cluster"]
        first.restart()
        second = cluster.join("n2")
        cluster.join("n3")
        for restarted in ([first], cluster.servers):
            first.terminate()
            write_with_retry(second, "key", str(len(restarted)))
            for server in restarted[1:]:
                server.kill()
            for server in restarted:
                server.spawn()
            assert_healthy(cluster.servers)
            assert value_of(first, "key") == str(len(restarted))
        assert first.log().count("ignoring --force-new-cluster") == 2


def test_a_needless_force_is_ignored_although_the_others_are_slow_and_its_url_differs():
    with stable_cluster() as cluster:
        *others, victim = leader_first(cluster)
        victim.kill()
        write(others[0], "key", "kept")
        url = victim.endpoint.peer_url.replace("127.0.0.1", "localhost")
        victim.extra_flags = ["--force-new-cluster", f"--initial-advertise-peer-urls={url}"]
        others[1].pause()
        victim.spawn()
        time.sleep(1.5 * forcing.TIMEOUT_SECONDS)
        others[1].resume()
        assert_healthy(cluster.servers)
        assert value_of(victim, "key") == "kept"


@pytest.mark.parametrize("as_advised", [True, False], ids=["as a learner", "as a voter"])
def test_the_advice_after_the_loss_of_two_disks_leads_to_a_healthy_cluster(as_advised):
    with running_cluster("vard", 3, [REJOIN]) as cluster:
        survivor, *victims = leader_first(cluster)
        write(survivor, "key", "kept")
        for victim in victims:
            wipe(victim)
        for victim in victims:
            victim.spawn()
        for victim in victims:
            wait_for_log(victim, f"{survivor.endpoint.peer_url} once with --force-new-cluster")
        force(survivor)
        for victim in victims:
            wait_for_log(victim, "vardctl member add")
        for victim in victims:
            advice = victim.log()
            run_advice(survivor, advice if as_advised else advice.replace(" --promote", ""))
            victim.wait_ready()
            assert "--force-new-cluster" not in victim.log().partition("vardctl member add")[2]
        assert_healthy(cluster.servers)
        assert value_of(victims[1], "key") == "kept"


@pytest.mark.parametrize("size", [2, 3])
def test_a_new_member_completes_the_quorum_when_another_fails_before_its_start(size):
    endpoint = Endpoint("new")
    with running_cluster("vard", size, [REJOIN, NO_RECONFIG_CHECK]) as cluster:
        leader = cluster.leader()
        add_member(leader, endpoint)
        write(leader, "key", "kept")
        wait_converged(cluster.servers)
        with joining_server(leader, endpoint, [REJOIN]) as new:
            leader.kill()
            new.start()
            assert value_of(new, "key") == "kept"

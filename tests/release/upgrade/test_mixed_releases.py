"""Joins, repairs, forces and resizes with the last release on one of the two sides."""

import time
from contextlib import closing

import pytest

from loadtest.releases import last_source
from tests.harness.clients import v3
from tests.harness.clients.v2 import value_of, wait_converged, write
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.killed_transfers import assert_same_data, fall_behind, kill_in_transfer
from tests.harness.servers.membership import add_member, joining_server, members
from tests.harness.servers.processes import Endpoint, Server, start_server
from tests.harness.servers.repairs import (
    REJOIN,
    assert_healthy,
    damage,
    failure_of,
    force,
    run_advice,
    set_back,
    wait_for_log,
    wipe,
)
from tests.harness.servers.resizing import FLAGS, resize, start_alone
from tests.harness.servers.stable_clusters import STABLE_LEADER, leader_first
from tests.harness.servers.transfers import import_keys
from tests.harness.servers.truncation import SNAPSHOT_COUNT
from vard_http._rejoin import detection
from vard_http._statemachine.bump import DEFAULT_BUMP

IDLE_SECONDS = 2 * detection.SERVING_INTERVAL_SECONDS + 2
"""The slowest check needs one whole interval without a commit."""


@pytest.fixture(params=["old leader", "old joiner"])
def sources(request):
    """Returns the source of the members that stay, and that of those that join."""
    old = last_source()
    return (old, None) if request.param == "old leader" else (None, old)


def assert_stays_healthy(servers):
    assert_healthy(servers)
    before = members(servers[0])
    time.sleep(IDLE_SECONDS)
    assert_healthy(servers)
    assert members(servers[0]) == before
    assert {value_of(server, "key", quorum=True) for server in servers} == {"kept"}


def start(cluster, source):
    for server in cluster.servers:
        server.source = source
    cluster.start()
    write(cluster.leader(), "key", "kept")
    wait_converged(cluster.servers)


def add_second(first, sources):
    first.source, joining = sources
    first.start()
    write(first, "key", "kept")
    endpoint = Endpoint("second")
    add_member(first, endpoint)
    second = joining_server(first, endpoint, [STABLE_LEADER])
    second.source = joining
    return second


@pytest.mark.ci
def test_joining(sources):
    with Server("vard", extra_flags=[STABLE_LEADER]) as first, add_second(first, sources) as second:
        second.start()
        assert_stays_healthy([first, second])


def test_each_release_continues_on_what_the_other_has_received_of_a_snapshot(sources):
    sending, receiving = sources
    with closing(
        Cluster("vard", 3, [STABLE_LEADER, f"--snapshot-count={SNAPSHOT_COUNT}"])
    ) as cluster:
        start(cluster, sending)
        leader, lagging, _ = leader_first(cluster)
        fall_behind(lagging, leader)
        kill_in_transfer(lagging, 0.3)
        for source in (receiving, sending):
            lagging.source = source
            lagging.restart()
            assert_same_data(lagging, leader)


def test_repair(sources):
    staying, joining = sources
    with closing(Cluster("vard", 3, [STABLE_LEADER, REJOIN])) as cluster:
        start(cluster, staying)
        leader, _, victim = leader_first(cluster)
        victim.source = joining
        for lose in (wipe, set_back, damage):
            lose(victim, leader)
            victim.start()
        assert_stays_healthy(cluster.servers)


def test_forcing(sources):
    staying, joining = sources
    with closing(Cluster("vard", 3, [STABLE_LEADER, REJOIN])) as cluster:
        start(cluster, joining)
        survivor, wiped, intact = cluster.servers
        wipe(wiped)
        intact.kill()
        survivor.source = staying
        force(survivor)
        intact.spawn()
        intact.wait_end()
        assert "cannot be merged" in failure_of(intact)
        wiped.spawn()
        wait_for_log(wiped, "vardctl member add")
        run_advice(survivor, wiped.log())
        assert_stays_healthy([survivor, wiped])


def test_resizing(sources):
    with closing(Cluster("vard", 3, [STABLE_LEADER, *FLAGS])) as cluster:
        first, second, third = cluster.servers
        first.source, joining = sources
        start_alone(first)
        write(first, "key", "kept")
        for server in (second, third):
            server.source = joining
            server.spawn()
            server.wait_ready()
        assert resize([first, second], [third]).returncode == 0
        assert third.wait_end() == 0
        assert resize(cluster.servers, []).returncode == 0
        third.start()
        assert_stays_healthy(cluster.servers)


@pytest.mark.ci
def test_the_last_release_starts_after_an_import_has_raised_the_counters():
    with start_server("vard") as source, start_server("vard") as target:
        write(source, "key", "kept")
        revision = v3.put(source, "key", "kept")
        assert "raised" in import_keys(source, target)
        target.terminate()
        target.source = last_source()
        target.start()
        assert write(target, "other", "1") > DEFAULT_BUMP
        assert v3.put(target, "other", "1") == revision + DEFAULT_BUMP + 2
        assert (value_of(target, "key"), v3.get(target, "key")) == ("kept", "kept")

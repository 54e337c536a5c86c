"""Checks that a follower that is behind the leader's log catches up by a snapshot."""

from collections.abc import Iterator

import pytest

from tests.harness.clients.load import writing
from tests.harness.clients.v2 import read_events, wait_converged, wait_until, write
from tests.harness.clients.wire import open_watch
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.killed_transfers import assert_same_data, fall_behind, kill_in_transfer
from tests.harness.servers.processes import Server
from tests.harness.servers.stable_clusters import leader_first, stable_cluster
from tests.harness.servers.truncation import SNAPSHOT_COUNT, truncate_log
from vard_http.raft import Settings

pytestmark = pytest.mark.ci

MAX_BUFFERED_BYTES = Settings().max_inflight_bytes + Settings().max_append_bytes
"""The leader sends at most this much unacknowledged log to a paused follower's socket."""


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with stable_cluster(f"--snapshot-count={SNAPSHOT_COUNT}") as cluster:
        yield cluster


def has_installed_snapshot(server: Server) -> bool:
    return "snapshot installed" in server.log()


@pytest.mark.smoke
def test_a_restarted_follower_catches_up_by_a_snapshot_under_load(
    cluster: Cluster,
) -> None:
    lagging = cluster.followers()[0]
    with writing([server for server in cluster.servers if server is not lagging], 1) as load:
        lagging.kill()
        truncate_log(cluster.leader())
        lagging.start()
        wait_until(lambda: has_installed_snapshot(lagging), "a snapshot is installed")
        load.wait_for(20)
    wait_converged(cluster.servers)
    load.assert_no_write_lost(cluster.servers)
    lagging.restart()
    wait_converged(cluster.servers)


def test_a_follower_that_is_killed_in_a_transfer_and_after_it_has_all_data(
    cluster: Cluster,
) -> None:
    leader, lagging, _ = leader_first(cluster)
    fall_behind(lagging, leader)
    for share in (0.1, 0.6):
        kill_in_transfer(lagging, share)
    database = lagging.directory / "data" / "vard.db"
    former = database.stat().st_ino
    lagging.spawn()
    wait_until(lambda: database.stat().st_ino != former, "the file is replaced", interval=0.001)
    lagging.restart()
    assert_same_data(lagging, leader)


def test_a_paused_follower_gets_a_chunked_snapshot_and_ends_watches_that_missed_events(
    cluster: Cluster,
) -> None:
    leader, lagging, _ = leader_first(cluster)
    big = "v" * 100_000
    for number in range(20):
        write(leader, f"big/{number}", big)
    target = "/v2/keys/watched?wait=true&stream=true"
    watch = open_watch(lagging.port, target)
    later = open_watch(lagging.port, f"{target}&waitIndex=99999")
    lagging.pause()
    for _ in range(MAX_BUFFERED_BYTES // len(big) + 1):
        write(leader, "big/0", big)
    truncate_log(leader)
    lagging.resume()
    wait_until(lambda: has_installed_snapshot(lagging), "a snapshot is installed")
    wait_converged(cluster.servers)
    ended = watch.wait_end()
    assert (ended.status, ended.body) == (200, b"")
    assert not later.finished
    later.connection.close()
    watch = open_watch(lagging.port, target)
    index = write(leader, "watched", "after")
    event = read_events(watch, 1)[0]
    assert (event["node"]["value"], event["node"]["modifiedIndex"]) == ("after", index)
    watch.connection.close()

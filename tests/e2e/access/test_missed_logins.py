"""Which simple tokens a member accepts after it was down. etcd must give the same answers."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.clients.v2 import write
from tests.harness.clients.v3 import enable_auth, log_in, post_v3, put, to_base64
from tests.harness.servers.cluster import leader_name, running_cluster
from tests.harness.servers.processes import start_server
from tests.harness.servers.stable_clusters import leader_first
from tests.harness.waiting import wait_until

FAST = "--bcrypt-cost=4"

both = pytest.mark.parametrize("kind", ["vard", pytest.param("etcd", marks=pytest.mark.etcd)])


def accepts(server, token):
    error = post_v3(server, "kv/range", token=token, key=to_base64("a")).get("error")
    assert error in (None, "etcdserver: invalid auth token")
    return error is None


@both
def test_a_missed_login_is_valid_unless_it_was_revoked(kind):
    with running_cluster(kind, 3, [FAST]) as cluster:
        leader, follower, _ = leader_first(cluster)
        enable_auth(leader)
        earlier = log_in(follower, "root")
        put(follower, "a", "1", token=earlier)
        follower.terminate()
        missed = log_in(leader, "root")
        revoked = log_in(leader, "u")
        post_v3(leader, "auth/user/changepw", token=missed, name="u", password="new")
        follower.start()
        assert accepts(follower, missed)
        assert not accepts(follower, revoked)
        assert not accepts(follower, earlier)


def test_a_login_that_replaces_an_uncommitted_entry_is_valid():
    with running_cluster("vard", 3, [FAST]) as cluster:
        old, *others = leader_first(cluster)
        enable_auth(old)
        for server in others:
            server.kill()
        with ThreadPoolExecutor(20) as pool:
            for _ in range(20):
                pool.submit(write, old, "uncommitted", "1")
            wait_until(lambda: leader_name(old) is None, "the leader to step down")
            old.kill()
        for server in others:
            server.spawn()
        others[0].wait_ready()
        missed = log_in(others[0], "u")
        old.start()
        assert accepts(old, missed)


def test_a_replay_brings_no_token_back():
    with start_server("vard", [FAST]) as server:
        enable_auth(server)
        token = log_in(server, "u")
        server.restart()
        assert not accepts(server, token)


@both
def test_a_snapshot_carries_no_token_but_later_logins_are_valid(kind):
    open_v2 = ["--unauthenticated-api=v2"] if kind == "vard" else []
    with running_cluster(kind, 3, [FAST, "--snapshot-count=100", *open_v2]) as cluster:
        leader, follower, _ = leader_first(cluster)
        enable_auth(leader)
        follower.terminate()
        compacted = log_in(leader, "u")
        with ThreadPoolExecutor(20) as pool:  # Both keep 5,000 entries before a snapshot.
            list(pool.map(lambda _: write(leader, "key", "1"), range(5300)))
        follower.start()
        assert not accepts(follower, compacted)
        assert accepts(follower, log_in(leader, "u"))

"""Checks that members serve while a fault lasts, and not only after it has passed.

Most tests keep the default election timeout. A longer one would hide faults of the leader's choice.
"""

import time
from contextlib import ExitStack

import pytest

from tests.e2e.faults.proxied_cluster import proxied_cluster
from tests.e2e.faults.shim import HANG_US, MISSING, compiled
from tests.e2e.faults.slow_disks import delay_syncs
from tests.e2e.replica.repeated_puts import repeated_puts
from tests.harness.clients.v3 import get, post_v3, put, to_base64
from tests.harness.clients.v3_retrying import call_with_retry
from tests.harness.servers.membership import member_names
from tests.harness.servers.stable_clusters import leader_first
from tests.harness.waiting import wait_until

PREFERRED = "--leader-priority=2"

NOTICE_SECONDS = 2
"""A link that has been silent for two election timeouts must count as down."""

TRANSFER_SECONDS = 8
"""A leader transfers its leadership within this time if it has a cause and a successor.

No event shows that it has decided to stay, so a test has to watch it for this long.
"""

LEASE_TTL_SECONDS = 10
"""It exceeds the time between two kills, so an election after each kill would keep it alive."""

KILLS = 4
MAX_ELECTIONS = 5
"""One replaces the killed leader. Two more attempts to transfer back to it cost two each."""


@pytest.fixture
def library():
    return compiled() or pytest.skip(MISSING)


def term_of(server):
    return int(post_v3(server, "maintenance/status")["raftTerm"])


def separate(cluster, one, other):
    """Cuts the link of two members, and gives them time to notice the silence."""
    cluster.links.cut(one, other)
    time.sleep(NOTICE_SECONDS)


def prefer(server):
    server.extra_flags = [*server.extra_flags, PREFERRED]
    server.restart()


def serves_again(server):
    return server.log().count("ready to serve") > 1


def assert_all_keep_taking_writes(cluster):
    with ExitStack() as stack:
        clients = {each.name: stack.enter_context(repeated_puts(each)) for each in cluster.servers}
        time.sleep(TRANSFER_SECONDS)
        for puts in clients.values():
            puts.wait_for_more()
    assert {name: puts.errors for name, puts in clients.items() if puts.errors} == {}


def test_a_healthy_majority_replaces_a_leader_whose_quorum_includes_a_hung_disk(library):
    with proxied_cluster("vard", 5, library=library) as cluster:
        leader, hung, *healthy = leader_first(cluster)
        delay_syncs([hung], HANG_US)
        for server in healthy[:2]:
            cluster.links.cut(leader, server)
        for server in reversed(healthy):
            with repeated_puts(server) as puts:
                wait_until(lambda puts=puts: puts.acknowledged, f"{server.name} takes a write")


def test_a_slow_leader_keeps_all_serving_if_its_followers_cannot_reach_each_other(library):
    with proxied_cluster("vard", 3, library=library) as cluster:
        leader, *followers = leader_first(cluster)
        separate(cluster, *followers)
        delay_syncs([leader], 150_000)
        assert_all_keep_taking_writes(cluster)


def test_a_higher_priority_keeps_all_serving_if_that_member_cannot_reach_another():
    with proxied_cluster("vard", 3) as cluster:
        _, preferred, other = leader_first(cluster)
        separate(cluster, preferred, other)
        prefer(preferred)
        assert_all_keep_taking_writes(cluster)


def test_a_preferred_member_that_keeps_crashing_causes_few_elections_and_leases_end():
    with proxied_cluster("vard", 3) as cluster:
        witness, preferred, _ = leader_first(cluster)
        prefer(preferred)
        wait_until(lambda: cluster.leader() is preferred, "the preferred member leads")
        lease = call_with_retry(witness, "lease/grant", TTL=LEASE_TTL_SECONDS)["ID"]
        put(witness, "leased", "value", lease=lease)
        first_term = term_of(witness)

        def crash_and_run():
            preferred.restart()
            time.sleep(TRANSFER_SECONDS)

        def has_lease_ended_after_a_crash():
            crash_and_run()
            return get(witness, "leased", serializable=True) is None

        for _ in range(KILLS - 1):
            crash_and_run()
        wait_until(has_lease_ended_after_a_crash, "the lease ends")
        assert term_of(witness) - first_term <= MAX_ELECTIONS


def test_large_puts_at_the_leader_fail_no_small_put_at_a_follower(library):
    """Checks that forwarded puts get their turn, and are not dropped while they wait for it.

    How long they wait depends on the processor and the real disk, so the liveness mode judges that
    in virtual time. Here the long election timeout gives each request 35 s.
    """
    clients = 40
    with proxied_cluster("vard", 3, ["--election-timeout=15000"], library) as cluster:
        leader, follower, _ = leader_first(cluster)
        delay_syncs(cluster.servers, 300_000)
        with repeated_puts(leader, clients, value_bytes=1_000_000) as large:
            large.wait_for_more(clients)
            with repeated_puts(follower, clients=3) as small:
                for _ in range(3):
                    small.wait_for_more(3)
        assert small.errors == []
        assert large.acknowledged


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_member_can_be_forced_while_the_other_disks_hang(role, library):
    with proxied_cluster("vard", 3, library=library) as cluster:
        leader, follower, _ = leader_first(cluster)
        survivor = leader if role == "leader" else follower
        put(survivor, "key", "kept")
        delay_syncs([each for each in cluster.servers if each is not survivor], HANG_US)
        assert "error" in post_v3(survivor, "kv/put", key=to_base64("shows the hang"))

        survivor.kill()
        survivor.extra_flags = [*survivor.extra_flags, "--force-new-cluster"]
        survivor.spawn()
        wait_until(
            lambda: "ignoring --force-new-cluster" in survivor.log() or serves_again(survivor),
            "the member has decided how to start",
        )
        assert "ignoring --force-new-cluster" not in survivor.log()
        assert member_names(survivor) == {survivor.name}
        put(survivor, "another", "value")
        assert get(survivor, "key") == "kept"


def test_a_stale_member_is_forced_only_once_the_others_stop(library):
    with proxied_cluster("vard", 3, library=library) as cluster:
        leader, follower, stale = leader_first(cluster)
        stale.kill()
        put(leader, "key", "only on the others")
        delay_syncs([leader, follower], HANG_US)
        assert "error" in post_v3(leader, "kv/put", key=to_base64("shows the hang"))
        plain = stale.extra_flags
        forced = [*plain, "--force-new-cluster"]

        def start_until_logged(flags, text):
            stale.kill()
            count = stale.log().count(text)
            stale.extra_flags = flags
            stale.spawn()
            wait_until(lambda: stale.log().count(text) > count, f"the member logs {text!r}")

        start_until_logged(forced, "have committed writes that this one lacks")
        leader.kill()
        follower.kill()
        start_until_logged(plain, "listening for peers")
        start_until_logged(forced, "ready to serve")
        assert member_names(stale) == {stale.name}

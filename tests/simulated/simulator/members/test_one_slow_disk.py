"""Clients of complete members must not notice a disk that a quorum can do without."""

import asyncio
from base64 import b64encode

import pytest

from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.loaded_cluster import (
    FAST_SECONDS,
    PROFILE,
    REQUESTS,
    follower_of,
    leader_of,
    load,
    set_sync,
    simulate,
    start,
)
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.members.script import attempt, until
from tests.simulated.simulator.system.clock import SECOND
from tests.simulated.simulator.system.releases import CURRENT, last_release
from vard_http._protobuf.administration import (
    MemberAddRequest,
    MemberRemoveRequest,
    MoveLeaderRequest,
)
from vard_http._replica.transfer_backoff import BACKOFF_SECONDS


def p90(seconds):
    return sorted(seconds)[len(seconds) * 9 // 10]


async def hang(host, seconds):
    """Lets the next write take this long."""
    set_sync(host, 2 * seconds)
    await asyncio.sleep(0.5)
    await until(lambda: host.replica.is_writing)
    set_sync(host, FAST_SECONDS)
    await asyncio.sleep(seconds)


@pytest.mark.ci
@pytest.mark.parametrize("api", REQUESTS)
@pytest.mark.parametrize("role", [leader_of, follower_of])
def test_one_slow_disk_at_most_doubles_the_latencies(role, api):
    async def scenario(world):
        leader = await start(world)
        fast = await load(world, 2, api)
        slow_host = role(world)
        set_sync(slow_host, 0.2)
        slow = await load(world, 6, api)
        assert not slow.errors
        assert p90(slow.puts) <= 2 * p90(fast.puts)
        assert p90(slow.gets) <= 2 * p90(fast.gets)
        assert leader_of(world) is not slow_host
        assert leader_of(world) is leader or leader is slow_host

    simulate(scenario)


@pytest.mark.parametrize("api", REQUESTS)
def test_a_put_waits_for_two_syncs_and_a_get_for_none(api):
    """Pools several runs, because the members' syncs can stay out of step for seconds."""

    async def scenario(world):
        await start(world)
        fast = await load(world, 2, api, rate=100)
        for host in world.hosts:
            set_sync(host, 0.02)
        slow = await load(world, 2, api, rate=100)
        assert not slow.errors
        assert p90(slow.gets) < p90(fast.gets) + 0.002
        fast_puts.extend(fast.puts)
        slow_puts.extend(slow.puts)

    fast_puts, slow_puts = [], []
    for seed in range(4):
        simulate(scenario, PROFILE.replace("snapshot_count=100", "snapshot_count=100000"), seed)
    assert p90(slow_puts) <= p90(fast_puts) + 2 * 0.02


@pytest.mark.parametrize("sync_seconds", [0.2, 0.6])
def test_leadership_stays_if_all_disks_are_slow(sync_seconds):
    async def scenario(world):
        leader = await start(world)
        term = leader.replica.term
        for host in world.hosts:
            set_sync(host, sync_seconds)
        await load(world, 20, rate=10)
        assert leader.replica.term == term

    simulate(scenario)


async def stall(host):
    await hang(host, 2)


async def slow_down(host):
    set_sync(host, 0.2)
    await asyncio.sleep(4)
    set_sync(host, FAST_SECONDS)


@pytest.mark.parametrize("disturb", [stall, slow_down])
@pytest.mark.parametrize("size", [3, 5])
def test_leadership_does_not_circulate_if_the_disk_of_every_leader_lags(disturb, size):
    """Each election restarts the transfer of a snapshot, so a member would never catch up."""

    async def scenario(world):
        term = (await start(world)).replica.term
        for _ in range(size + 2):
            await asyncio.gather(load(world, 5, rate=10), disturb(leader_of(world)))
        leader = leader_of(world)
        assert term < leader.replica.term <= term + size

        latencies, _ = await asyncio.gather(load(world, 9, rate=10), hang(leader, 8))
        assert not latencies.errors
        assert leader_of(world) is not leader

    simulate(scenario, PROFILE.replace("size=3", f"size={size}"))


@pytest.mark.parametrize("disturb", [stall, slow_down])
def test_leadership_moves_again_after_the_backoff(disturb):
    async def moves_leadership(world):
        leader = leader_of(world)
        await asyncio.gather(load(world, 5, rate=10), disturb(leader))
        return leader_of(world) is not leader

    async def scenario(world):
        await start(world)
        moves = [await moves_leadership(world) for _ in range(4)]
        assert moves[0]
        assert not moves[-1]
        await asyncio.sleep(BACKOFF_SECONDS[1])
        assert await moves_leadership(world)

    simulate(scenario)


def test_slow_disks_elect_a_leader():
    async def scenario(world):
        leader = await start(world)
        for host in world.hosts:
            set_sync(host, 0.8)
        leader.stop()
        await asyncio.sleep(15)
        assert leader_of(world).replica.is_current_leader

    simulate(scenario)


@pytest.mark.ci
@pytest.mark.parametrize("api", REQUESTS)
def test_no_request_fails_while_each_disk_hangs_in_turn(api):
    async def scenario(world):
        await start(world)
        for _ in range(2):
            for role in (leader_of, follower_of):
                host = role(world)
                latencies, _ = await asyncio.gather(load(world, 9, api, rate=10), hang(host, 8))
                assert not latencies.errors
                assert max(latencies.puts + latencies.gets) < 0.5
                assert leader_of(world) is not host

    simulate(scenario)


def test_a_query_of_the_key_history_waits_for_a_hung_disk_but_other_clients_do_not():
    async def scenario(world):
        await start(world)
        host = follower_of(world)

        async def query():
            await asyncio.sleep(1)
            body = {"api": 2, "key": b64encode(b"/k").decode(), "whole": True}
            return await world.api.request(host, "POST", "/vard/history", body)

        latencies, _, changes = await asyncio.gather(
            load(world, 6, "v2", rate=10, hosts=[host]), hang(host, 4), query()
        )
        assert not latencies.errors
        assert max(latencies.puts + latencies.gets) < 0.5
        assert b"revision" in changes

    simulate(scenario)


def test_a_leader_whose_disk_hangs_hands_over_to_the_last_release():
    async def scenario(world):
        world.hosts[0].release = CURRENT
        for host in world.hosts[1:]:
            host.release = last_release()
        leader = await start(world)
        request = MoveLeaderRequest(world.hosts[0].replica.me)
        await world.api.call(leader, "Maintenance/MoveLeader", request)
        await asyncio.sleep(1)
        assert leader_of(world) is world.hosts[0]
        others = world.hosts[1:]
        latencies, _ = await asyncio.gather(
            load(world, 5, "v2", rate=10, hosts=others), hang(world.hosts[0], 4)
        )
        assert not latencies.errors
        assert leader_of(world) in others

    simulate(scenario, f"{PROFILE},mixed_releases=1")


def test_beyond_its_memory_limit_a_member_is_not_ready_until_its_disk_returns():
    async def scenario(world):
        await start(world)
        host = follower_of(world)
        others = [each for each in world.hosts if each is not host]
        hanging = asyncio.create_task(hang(host, 8))
        latencies = await load(world, 6, rate=100, hosts=others)
        assert not latencies.errors
        assert host.replica.commit_index < leader_of(world).replica.commit_index
        body = await world.api.request(host, "GET", "/readyz", allow=[503])
        assert b"the disk does not respond" in body
        await world.api.request(host, "GET", "/livez")
        await hanging
        await asyncio.sleep(1)
        await world.api.request(host, "GET", "/readyz")

    simulate(scenario, f"{PROFILE},unstable_bytes=50000")


@pytest.mark.parametrize("hung", [1, 2, 3])
def test_the_probes_show_hung_disks_and_a_leader_that_cannot_commit(hung):
    async def scenario(world):
        leader = await start(world)
        hosts = sorted(world.hosts, key=lambda host: host is leader)
        hanging = asyncio.gather(*(hang(host, 14) for host in hosts[:hung]))
        await asyncio.gather(load(world, 1, rate=20), asyncio.sleep(9))
        for host in hosts:
            is_well = hung == 1 and host is not hosts[0]
            for path in ("/readyz", "/health"):
                body = await world.api.request(host, "GET", path, allow=[503])
                assert (b"disk" not in body) == is_well, (host.name, body)
            await world.api.request(host, "GET", "/livez")
        last_index = leader.replica.log_end[0]
        writing = asyncio.create_task(load(world, 1, rate=20, hosts=[leader]))
        await asyncio.sleep(2)
        assert (leader.replica.log_end[0] > last_index) == (hung == 1)
        await hanging
        assert not (await writing).errors
        await asyncio.sleep(1)
        for host in hosts:
            await world.api.request(host, "GET", "/readyz")

    simulate(scenario)


@pytest.mark.parametrize("priorities", [(0, 0, 0), (0, 1, 2)])
def test_a_transfer_by_hand_lasts_long_enough_to_remove_the_old_leader(priorities):
    async def scenario(world):
        await start(world, priorities)
        await asyncio.sleep(7)
        for _ in range(1 if any(priorities) else 4):
            leader, successor = leader_of(world), follower_of(world)
            term = leader.replica.term
            request = MoveLeaderRequest(successor.replica.me)
            await asyncio.gather(
                load(world, 3, rate=100), world.api.call(leader, "Maintenance/MoveLeader", request)
            )
            assert (leader_of(world), successor.replica.term) == (successor, term + 1)

    simulate(scenario)


def test_a_preferred_member_leads_only_once_it_has_applied_its_log():
    async def scenario(world):
        other, _, preferred = world.hosts
        leader = await start(world, (1, 1, 2))
        await world.api.call(leader, "Maintenance/MoveLeader", MoveLeaderRequest(other.replica.me))
        with preferred.replica.ready_handler.paused():
            assert not (await load(world, 8, rate=10, hosts=[other])).errors
            assert leader_of(world) is other
        await asyncio.sleep(1)
        assert leader_of(world) is preferred

    simulate(scenario)


def test_the_highest_priority_leads_unless_its_disk_is_slow_and_then_returns_later():
    async def scenario(world):
        preferred = world.hosts[2]
        await start(world, (1, 1, 2))
        assert not (await load(world, 7, rate=10)).errors
        for _ in range(2):  # It may have been elected at first, which causes no backoff.
            assert leader_of(world) is preferred
            set_sync(preferred, 0.2)
            await load(world, 7, rate=10)
            assert leader_of(world) is not preferred
            set_sync(preferred, FAST_SECONDS)
            started = world.seconds
            while leader_of(world) is not preferred:
                assert not (await load(world, 2, rate=5)).errors
        assert world.seconds - started > BACKOFF_SECONDS[1] / 2

    simulate(scenario)


@pytest.mark.parametrize("seed", range(3))
def test_two_sites_and_a_distant_slow_third_member(seed):
    async def scenario(world):
        *sites, third = world.hosts
        await start(world, (1, 1, 0))
        await asyncio.sleep(1)
        fast = await load(world, 2, hosts=sites)
        world.system.network.distances[third.address] = SECOND // 20
        set_sync(third, 0.05)
        distant = await load(world, 2, hosts=sites)
        assert p90(distant.puts) <= 2 * p90(fast.puts)
        first_leader = leader_of(world)
        for _ in sites:
            lost = leader_of(world)
            (survivor,) = (host for host in sites if host is not lost)
            lost.stop()
            await asyncio.sleep(5)
            assert not (await load(world, 1, hosts=[survivor])).errors
            if lost is not first_leader:  # The survivor's own leadership has just ended early.
                await asyncio.sleep(BACKOFF_SECONDS[1])
            assert leader_of(world) is survivor
            lost.start()
            await world.site.until_serving()

    simulate(scenario, seed=seed)


def test_reads_go_on_while_the_disks_of_the_leader_and_a_follower_hang():
    async def scenario(world):
        leader = await start(world)
        term = leader.replica.term
        latencies, *_ = await asyncio.gather(
            load(world, 5, rate=20), hang(leader, 4), hang(follower_of(world), 4)
        )
        assert not latencies.errors
        assert max(latencies.gets) < 0.1
        assert leader.replica.term <= term + 1

    simulate(scenario)


@pytest.mark.parametrize("asks_leader", [True, False])
@pytest.mark.parametrize("change", ["add", "remove"])
def test_no_membership_change_makes_the_quorum_depend_on_a_hung_disk(change, asks_leader):
    async def scenario(world):
        leader = await start(world)
        hung, healthy = (host for host in world.hosts if host is not leader)
        asked = leader if asks_leader else healthy
        calls = {
            "add": ("Cluster/MemberAdd", MemberAddRequest(["http://10.9.9.9:2380"])),
            "remove": ("Cluster/MemberRemove", MemberRemoveRequest(healthy.replica.me)),
        }

        async def operate():
            await asyncio.sleep(8)
            with pytest.raises(Failed, match=f"unhealthy cluster: no response from {hung.name},"):
                await world.api.call(asked, *calls[change])
            assert len(leader.replica.raft.configuration.voters) == 3
            request = MemberRemoveRequest(hung.replica.me)
            await world.api.call(asked, "Cluster/MemberRemove", request)

        hanging = asyncio.create_task(hang(hung, 20))
        writing = load(world, 17, rate=5, hosts=[leader, healthy])
        latencies, _ = await asyncio.gather(writing, operate())
        assert not latencies.errors
        hanging.cancel()

    simulate(scenario)


@pytest.mark.parametrize("change", ["add", "remove"])
def test_no_membership_change_makes_the_quorum_depend_on_the_leaders_hung_disk(change):
    """The leader has to stay, because its followers cannot reach each other."""

    async def scenario(world):
        leader = await start(world)
        one, other = (host for host in world.hosts if host is not leader)
        world.system.network.blocked |= links_between([one], [other])
        await load(world, 6, rate=5)
        set_sync(leader, 1000)
        await load(world, 9, rate=5)
        calls = {
            "add": ("Cluster/MemberAdd", MemberAddRequest(["http://10.9.9.9:2380"])),
            "remove": ("Cluster/MemberRemove", MemberRemoveRequest(other.replica.me)),
        }
        with pytest.raises(Failed, match="unhealthy cluster"):
            await world.api.call(leader, *calls[change])
        assert len(leader.replica.raft.configuration.voters) == 3
        assert not (await load(world, 2, rate=5)).errors

    simulate(scenario)


@pytest.mark.parametrize("sync_seconds", [0.3, 0.7, 1.5])
@pytest.mark.parametrize("seed", range(2))
def test_an_election_waits_for_the_vote_of_a_slow_member(sync_seconds, seed):
    async def scenario(world):
        *sites, third = world.hosts
        await start(world, (1, 1, 0))
        await asyncio.sleep(1)
        set_sync(third, sync_seconds)
        await load(world, 2, rate=10, hosts=sites)
        lost = leader_of(world)
        (survivor,) = (host for host in sites if host is not lost)
        term = lost.replica.term
        lost.stop()
        await asyncio.sleep(2 + 4 * sync_seconds)
        assert leader_of(world) is survivor
        assert survivor.replica.term <= term + 2  # The third member may have won first.

    simulate(scenario, seed=seed)


def test_a_leader_whose_disk_hangs_hands_over_although_it_cannot_reach_one_voter():
    async def scenario(world):
        leader = await start(world)
        near, far = (host for host in world.hosts if host is not leader)
        ends = (leader.address, far.address)
        world.system.network.blocked |= {ends, ends[::-1]}
        await asyncio.sleep(3)
        latencies, _ = await asyncio.gather(load(world, 4, rate=10, hosts=[near]), hang(leader, 6))
        assert leader_of(world) is near
        assert max(latencies.gets) < 2

    simulate(scenario)


def test_a_leader_that_cannot_commit_gives_way_to_a_member_whose_disk_has_just_recovered():
    async def scenario(world):
        leader = await start(world)
        near, far = (host for host in world.hosts if host is not leader)
        await load(world, 1)
        world.system.network.blocked |= links_between([leader], [far])
        set_sync(leader, 1000)
        await asyncio.gather(attempt(REQUESTS["v3"][0](world.api, near)), hang(near, 10))
        await asyncio.sleep(5)
        assert not (await load(world, 1, hosts=[near, far])).errors

    simulate(scenario)


@pytest.mark.parametrize("is_learner", [False, True])
def test_a_leader_whose_disk_hangs_gives_way_although_a_member_lacks_the_member_list(is_learner):
    """Only a leader with a working disk can send that member the snapshot with the list."""

    async def scenario(world):
        leader = await start(world)
        await load(world, 6, rate=50)
        newcomer = world.site.new_host()
        world.site.hosts.append(newcomer)
        await world.site.add(newcomer, learner=is_learner)
        set_sync(leader, 1000)
        writing = asyncio.create_task(load(world, 1, rate=10, hosts=[leader]))
        await until(lambda: leader.replica.is_writing)
        newcomer.start()
        await until(lambda: newcomer.is_serving)
        assert leader_of(world) is not leader
        await writing

    profile = PROFILE.replace("catch_up_entries=5000", "catch_up_entries=1")
    simulate(scenario, f"{profile},auto_rejoin=0")


def test_the_leaders_snapshots_fail_no_write_on_a_follower_that_lags():
    async def scenario(world):
        await start(world)
        host = follower_of(world)
        set_sync(host, 0.15)
        latencies = await load(world, 1.5, rate=100, hosts=[host])
        assert leader_of(world).replica.raft.snapshot_index
        assert not latencies.errors

    profile = PROFILE.replace("catch_up_entries=5000", "catch_up_entries=1")
    profile = profile.replace("append_bytes=1048576", "append_bytes=100")
    simulate(scenario, f"{profile},unstable_bytes=4000")


def test_leadership_does_not_circulate_if_each_stall_fills_the_leaders_log():
    async def scenario(world):
        term = (await start(world)).replica.term
        for _ in range(6):
            await asyncio.gather(load(world, 3, rate=30), hang(leader_of(world), 2.5))
        assert term < leader_of(world).replica.term <= term + 3

    simulate(scenario, f"{PROFILE},unstable_bytes=5000")


@pytest.mark.parametrize("seed", range(3))
def test_two_fast_members_do_not_split_the_vote_of_a_slow_one(seed):
    async def scenario(world):
        leader = await start(world)
        slow, down, *fast = (host for host in world.hosts if host is not leader)
        down.stop()
        set_sync(slow, 0.9)
        await load(world, 2, rate=10, hosts=fast)
        leader.stop()
        await asyncio.sleep(7)
        assert leader_of(world) is not leader

    simulate(scenario, PROFILE.replace("size=3", "size=5"), seed)

"""Compares two verdicts on the quorum with whether a write succeeds, on complete members.

These are the server's verdict on a membership change, and that of `vardctl check`.
"""

import asyncio
import sqlite3
from itertools import combinations_with_replacement
from unittest import mock

import pytest

from tests.simulated.simulator.members.api import Api, Failed
from tests.simulated.simulator.members.loaded_cluster import (
    PROFILE,
    leader_of,
    set_sync,
    simulate,
    start,
)
from tests.simulated.simulator.members.nemesis import links_between
from tests.simulated.simulator.system.clock import SECOND
from tests.simulated.simulator.system.releases import CURRENT, last_release
from vard_http._monitoring.diagnosis import rules
from vard_http._monitoring.diagnosis.findings import Level
from vard_http._monitoring.diagnosis.poll import Observer, Prober
from vard_http._protobuf import administration as admin
from vard_http._protobuf.messages import PutRequest
from vard_http.client import ClusterUnavailable, Response

FAULT_SECONDS = 1000
MIXED_PROFILE = f"{PROFILE},mixed_releases=1"
ABSENT_URL = "http://10.9.9.9:2380"

STATES = {
    "healthy": lambda host: None,
    "dead": lambda host: host.stop(),
    "frozen": lambda host: host.process.pause(FAULT_SECONDS * SECOND),
    "hung": lambda host: set_sync(host, FAULT_SECONDS),
}

FAULTS = [state for state in STATES if state != "healthy"]


def clusters():
    """Yields the states of one to five members. The first leads, and the others are alike.

    Beyond three members, at least half are healthy. With fewer there is nothing new to see.
    """
    for size in range(1, 6):
        for leader in STATES:
            for followers in combinations_with_replacement(STATES, size - 1):
                states = (leader, *followers)
                if states.count("healthy") >= (1 if size <= 3 else size / 2):
                    yield states


def changes():
    """Yields each cluster with each change: an addition, a promotion, or whom to remove."""
    for states in clusters():
        removals = {0, *(states.index(state, 1) for state in states[1:])}
        for change in ("add", "add-learner", *(f"promote-{state}" for state in STATES)):
            yield states, change
        for position in sorted(removals):
            yield states, position


def in_tiers(cases, stride):
    """Puts every case of that stride in the tier `ci`."""
    return [
        pytest.param(case, id=str(case), marks=() if number % stride else pytest.mark.ci)
        for number, case in enumerate(cases)
    ]


def simulate_size(scenario, size, profile=PROFILE):
    simulate(scenario, profile.replace("size=3", f"size={size}"))


async def start_in_order(world):
    """Starts the members, and returns them with the leader first."""
    leader = await start(world)
    return sorted(world.hosts, key=lambda host: host is not leader)


async def add_learner(world, *, starts=True):
    site = world.site
    learner = site.new_host()
    site.hosts.append(learner)
    await site.add(learner, learner=True)
    learner.flags["initial-cluster"] = site.initial_cluster
    if starts:
        learner.start()
        await site.until_serving()
        await asyncio.sleep(0.5)
    return learner


async def rejection(host, request):
    """Returns why the request fails, or an empty string."""
    service = "KV" if isinstance(request, PutRequest) else "Cluster"
    method = type(request).__name__.removesuffix("Request")
    try:
        await Api(timeout_seconds=20).call(host, f"{service}/{method}", request)
    except Failed as error:
        return str(error)
    return ""


async def can_write(host):
    return not await rejection(host, PutRequest(b"k", b"v"))


def healthy_among(hosts, states):
    return [host for host, state in zip(hosts, states, strict=True) if state == "healthy"]


def inject(hosts, states):
    for host, state in zip(hosts, states, strict=True):
        STATES[state](host)


@pytest.mark.parametrize("case", in_tiers(changes(), stride=37))
def test_a_change_succeeds_exactly_if_writes_go_on(case):
    states, change = case

    async def scenario(world):
        voters = await start_in_order(world)
        healthy = healthy_among(voters, states)
        asked = healthy[-1]
        has_quorum = 2 * len(healthy) > len(voters)
        if isinstance(change, int):
            request = admin.MemberRemoveRequest(voters[change].replica.me)
            after = [host for host in voters if host is not voters[change]]
        elif change.startswith("promote"):
            learner = await add_learner(world)
            request = admin.MemberPromoteRequest(learner.replica.me)
            after = [*voters, learner]
            state = change.removeprefix("promote-")
            STATES[state](learner)
            healthy += healthy_among([learner], [state])
        else:
            request = admin.MemberAddRequest([ABSENT_URL], change == "add-learner")
            after = voters if request.isLearner else [*voters, None]
        inject(voters, states)
        if states[0] != "healthy":
            await can_write(asked)  # Only a write makes a disk hang, and its leader give way.
            await asyncio.sleep(4)
        remaining = [host for host in healthy if host in after]
        is_safe = 2 * len(remaining) > len(after)
        reason = await rejection(asked, request)
        if len(voters) == 1 and change == "add":
            assert not reason
        elif not reason:
            assert is_safe
            await asyncio.sleep(3)
            assert await can_write(remaining[0])
        elif has_quorum:
            lags = "in sync with leader" in reason and learner not in healthy
            assert lags or not is_safe, reason
            if after and not lags:
                silent = sorted(host.name for host in after if host and host not in healthy)
                assert f"unhealthy cluster: no response from {', '.join(silent)}," in reason
            assert await can_write(asked)

    simulate_size(scenario, len(states))


@pytest.mark.ci
@pytest.mark.parametrize("old", ["leader", "asked", "faulty"])
@pytest.mark.parametrize("fault", ["dead", "frozen"])
def test_the_rule_holds_beside_the_last_release(old, fault):
    async def scenario(world):
        roles = dict(zip(("leader", "asked", "faulty"), world.hosts, strict=True))
        for role, host in roles.items():
            host.release = last_release() if role == old else CURRENT
        leader, asked, faulty = roles.values()
        await start(world, (2, 1, 1))
        await asyncio.sleep(7)
        assert leader_of(world) is leader
        faulty_id = faulty.replica.me
        STATES[fault](faulty)
        await asyncio.sleep(0.1)
        reason = await rejection(asked, admin.MemberRemoveRequest(asked.replica.me))
        assert reason
        assert old == "asked" or f"no response from {faulty.name}," in reason
        assert not await rejection(asked, admin.MemberRemoveRequest(faulty_id))
        assert await can_write(asked)

    simulate(scenario, MIXED_PROFILE)


@pytest.mark.ci
@pytest.mark.parametrize("position", [0, 1])
def test_the_flag_of_the_member_that_is_asked_turns_the_rule_off(position):
    async def scenario(world):
        asked = world.hosts[position]
        asked.flags["strict-reconfig-check"] = "false"
        await start(world, (2, 1, 1))
        await asyncio.sleep(7)
        world.hosts[2].stop()
        assert not await rejection(asked, admin.MemberAddRequest([ABSENT_URL]))

    simulate(scenario)


@pytest.mark.ci
@pytest.mark.parametrize("slow", [{1}, {0, 1, 2}])
def test_slow_disks_prevent_no_change(slow):
    async def scenario(world):
        hosts = await start_in_order(world)
        for position in slow:
            set_sync(hosts[position], 1.5)
        assert not await rejection(hosts[0], admin.MemberRemoveRequest(hosts[2].replica.me))

    simulate(scenario)


class Operator:
    """Runs the quorum's rule of `vardctl check` from a place that reaches these hosts."""

    def __init__(self, world, hosts):
        self._api = world.api
        self._hosts = {host.client_url: host for host in hosts}

    async def request(self, method, path, *, endpoint=None):
        if endpoint not in self._hosts:
            raise ClusterUnavailable({endpoint: "no route"})
        try:
            async with self._api.open(self._hosts[endpoint], method, path) as response:
                return Response(response.status, {}, await response.read(1 << 20))
        except Failed as error:
            raise ClusterUnavailable({endpoint: str(error)}) from None

    async def check(self):
        """Returns the name of the outcome, and the finding."""
        observation = await Observer(Prober(self, 1.0), list(self._hosts)).observe()
        with mock.patch.object(rules, "make_finding", wraps=rules.make_finding) as make_finding:
            (finding,) = rules.check_quorum(observation)
        return make_finding.call_args.args[1], finding


@pytest.mark.parametrize("states", in_tiers(clusters(), stride=11))
def test_check_fails_the_quorum_exactly_if_a_write_fails(states):
    async def scenario(world):
        hosts = await start_in_order(world)
        await add_learner(world, starts=False)
        inject(hosts, states)
        asked = healthy_among(hosts, states)[-1]
        await can_write(asked)
        await asyncio.sleep(8)
        _, finding = await Operator(world, hosts).check()
        is_writable = await can_write(asked)
        assert (finding.level is not Level.FAIL) == is_writable, finding
        if is_writable:
            assert finding.text.startswith(f"{states.count('healthy')} of {len(states)} voter")
            _, through_tunnel = await Operator(world, [asked]).check()
            assert through_tunnel.level is not Level.FAIL, through_tunnel

    simulate_size(scenario, len(states))


@pytest.mark.ci
@pytest.mark.parametrize("is_old", [False, True])
@pytest.mark.parametrize("fault", ["not started", *FAULTS])
def test_check_advises_no_restore_for_a_single_members_learner(fault, is_old):
    async def scenario(world):
        (host,) = world.hosts
        host.release = last_release() if is_old else CURRENT
        await start(world)
        learner = await add_learner(world, starts=fault in FAULTS)
        if fault in FAULTS:
            STATES[fault](learner)
        assert await can_write(host)
        outcome, finding = await Operator(world, world.hosts).check()
        assert outcome == "ok"
        assert "restore" not in finding.advice

    simulate_size(scenario, 1, MIXED_PROFILE)


@pytest.mark.ci
def test_check_tells_a_partition_and_hung_disks_from_a_lost_quorum():
    async def scenario(world):
        leader, *followers = hosts = await start_in_order(world)
        operator = Operator(world, hosts)
        network = world.system.network
        network.blocked |= links_between([leader], followers)
        network.blocked |= links_between(followers[:1], followers[1:])
        await asyncio.sleep(4)
        assert (await operator.check())[0] == "no-leader"
        network.blocked.clear()
        await asyncio.sleep(20)
        assert (await operator.check())[0] == "ok"
        leader = leader_of(world)
        followers = [host for host in hosts if host is not leader]
        inject(followers, ("hung", "hung"))
        assert not await can_write(leader)
        assert (await operator.check())[0] == "stalled"
        inject(followers, ("dead", "dead"))
        await asyncio.sleep(3)
        assert (await operator.check())[0] == "lost"

    simulate(scenario)


@pytest.mark.ci
@pytest.mark.parametrize(("size", "is_old"), [(1, False), (1, True), (3, False)])
@pytest.mark.parametrize("sync_seconds", [3, 6])
def test_check_counts_a_slow_disk_while_writes_succeed(size, is_old, sync_seconds):
    async def scenario(world):
        for host in world.hosts:
            host.release = last_release() if is_old else CURRENT
        hosts = await start_in_order(world)
        for host in hosts[2:]:
            host.stop()
        set_sync(hosts[size // 2], sync_seconds)
        write = asyncio.create_task(can_write(hosts[0]))
        await asyncio.sleep(sync_seconds - 0.5)
        _, finding = await Operator(world, hosts).check()
        assert await write
        assert finding.level is not Level.FAIL, finding

    simulate_size(scenario, size, MIXED_PROFILE)


@pytest.mark.ci
@pytest.mark.parametrize("sync_seconds", [1, 2.2, 3])
def test_a_dead_member_is_removed_beside_a_slow_disk(sync_seconds):
    async def scenario(world):
        leader, slow, dead = await start_in_order(world)
        request = admin.MemberRemoveRequest(dead.replica.me)
        dead.stop()
        await asyncio.sleep(8)
        set_sync(slow, sync_seconds)
        assert not await rejection(leader, request)

    simulate(scenario)


@pytest.mark.ci
def test_a_dead_member_is_not_removed_beside_an_idle_disk_that_hangs():
    async def scenario(world):
        leader, hung, dead = await start_in_order(world)
        request = admin.MemberRemoveRequest(dead.replica.me)
        dead.stop()
        await asyncio.sleep(8)
        STATES["hung"](hung)
        assert f"no response from {hung.name}," in await rejection(leader, request)
        dead.start()
        await asyncio.sleep(8)
        assert await can_write(leader)

    simulate(scenario)


@pytest.mark.ci
def test_a_slow_member_is_not_removed_beside_one_that_has_just_frozen():
    async def scenario(world):
        leader, slow, frozen = await start_in_order(world)
        set_sync(slow, 3)
        assert await can_write(leader)
        await asyncio.sleep(2.5)
        STATES["frozen"](frozen)
        reason = await rejection(leader, admin.MemberRemoveRequest(slow.replica.me))
        assert f"no response from {frozen.name}," in reason

    simulate(scenario)


@pytest.mark.ci
@pytest.mark.parametrize("position", [0, 1])
def test_a_closed_connection_causes_a_rejection_at_once(position):
    async def scenario(world):
        hosts = await start_in_order(world)
        hosts[2].stop()
        await asyncio.sleep(0.1)
        async with asyncio.timeout(0.5):
            request = admin.MemberRemoveRequest(hosts[1].replica.me)
            reason = await rejection(hosts[position], request)
        assert f"no response from {hosts[2].name}," in reason

    simulate(scenario)


@pytest.mark.ci
@pytest.mark.parametrize(
    ("states", "expected"),
    [
        (("full",), "full"),
        (("healthy", "full", "healthy"), "no-margin"),
        (("healthy", "full", "full"), "full"),
        (("healthy", "full", "dead"), "full"),
        (("healthy", "full", "frozen"), "full"),
        (("dead", "full", "frozen"), "lost"),
    ],
    ids=str,
)
def test_check_does_not_count_a_full_disk(states, expected):
    async def scenario(world):
        hosts = await start_in_order(world)
        for host, state in zip(hosts, states, strict=True):
            if state == "full":
                world.may_lack_space = True
                host.disk_error = sqlite3.SQLITE_FULL
        await can_write(hosts[0])
        inject(hosts, ["healthy" if state == "full" else state for state in states])
        await asyncio.sleep(8)
        outcome, finding = await Operator(world, hosts).check()
        assert outcome == expected
        assert finding.text.startswith(f"{states.count('healthy')} of {len(states)} voter")

    simulate_size(scenario, len(states))

"""Plays a fixed sample of the client mode. `make simulate` plays more seeds."""

import pytest

from tests.simulated.simulator.client.run import run_client

_QUIET = "cancel_percent=0,revocations=0,auth=0,conflicts=0,compaction=0,deadline_ms=0,balancer=0"
"""Each case below overrides some of these choices."""

_SLOW = "slow_responses,lasting=0,fault_ms=5000,ttl=10,slow_percent=20"

KNOWN_FAULTS = {
    "a conflict loses a write": ("api=3,calm,writer,conflicts=1", 0),
    "a revoke is repeated": ("api=3,writer,lose_responses,fault_ms=700,lasting=0", 3),
    "a kept value goes back": ("api=2,keeper,delay_requests,fault_ms=700,lasting=0,ttl=10", 0),
    "a mirror mixes clusters": ("api=3,mirror,replace_cluster,lasting=0,fault_ms=5000", 0),
    "a holder learns late": ("api=2,calm,contender,ttl=10,revocations=1", 0),
    "a holder outlasts its lease": (
        "api=3,contender,revocations=1,cut_off_holder,ttl=3,lasting=0,fault_ms=2000",
        8,
    ),
    "a cancelled call stays": ("api=2,watcher,pause,lasting=2,deadline_ms=1000", 6),
    "a timeout closes a watch": ("api=3,calm,quiet_watcher,compaction=1,deadline_ms=1000", 0),
    "a balancer hides a v2 member": ("api=2,quiet_watcher,slow_network,lasting=3,balancer=1", 3),
    "a balancer hides a v3 member": ("api=3,quiet_watcher,slow_network,lasting=3,balancer=1", 3),
    "slow responses cost a v2 lock": (f"api=2,contender,{_SLOW}", 0),
    "slow responses cost a v3 lock": (f"api=3,contender,{_SLOW}", 0),
}
"""Each has the choices and the seed that revealed it."""


@pytest.mark.ci
@pytest.mark.parametrize(("choices", "seed"), KNOWN_FAULTS.values(), ids=KNOWN_FAULTS)
def test_a_known_fault_stays_fixed(choices, seed):
    assert run_client(f"client:{_QUIET},{choices}", seed).acknowledged


@pytest.mark.parametrize("seed", range(30))
def test_the_client_keeps_its_promises(seed):
    assert run_client("client", seed).acknowledged


@pytest.mark.parametrize("balancer", [0, 1])
@pytest.mark.parametrize("slow_percent", [20, 40])
@pytest.mark.parametrize("api", ["api=2", "api=3", "api=3,auth=1"])
def test_many_holders_outlast_slow_responses(api, slow_percent, balancer):
    choices = f"{api},many_holders,{_SLOW},slow_percent={slow_percent},balancer={balancer}"
    assert run_client(f"client:{_QUIET},{choices}", 0).acknowledged


@pytest.mark.parametrize("api", [2, 3])
@pytest.mark.parametrize("fault", ["hang_member", "kill_leaders"])
def test_many_holders_recover_from_a_fault(api, fault):
    assert run_client(f"client:{_QUIET},api={api},many_holders,ttl=10,{fault}", 0).acknowledged

"""Checks the pure parts of --quota-mode=recover. The member simulation checks the rest."""

import itertools
from unittest.mock import Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vard_http.replica.maintenance._history_limits import deletion_limits
from vard_http.statemachine.mvcc.keys._deletions import DELETED_KEY_MEMORY_BYTES
from vard_http.util._memory_limit import index_capacity, memory_limit_bytes
from vard_http.v3.backend._recovery import policy
from vard_http.v3.backend._recovery.attribution import SampledKey, filling_prefixes, remember
from vard_http.v3.backend._recovery.policy import Demand, Put, Resource, Usage, Verdict

CAPACITY = 1_000_000
sizes = st.integers(0, 2 * CAPACITY)
members = st.integers(1, 7)


@given(sizes, sizes, sizes, sizes)
def test_an_update_goes_on_after_the_compaction_that_it_causes(live, old, added, in_flight):
    usage = Usage(CAPACITY, live, old)
    demand = Demand(added, growth=0)
    assert policy.decide(usage, demand, in_flight, can_compact=True) is not Verdict.REJECT
    usage = usage._replace(old=max(0, old - policy.excess(usage, added, is_leader=False)))
    assert policy.decide(usage, demand, 0, can_compact=True) is Verdict.PROPOSE


usages = st.builds(Usage, st.just(CAPACITY), *[st.integers(0, CAPACITY)] * 3, members=members)


@given(usages, st.integers(0, 30_000), st.floats(0, 1), st.booleans())
def test_the_allowance_admits_only_what_the_policy_would(usage, in_flight, share, grows):
    if (added := int(share * policy.allowance(usage, in_flight))) > 0:
        demand = Demand(added, added * grows, policy.FILLING_LEVEL)
        verdict = policy.decide(usage, demand, in_flight, can_compact=True, is_recent=False)
        assert verdict is Verdict.PROPOSE


@given(st.integers(0, 850_000), members, st.integers(1000, CAPACITY), st.booleans())
def test_members_that_see_no_write_of_each_other_leave_a_reserve(live, members, size, is_recent):
    usage = Usage(CAPACITY, live, 0, members=members)
    demand = Demand(size, size, policy.FILLING_LEVEL)
    for in_flight in itertools.count(0, size):
        verdict = policy.decide(usage, demand, in_flight, can_compact=True, is_recent=is_recent)
        if verdict is not Verdict.PROPOSE:
            break
    # A state that is not recent may stand for any other.
    assert (live if is_recent else 850_000) + members * in_flight <= 0.9 * CAPACITY


@given(
    st.integers(0, CAPACITY), members, st.integers(1, 200_000), st.sampled_from([b"/a/", b"/b/"])
)
def test_the_last_write_of_an_assured_growth_is_not_rejected(live, members, largest, prefix):
    usage = Usage(CAPACITY, live, 0, members=members)
    growth = int(policy.assured_growth(usage, prefix, {b"/a/"}, largest))
    size = min(growth, largest)
    demand = policy.demand_of([Put(prefix + b"k", 0, size)], Resource.QUOTA, {b"/a/"})
    usage = usage._replace(live=live + growth - size)
    assert policy.decide(usage, demand, 0, can_compact=True) is not Verdict.REJECT


@given(st.integers(0, 940_000), st.sampled_from([0, 1]))
def test_large_txns_wait_for_the_sweep_before_a_new_key_does(live, old_size):
    def verdict(unswept, puts):
        demand = policy.demand_of(puts, Resource.MEMORY, set())
        return policy.decide(Usage(CAPACITY, live, 0, unswept), demand, 0, can_compact=True)

    txn = [Put(b"k", old_size, 1)] * 10
    backlogs = range(0, 4 * CAPACITY, 50_000)
    unswept = next(each for each in backlogs if verdict(each, txn) is Verdict.AWAIT_SWEEP)
    assert verdict(unswept, [Put(b"new", 0, 1)]) is Verdict.PROPOSE


@given(st.integers(64 << 20, 64 << 30), st.integers(1, 1000))
def test_the_history_has_memory_for_all_keys_that_a_limit_admits(limit, name_bytes):
    keys = index_capacity(limit) // (policy.KEY_MEMORY_BYTES + name_bytes)
    limits = deletion_limits(Mock(quota_mode="recover", history_deleted_bytes=1), limit)
    assert limits.holds(0, keys * (DELETED_KEY_MEMORY_BYTES + name_bytes))


@given(st.integers(100, 50_000))
def test_no_size_of_steps_lets_a_prefix_take_the_reserve(step):
    for size in itertools.count(800_000, step):
        demand = policy.demand_of([Put(b"/a/k", size, size + step)], Resource.QUOTA, {b"/a/"})
        if policy.decide(Usage(CAPACITY, size, 0), demand, 0, can_compact=False) is Verdict.REJECT:
            break
    assert size <= 0.88 * CAPACITY


@pytest.mark.parametrize(("amount", "newest", "revision"), [(0, 9, 0), (11, 9, 5), (99, 6, 5)])
def test_a_compaction_takes_as_few_revisions_as_it_needs(amount, newest, revision):
    assert policy.revision_to_compact([(3, 10), (5, 10), (7, 10)], amount, newest) == revision


def keys(pattern, count, created=0):
    return [SampledKey(created + number, pattern(number)) for number in range(count)]


PODS = keys(lambda n: b"/r/pods/shop/%d" % n, 700)


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        (lambda n: b"/r/maps/a/%d" % n, {b"/r/maps/a/"}),
        (lambda n: b"/r/maps/%d/a" % n, {b"/r/maps/"}),
        (lambda n: b"/r/kind%d/a/%d" % (n % 2, n), {b"/r/kind0/a/", b"/r/kind1/a/"}),
        (lambda n: b"/batch/%d/%d" % (n // 40, n), {b"/batch/"}),
        (lambda n: b"/r/%d/ci/%d" % (n % 4, n), {b"/r/%d/ci/" % kind for kind in range(4)}),
        (lambda n: b"/r/%d/ci/%d" % (n % 7, n), {b"/r/%d/ci/" % kind for kind in range(7)}),
        (lambda n: b"session:%d" % n, {b"session:"}),
        (lambda n: b"%c" % (97 + n % 26), {b""}),
        (lambda n: b"/%d/key" % n, set()),
    ],
)
def test_the_deepest_prefix_that_explains_the_growth_is_named(pattern, expected):
    assert set(filling_prefixes([], PODS + keys(pattern, 200, 1000), 0.85)) == expected


def test_a_prefix_whose_keys_are_only_replaced_is_not_named():
    samples = []
    for count in range(0, 151, 5):
        pods = [SampledKey(10_000 + count, key) for _, key in PODS]
        sample = pods + keys(lambda n: b"/r/maps/a/%d" % n, count)
        samples = remember(samples, sample)
    assert filling_prefixes(samples, sample, 0.85) == [b"/r/maps/a/"]


@pytest.mark.parametrize(
    ("groups", "files", "limit"),
    [
        ("0::/", {"memory.max": "500\n"}, 500),
        ("0::/a/b", {"a/b/memory.max": "max\n", "a/memory.max": "700\n"}, 700),
        ("3:cpu:/\n2:memory:/docker/1", {"memory/memory.limit_in_bytes": "900\n"}, 900),
        ("2:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712\n"}, 0),
    ],
)
def test_the_memory_limit_is_that_of_the_cgroup_unless_it_is_set(groups, files, limit, tmp_path):
    assert memory_limit_bytes(0, tmp_path) == 0
    paths = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in {"proc/self/cgroup": groups, **paths}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert [memory_limit_bytes(each, tmp_path) for each in (0, -1, 42)] == [limit, 0, 42]

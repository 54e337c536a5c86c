"""Checks the pure parts of --quota-mode=recover. The member simulation checks the rest."""

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from vard_http._api.v3.backend.quota_recovery.attribution import SampledKey, find_fault
from vard_http._api.v3.backend.quota_recovery.policy import Put, Usage, bytes_to_compact
from vard_http._util.memory_limit import MemoryLimit, memory_limit_bytes

MACHINE_BYTES = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
CAPACITY = 1_000_000
sizes = st.integers(0, 3 * CAPACITY)


@given(sizes, sizes, sizes)
def test_a_compaction_is_large_and_due_only_beyond_the_capacity(live, old, peak):
    usage = Usage(CAPACITY, live, old)
    if wanted := bytes_to_compact(usage, peak):
        assert live + old > CAPACITY
        assert CAPACITY / 20 <= wanted <= old


@given(sizes, sizes, sizes, st.integers(0, CAPACITY // 20))
def test_a_compaction_stops_before_a_recent_deletion(live, earlier, deleted, written):
    usage = Usage(CAPACITY, live, earlier + deleted + written)
    assert bytes_to_compact(usage, live + deleted) <= earlier


@given(sizes, sizes, st.floats(0, 1))
def test_a_deletion_makes_no_compaction_due(live, old, share):
    deleted = int(live * share)
    before = bytes_to_compact(Usage(CAPACITY, live, old), live)
    assert bytes_to_compact(Usage(CAPACITY, live - deleted, old + deleted), live) == before


@given(st.integers(64 << 20, 64 << 30), st.floats(0, 1))
def test_deleting_keys_at_the_memory_limit_frees_half_of_their_memory(limit_bytes, share):
    limit = MemoryLimit(limit_bytes)
    deleted = int(share * limit.for_keys())
    assert limit.for_deleted_keys(limit.for_keys() - deleted) <= deleted / 2


def fault_of(sample):
    return find_fault(sample, Usage(CAPACITY, sum(key.size for key in sample), 0))


def keys(pattern, count, created=0):
    return [SampledKey(pattern(n), created + n, created + n, 1000, False) for n in range(count)]


PODS = keys(lambda n: b"/r/pods/shop/%d" % n, 800)


@pytest.mark.parametrize(
    ("pattern", "expected"),
    [
        (lambda n: b"/r/maps/a/%d" % n, {b"/r/maps/a/"}),
        (lambda n: b"/r/maps/%d/a" % n, {b"/r/maps/"}),
        (lambda n: b"/r/kind%d/a/%d" % (n % 2, n), {b"/r/kind0/a/", b"/r/kind1/a/"}),
        (lambda n: b"/batch/%d/%d" % (n // 10, n), {b"/batch/"}),
        (lambda n: b"/r/%d/ci/%d" % (n % 4, n), {b"/r/%d/ci/" % kind for kind in range(4)}),
        (lambda n: b"session:%d" % n, {b"session:"}),
        (lambda n: b"%c" % (97 + n % 26), {b""}),
        (lambda n: b"/%d/key" % n, set()),
    ],
)
@pytest.mark.parametrize("reserve_keys", [0, 100])
def test_the_deepest_prefix_that_has_filled_the_store_is_at_fault(pattern, expected, reserve_keys):
    later = keys(lambda n: b"/later/%d" % n, reserve_keys, 2000)
    fault = fault_of(PODS + keys(pattern, 200, 1000) + later)
    assert fault.creating == fault.writing == expected


@pytest.mark.parametrize(
    ("sizes", "lease", "levels"),
    [
        ((0, 10), 0, (1.0, 1.1)),
        ((0, 5000), 1, (1.0, 1.1)),
        ((10, 5000), 0, (1.0, 1.1)),
        ((5000, 5500), 0, (1.2, 1.2)),
        ((0, 10), 1, (1.3, 1.3)),
    ],
)
def test_the_levels_are_those_of_the_manual(sizes, lease, levels):
    fault = fault_of(PODS + keys(lambda n: b"/run/%d" % n, 200, 1000))
    found = [fault.max_level(Put(key, *sizes, lease)) for key in (b"/run/x", b"/other/x")]
    assert found == pytest.approx(levels)


@pytest.mark.parametrize(
    ("groups", "files", "limit"),
    [
        ("0::/", {"memory.max": "500\n"}, 500),
        ("0::/a/b", {"a/b/memory.max": "max\n", "a/memory.max": "700\n"}, 700),
        ("0::/", {"memory.max": "500\n", "memory.high": "max\n"}, 500),
        ("0::/a/b", {"a/b/memory.max": "500\n", "a/memory.high": "400\n"}, 400),
        ("3:cpu:/\n2:memory:/docker/1", {"memory/memory.limit_in_bytes": "900\n"}, 900),
        ("2:memory:/", {"memory/memory.stat": "rss 5\nhierarchical_memory_limit 800\n"}, 800),
        ("0::/", {"memory.max": f"{10 * MACHINE_BYTES}\n"}, MACHINE_BYTES),
        ("2:memory:/", {"memory/memory.limit_in_bytes": "9223372036854771712\n"}, 0),
    ],
)
def test_the_memory_limit_is_the_lowest_that_the_process_sees(groups, files, limit, tmp_path):
    assert memory_limit_bytes(0, tmp_path) == 0
    paths = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in {"proc/self/cgroup": groups, **paths}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert [memory_limit_bytes(each, tmp_path) for each in (0, -1, 42)] == [limit, 0, 42]
    assert memory_limit_bytes(2 * MACHINE_BYTES, tmp_path) == (limit or MACHINE_BYTES)

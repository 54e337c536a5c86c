"""Checks the rule for deleted keys against a model, and the memory that deleting keys takes."""

import random
import tracemalloc

import pytest
from msgspec import msgpack

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.tiers import first_in_smoke
from vard_http._statemachine.key_history import DeletionLimits, HistoryRules, Purge
from vard_http._statemachine.mvcc.keys import deletions, index_loading
from vard_http._statemachine.mvcc.keys.copying import load_index
from vard_http._statemachine.mvcc.keys.past import changes_of, oldest_revision, rows_since
from vard_http._statemachine.mvcc.keys.revisions import MAX_RETURNED_DELETIONS, Revisions
from vard_http._statemachine.mvcc.keys.rows import Segment
from vard_http._statemachine.mvcc.keys.sweeping import sweep_rows
from vard_http._statemachine.mvcc.watch.delivery import MAX_BUFFERED_ROWS
from vard_http._storage import codec
from vard_http._util.memory_limit import MemoryLimit, index_bytes

HOUR_NS = 3600 * 10**9


class SegmentedRows(MemoryRows):
    """Describes its rows in segments of seven, which divide many revisions."""

    def segments(self):
        rows = list(self.summaries(0))
        return (Segment.of(rows[start : start + 7]) for start in range(0, len(rows), 7))


def restarted(revisions):
    loaded = Revisions(revisions.rows)
    loaded.revision, loaded.compacted, loaded.next_number = revisions.state()
    loaded.at = revisions.at
    loaded.obsolete.deletion_gaps = revisions.obsolete.deletion_gaps
    load_index(loaded, lambda *_: None)
    return loaded


class Store:
    """Has no history but the deleted keys."""

    def __init__(self, margin_bytes, max_bytes=10**9):
        self.revisions = Revisions(SegmentedRows())
        limits = DeletionLimits(max_bytes, 10**9, margin_bytes)
        self.rules = HistoryRules(1, 10**18, deletions=limits)

    def write(self, puts=(), deletes=(), size=1000):
        revisions = self.revisions
        for key in puts:
            revisions.put(key, bytes(size), 0)
        revisions.delete([revisions.get_live(key) for key in sorted(deletes)])
        return revisions.commit()

    def compact(self, limit=50):
        self.write([b"clock"], size=0)
        self.revisions.compact(self.revisions.revision)
        while sweep_rows(self.revisions, limit, self.rules, self.revisions.at):
            pass

    def run_queue(self, name, jobs, size=1000):
        for number in range(jobs):
            self.write(puts=[name % number], size=size)
            self.write(deletes=[name % number])
        self.compact()

    def has_last_value(self, key):
        return len(list(changes_of(self.revisions, key, self.revisions.revision + 1))) >= 2


@pytest.mark.parametrize("seed", first_in_smoke(range(30)))
def test_the_newest_deleted_values_stay_up_to_the_peak_and_the_margin(seed):
    rng = random.Random(seed)
    margin, quota = rng.choice((0, 5000)), rng.choice((20_000, 10**9))
    store = Store(margin, quota)
    live = {}
    deleted = []
    peak = 0
    for step in range(150):
        if live and rng.random() < 0.4:
            keys = sorted(rng.sample(list(live), min(len(live), rng.choice((1, 1, 30)))))
            store.write(deletes=keys)
            deleted += [(key, live.pop(key), store.revisions.revision) for key in keys]
        else:
            keys = [b"/%c/%d-%d" % (rng.choice(b"xyz"), step, n) for n in range(rng.choice((1, 9)))]
            live |= {row.key: row.size for row in store.write(keys, size=rng.randrange(2000))}
        peak = max(peak, sum(live.values()))
        if rng.random() < 0.8:
            continue
        had_lost = [not store.has_last_value(key) for key, _, _ in deleted]
        store.compact(rng.randint(1, 50))
        is_kept = [store.has_last_value(key) for key, _, _ in deleted]
        assert is_kept == sorted(is_kept)
        kept_bytes = sum(size for _, size, _ in deleted[is_kept.count(False) :])
        assert kept_bytes <= min(quota, peak + 30 + margin)  # The clock's key is live too.
        for (key, _, revision), kept in zip(deleted, is_kept, strict=True):
            assert kept or store.revisions.obsolete.deletion_gaps.last_below(key) >= revision
        if lost := is_kept.count(False):
            assert had_lost[lost - 1] or kept_bytes + deleted[lost - 1][1] > min(
                quota, peak + margin
            )


@pytest.mark.parametrize("merged_bytes", [1, 5000, 1 << 20])
@pytest.mark.parametrize("step", [1, 100])
@pytest.mark.parametrize("is_compacted", [False, True])
def test_a_mass_deletion_outlasts_restarts_and_growth(
    is_compacted, step, merged_bytes, monkeypatch
):
    monkeypatch.setattr(index_loading, "MAX_DELETION_BYTES", merged_bytes)
    store = Store(margin_bytes=11_000)
    keys = [b"/app/%03d" % number for number in range(100)]
    store.write(puts=keys)
    for start in range(0, len(keys), step):
        store.write(deletes=keys[start : start + step])
    if is_compacted:
        store.compact()
    store.revisions = restarted(store.revisions)
    store.write(puts=[b"/growth/%d" % number for number in range(50)])
    store.run_queue(b"/jobs/%d", 10)
    assert all(map(store.has_last_value, keys))


def test_restarts_give_a_queue_no_more_space():
    store = Store(margin_bytes=10_000)
    for _ in range(5):
        store.run_queue(b"/jobs/%d", 50)
        assert 9000 < store.revisions.obsolete.protected_bytes < 11_100
        store.revisions = restarted(store.revisions)


def test_the_peak_counts_for_a_day():
    store = Store(margin_bytes=5000)
    keys = [b"/app/%03d" % number for number in range(100)]
    store.write(puts=keys)
    store.write(deletes=keys)
    for hours, jobs in (23, 50), (2, 5):
        store.revisions.at += hours * HOUR_NS
        store.run_queue(b"/%d/%%d" % hours, 50)
        assert sum(store.has_last_value(b"/%d/%d" % (hours, n)) for n in range(50)) == jobs


@pytest.mark.parametrize("margin_bytes", [10**6, None])
def test_tiny_jobs_are_limited_by_their_memory_unless_the_size_is_set(margin_bytes, monkeypatch):
    job_bytes = deletions.DELETED_KEY_MEMORY_BYTES + len(b"j/000")
    monkeypatch.setattr(deletions, "MEMORY_MARGIN_BYTES", 20 * job_bytes)
    store = Store(margin_bytes)
    store.run_queue(b"j/%03d", 100, size=1)
    kept = sum(store.has_last_value(b"j/%03d" % number) for number in range(100))
    assert kept == (21 if margin_bytes else 100)


def test_a_deleted_value_that_a_later_row_takes_with_it_leaves_a_gap():
    store = Store(margin_bytes=10**6)
    store.write(puts=[b"/app/key"])
    store.write(deletes=[b"/app/key"])
    for _ in range(2):
        store.write(puts=[b"/app/key"])
    store.compact()
    assert oldest_revision(store.revisions, b"/app/key") == 5
    gaps = store.revisions.obsolete.deletion_gaps
    assert (gaps.last_below(b"/app/"), gaps.last_below(b"/other/")) == (3, 0)
    store.rules = HistoryRules(1, 10**18, purges=[Purge(b"/other/", 0, 1, 0)])
    store.compact()
    assert store.revisions.obsolete.retained_bytes == 0


@pytest.mark.parametrize("seed", first_in_smoke(range(30)))
def test_a_start_finds_the_same_state_wherever_its_merge_ends(seed, monkeypatch):
    rng = random.Random(seed)
    store = Store(margin_bytes=100)
    revisions = store.revisions
    for _ in range(60):
        for key in rng.choices([b"k%d" % number for number in range(8)], k=rng.choice((1, 12))):
            if rng.random() < 0.5:
                revisions.delete(revisions.live_in_range(key, b""))
            else:
                revisions.put(key, bytes(rng.randrange(50)), rng.randrange(3))
        revisions.commit()
        if revisions.revision < 30 and rng.random() < 0.2:
            store.compact()

    def state_of(revisions):
        obsolete = revisions.obsolete
        rows = [(row.revision, row.stamp) for row in obsolete.readable()]
        assert [revision for revision, _ in rows] == sorted(revision for revision, _ in rows)
        items, _ = revisions.visit(b"", None, 0, 100)
        keys = [(item.key, item.oldest, item.last, item.created, item.lease) for item in items]
        counts = (obsolete.deletion_count, obsolete.deleted_value_count, obsolete.readable_bytes)
        return sorted(rows), keys, counts, revisions.size, revisions.live_keys

    for merged_bytes in (1, rng.randrange(20_000), 1 << 20):
        monkeypatch.setattr(index_loading, "MAX_DELETION_BYTES", merged_bytes)
        assert state_of(restarted(revisions)) == state_of(revisions)


def test_a_large_deletion_is_numbered_throughout_and_too_large_for_watchers_to_buffer():
    revisions = Revisions(MemoryRows())
    for number in range(MAX_RETURNED_DELETIONS + 10):
        revisions.put(b"k%d" % number, b"", 0)
    revisions.commit()
    before = revisions.state()
    items = revisions.live_in_range(b"k", b"l")
    revisions.delete(items[:-5])
    revisions.delete(items[-5:])
    revisions.put(b"last", b"", 0)
    assert (revisions.changed, revisions.state()) == (len(items) + 1, before)
    assert len(revisions.commit()) > MAX_BUFFERED_ROWS
    assert [row.position for row in rows_since(revisions, 3)] == list(range(len(items) + 1))


class RowsInFile(MemoryRows):
    """Keeps nothing in memory, and only what a start needs in a file."""

    def __init__(self, file):
        super().__init__()
        self._file = file
        self._sizes = []
        self._unwritten = []

    def add(self, rows):
        self._unwritten += rows
        if len(self._unwritten) >= 100:
            self._sizes.append(self._file.write(codec.encode(Segment.of(self._unwritten))))
            self._unwritten = []

    def segments(self):
        self._file.seek(0)
        return (msgpack.decode(self._file.read(size), type=Segment) for size in self._sizes)


@pytest.mark.ci
@pytest.mark.parametrize(("step", "name_bytes"), [(1, 50), (100, 10), (100, 500)])
def test_keys_that_fit_a_memory_limit_can_be_deleted_and_loaded(
    step, name_bytes, monkeypatch, tmp_path
):
    """It is a store of millions at a smaller scale, so what is constant shrinks too."""
    count = 10_000
    monkeypatch.setattr(index_loading, "MAX_DELETION_BYTES", 100_000)
    monkeypatch.setattr(f"{Revisions.__module__}.MAX_RETURNED_DELETIONS", 50)
    large = MemoryLimit(1 << 40)
    allowed = index_bytes(count, count * name_bytes, 0) * large.limit_bytes / large.for_keys()
    with (tmp_path / "segments").open("w+b") as file:
        tracemalloc.start()
        try:
            revisions = Revisions(RowsInFile(file))
            for number in range(count):
                revisions.put(b"%0*d" % (name_bytes, number), b"", 0)
                revisions.commit()
            while items := revisions.first_live(b"0", b"1", step):
                revisions.delete(items)
                if step == 1:
                    revisions.commit()
            revisions.commit()
            loaded = Revisions(revisions.rows)
            loaded.revision, loaded.compacted, loaded.next_number = revisions.state()
            del revisions
            load_index(loaded, lambda *_: None)
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert loaded.obsolete.deletion_count == count
    assert peak < allowed

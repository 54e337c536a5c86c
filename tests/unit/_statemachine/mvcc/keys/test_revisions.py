"""Tests that compare the MVCC core with a model that keeps the full state of every revision."""

import hashlib
import itertools
import random

import pytest

from tests.harness.in_process.v3_outcomes import finished
from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.tiers import first_in_smoke
from vard_http._protobuf.messages import KeyValue, RangeRequest
from vard_http._protobuf.protobuf import encode
from vard_http._statemachine.key_history import DeletionLimits, HistoryRules, Purge
from vard_http._statemachine.mvcc.errors import COMPACTED, FUTURE_REVISION, StatusError
from vard_http._statemachine.mvcc.keys.copying import load_index
from vard_http._statemachine.mvcc.keys.fingerprint import hash_readable
from vard_http._statemachine.mvcc.keys.key_index import Item
from vard_http._statemachine.mvcc.keys.keyvalue import encode_kv, fields_of, key_of
from vard_http._statemachine.mvcc.keys.past import changed_since, changes_of, is_hidden, rows_since
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.keys.stamps import (
    ABSENT,
    is_deletion,
    stamp_of,
    total_size,
)
from vard_http._statemachine.mvcc.keys.sweeping import sweep_rows
from vard_http._statemachine.mvcc.reads.pending import PendingResponse

State = dict[bytes, tuple[int, int, int, bytes]]
"""A state maps each key to its create revision, mod revision, version and value."""

KEYS = [b"%c%c" % (first, second) for first in b"abc" for second in b"\x00xyz\xff"]


def write(revisions: Revisions, state: State, rng: random.Random) -> State:
    """Commits a random write and returns the model's state after it."""
    state = dict(state)
    new = revisions.revision + 1
    for key in rng.sample(KEYS, rng.randint(1, 3)):
        item = revisions.get_live(key)
        if item is not None and rng.random() < 0.4:
            revisions.delete([item])
            del state[key]
        elif rng.random() < 0.8:
            value = b"%d" % rng.randint(0, 99)
            created, _, version, _ = state.get(key, (new, 0, 0, b""))
            revisions.put(key, value, 0)
            state[key] = (created, new, version + 1, value)
    revisions.commit()
    return state


def read(revisions: Revisions, revision: int) -> State:
    """Reads all keys at `revision`, and checks that a count-only Range agrees."""
    revision = revision if revision > 0 else revisions.current
    kvs = [revisions.kv(stamp) for stamp in revisions.stamps_at(b"", None, revision, 1 << 30)[0]]
    counting = RangeRequest(key=b"\x00", range_end=b"\x00", revision=revision, count_only=True)
    pending = PendingResponse(revisions, revision)
    counted = finished(pending.wrap(pending.add_range(counting, revisions.end, revision)))
    assert counted.count == len(kvs)
    return {key_of(kv): fields_of(kv)[:4] for kv in kvs}


def fingerprint(revisions: Revisions) -> str:
    digest = hashlib.sha256()
    for _ in hash_readable(revisions, digest):
        pass
    return digest.hexdigest()


@pytest.mark.parametrize("seed", first_in_smoke(range(30)))
def test_every_revision_is_readable_until_it_is_compacted(seed: int) -> None:
    rng = random.Random(seed)
    rows = MemoryRows()
    revisions = Revisions(rows)
    states: dict[int, State] = {1: {}}
    for _ in range(150):
        state = write(revisions, states[revisions.revision], rng)
        states[revisions.revision] = state
        if rng.random() < 0.05:
            revisions.compact(rng.randint(revisions.compacted + 1, revisions.revision))
        if rng.random() < 0.2:
            sweep_rows(revisions, rng.randint(1, 20))
        if rng.random() < 0.05:
            loaded = Revisions(rows)
            loaded.revision, loaded.compacted, loaded.next_number = revisions.state()
            load_index(loaded, lambda key, old_lease, new_lease: None)
            assert fingerprint(loaded) == fingerprint(revisions)
            revisions = loaded
        for revision in rng.sample(sorted(states), min(5, len(states))):
            if revision >= revisions.compacted:
                assert read(revisions, revision) == states[revision]
    while sweep_rows(revisions, 1000):
        pass
    revisions.compact(revisions.revision)
    while sweep_rows(revisions, 1000):
        pass
    deletions = [row for row in rows.read(0) if row.deleted]
    assert all(row.revision == revisions.compacted for row in deletions), "watchers need these"
    assert len(rows) - len(deletions) == len(states[revisions.revision])


def test_forgetting_the_revisions_of_one_key_moves_each_a_bounded_number_of_times():
    class Counting(list):
        moved = 0

        def __delitem__(self, where):
            Counting.moved += len(self)
            super().__delitem__(where)

    stamps = [stamp_of(revision, revision) for revision in range(2, 2002)]
    item = Item(b"k", stamps[-1], Counting(stamps[:-1]))
    for old, new in itertools.pairwise(stamps):
        older = item.older
        assert item.forget(new) == [old]
        assert (item.oldest, item.before(new)) == (new, ABSENT)
        if item.older and item.older is not older:
            Counting.moved += len(item.older)
            item.older = Counting(item.older)
    assert Counting.moved <= 2 * len(stamps)


def overwritten(rows, keys, times):
    """Returns a store in which each key was put `times` times, a second apart, and compacted."""
    revisions = Revisions(rows)
    for _ in range(times):
        for key in keys:
            revisions.at += 10**9
            revisions.put(key, bytes(780), 0)
            revisions.commit()
    revisions.compact(revisions.revision)
    return revisions


def sweep_all(revisions, rules):
    while sweep_rows(revisions, 3, rules, revisions.at):
        pass
    return [row.revision for row in revisions.rows.read(0)]


def test_a_sweep_reads_no_row_and_stays_within_its_limit(monkeypatch):
    rows = MemoryRows()
    revisions = overwritten(rows, [b"k"], 20)
    for method in ("kv", "row", "read", "summaries"):
        monkeypatch.delattr(MemoryRows, method)
    assert sweep_rows(revisions, 4)
    assert 16 <= len(rows) < 20


@pytest.mark.parametrize(
    ("rules", "remaining", "start"),
    [
        (HistoryRules(10**6, 10**12), [2, 3, 4, 5, 6, 7], 0),
        (HistoryRules(2000, 10**12), [4, 5, 6, 7], 5),
        (HistoryRules(10**6, 25 * 10**8), [3, 4, 5, 6, 7], 4),
        (HistoryRules(10**6, 10**12, excluded=(b"a",)), [3, 5, 6, 7], 0),
        (HistoryRules(10**6, 10**12, purges=[Purge(b"b", 0, 5, 0)]), [2, 4, 5, 6, 7], 0),
        (HistoryRules(), [6, 7], 7),
    ],
)
def test_compacted_rows_stay_as_history_but_leave_the_quota(rules, remaining, start):
    revisions = overwritten(MemoryRows(), [b"a", b"b"], 3)
    assert sweep_all(revisions, rules) == remaining
    assert revisions.obsolete.history_start == start
    assert revisions.size == sum(row.size for row in rows_since(revisions, 6))


@pytest.mark.parametrize(
    ("limits", "hours", "kept"),
    [
        (DeletionLimits(10**6, 10**6), 23, [2, 3, 4]),
        (DeletionLimits(10**6, 10**6), 25, []),
        (DeletionLimits(2000, 10**6), 0, [3, 4]),
        (DeletionLimits(10**6, 600), 0, [4]),
        (DeletionLimits(), 0, []),
    ],
)
def test_deleted_values_have_limits_of_their_own(limits, hours, kept):
    revisions = overwritten(MemoryRows(), [b"a", b"b", b"c"], 1)
    revisions.delete(revisions.live_in_range(b"a", b"d"))
    revisions.commit()
    revisions.at += hours * 3600 * 10**9
    for _ in range(5):
        revisions.put(b"other", bytes(780), 0)
        revisions.commit()
    revisions.compact(revisions.revision)
    remaining = sweep_all(revisions, HistoryRules(2000, 10**18, deletions=limits))
    assert [revision for revision in remaining if revision < 5] == kept
    assert revisions.obsolete.deletion_gaps.last_below(b"") == (0 if len(kept) == 3 else 5)


@pytest.mark.parametrize("seed", first_in_smoke(range(20)))
def test_no_deleted_key_is_missing_without_a_gap_and_all_expire(seed):
    rng = random.Random(seed)
    revisions = Revisions(MemoryRows())
    rules = HistoryRules(500, 10**12, deletions=DeletionLimits(rng.choice((0, 50, 300)), 10**6))
    deleted_at = {}
    for _ in range(200):
        key = b"/".join(rng.choices((b"", b"x", b"1"), k=rng.randrange(1, 4))) + b"k"
        if item := revisions.get_live(key):
            revisions.delete([item])
            deleted_at[key] = revisions.current
        else:
            revisions.put(key, bytes(rng.randrange(20)), 0)
        revisions.commit()
        if rng.random() < 0.3:
            revisions.compact(revisions.revision)
        sweep_rows(revisions, rng.randrange(10), rules)
        gaps = revisions.obsolete.deletion_gaps
        for key, revision in deleted_at.items():
            if not revisions.get(key):
                assert all(gaps.last_below(key[:end]) >= revision for end in range(len(key)))
    while sweep_rows(revisions, 10, rules, now=10**13):
        pass
    assert revisions.obsolete.retained_bytes == revisions.obsolete.unswept_memory_bytes == 0


@pytest.mark.parametrize("seed", first_in_smoke(range(10)))
def test_the_sums_of_live_and_old_data_are_exact_also_after_a_load(seed):
    rng = random.Random(seed)
    revisions = Revisions(MemoryRows())
    rules = HistoryRules(1000, 10**18, deletions=DeletionLimits(200, 10**6))
    for _ in range(100):
        for key in rng.choices((b"a", b"bb", b"ccc", b"dddd"), k=2):
            if rng.random() < 0.4:
                revisions.delete(revisions.live_in_range(key, b""))
            else:
                revisions.put(key, bytes(rng.randrange(50)), 0)
        if revisions.commit() and rng.random() < 0.2:
            revisions.compact(revisions.revision)
        sweep_rows(revisions, 5, rules)
        live = {item.key: revisions.newest(item) for item in revisions.live_in_range(b"a", b"z")}
        if rng.random() < 0.1:
            state = revisions.state()
            revisions = Revisions(revisions.rows)
            revisions.revision, revisions.compacted, revisions.next_number = state
            load_index(revisions, lambda *_: None)
        assert revisions.live_keys == (len(live), sum(map(len, live)))
        deleted = [key for key, _ in changed_since(revisions, b"", None, 0) if key not in live]
        assert revisions.deleted_keys == (len(deleted), sum(map(len, deleted)))
        assert revisions.size - revisions.obsolete.readable_bytes == sum(map(len, live.values()))
        obsolete = revisions.obsolete
        deletions = [row.stamp for row in obsolete.readable() if is_deletion(row.stamp)]
        assert obsolete.deletion_count == len(deletions)
        assert obsolete.deletion_bytes == total_size(deletions)


def test_a_purge_drops_rows_that_were_history_already():
    revisions = overwritten(MemoryRows(), [b"a", b"b"], 3)
    assert sweep_all(revisions, HistoryRules(10**6, 10**12)) == [2, 3, 4, 5, 6, 7]
    purged = HistoryRules(10**6, 10**12, purges=[Purge(b"a", 0, 7, 0)])
    hidden = [
        row.revision for row in rows_since(revisions, 0) if is_hidden(revisions, row, 7, purged)
    ]
    assert hidden == [2, 4]
    assert sweep_all(revisions, purged) == [3, 5, 6, 7]


def test_a_sweep_keeps_the_rows_that_an_open_reader_needs():
    rows = MemoryRows()
    revisions = Revisions(rows)
    for value in (b"1", b"2", b"3"):
        revisions.put(b"k", value, 0)
        revisions.commit()
    reader = revisions.readers.open(3)
    revisions.compact(4)
    assert not sweep_rows(revisions, 500)
    assert [row.revision for row in rows.read(0)] == [3, 4]
    reader.close()
    assert not sweep_rows(revisions, 500)
    assert [row.revision for row in rows.read(0)] == [4]


def test_compacted_and_future_revisions_are_rejected() -> None:
    revisions = Revisions(MemoryRows())
    for value in (b"1", b"2", b"3"):
        revisions.put(b"a", value, 0)
        revisions.commit()
    revisions.compact(3)
    for revision, error in ((2, COMPACTED), (5, FUTURE_REVISION)):
        with pytest.raises(StatusError) as raised:
            revisions.check(revision)
        assert raised.value.status == error
    for revision in (-1, 0, 3, 4):
        revisions.check(revision)


def test_a_write_that_changes_nothing_makes_no_revision() -> None:
    revisions = Revisions(MemoryRows())
    assert revisions.commit() == []
    assert revisions.revision == 1


@pytest.mark.parametrize(
    ("value", "lease"), [(b"", 0), (b"v", 0), (b"", -5), (b"v" * 300, 1 << 40)]
)
def test_the_hand_written_keyvalue_encoding_matches_the_codec(value: bytes, lease: int) -> None:
    kv = encode_kv(b"k" * 200, 3, 1 << 33, 1, value, lease)
    message = KeyValue(
        key=b"k" * 200, create_revision=3, mod_revision=1 << 33, version=1, value=value, lease=lease
    )
    assert kv == encode(message)
    assert fields_of(kv)[:5] == (3, 1 << 33, 1, value, lease)


@pytest.mark.parametrize("seed", first_in_smoke(range(10)))
def test_all_stored_changes_of_a_key_are_returned_newest_first(seed: int) -> None:
    rng = random.Random(seed)
    revisions = Revisions(MemoryRows())
    states: dict[int, State] = {1: {}}
    for _ in range(60):
        state = write(revisions, states[revisions.revision], rng)
        states[revisions.revision] = state
    revisions.compact(rng.randint(2, revisions.revision))
    for key in KEYS:
        readable: list[tuple[int, object]] = []
        for revision in range(2, revisions.revision + 1):
            state = states[revision]
            if state.get(key) != states[revision - 1].get(key):
                readable.append((revision, state.get(key)))
        for limit in (rng.randint(1, revisions.revision + 1), 1 << 62):
            returned = [
                (row.revision, None if row.deleted else fields_of(row.kv)[:4])
                for row in changes_of(revisions, key, limit)
            ]
            assert returned == [change for change in reversed(readable) if change[0] < limit]

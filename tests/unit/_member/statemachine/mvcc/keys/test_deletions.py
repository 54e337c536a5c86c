"""Checks the budget of deleted keys against generated queues and accidents."""

import random
import string

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.tiers import first_in_smoke
from vard_http._member.statemachine.mvcc.keys.key_history import DeletionLimits, HistoryRules
from vard_http._member.statemachine.mvcc.keys.revisions import Revisions

VALUE_BYTES = 1000
ROW_BYTES = 1050


class Store:
    """Has no history but the deleted keys, and compacts and restarts at random."""

    def __init__(self, seed, max_bytes=10**9, restarts=True):
        self._restarts = restarts
        self.rng = random.Random(seed)
        self.revisions = Revisions(MemoryRows())
        self._rules = HistoryRules(1, 10**18, deletions=DeletionLimits(max_bytes, 10**9))
        self._jobs = []

    def write(self, puts=(), deletes=()):
        revisions = self.revisions
        for key in puts:
            revisions.put(key, bytes(VALUE_BYTES), 0)
        revisions.delete([revisions.get_live(key) for key in sorted(deletes)])
        revisions.commit()
        if self.rng.random() < 0.01 and self._restarts:
            state = revisions.state()
            revisions = self.revisions = Revisions(revisions.rows)
            revisions.revision, revisions.compacted, revisions.next_number = state
            revisions.load(lambda *_: None)
        if self.rng.random() < 0.2:
            self.compact()

    def delete(self, keys, step):
        for start in range(0, len(keys), step):
            self.write(deletes=keys[start : start + step])

    def compact(self):
        self.revisions.put(b"clock", b"", 0)
        self.revisions.commit()
        revision = self.revisions.revision - self.rng.randrange(2)
        self.revisions.compact(max(revision, self.revisions.compacted + 1))
        while self.revisions.sweep(self.rng.randint(1, 50), self._rules):
            pass

    def run_queue(self, jobs, backlog, shapes=(b"/%s/log", b"/app/%s", b"%s")):
        for _ in range(jobs):
            name = "".join(self.rng.choices(string.ascii_lowercase, k=8)).encode()
            self._jobs.append(self.rng.choice(shapes) % name)
            self.write(puts=self._jobs[-1:])
            if len(self._jobs) > backlog:
                self.write(deletes=[self._jobs.pop(self.rng.randrange(min(3, len(self._jobs))))])

    def has_last_value(self, key):
        return len(list(self.revisions.changes(key, self.revisions.revision + 1))) >= 2


@pytest.mark.parametrize("seed", first_in_smoke(range(5)))
@pytest.mark.parametrize("backlog", [0, 3, 20])
def test_a_queue_of_any_shape_keeps_five_backlogs_at_most(seed, backlog):
    store = Store(seed)
    store.write(puts=[b"/live/%d" % number for number in range(200)])
    store.run_queue(500, backlog)
    store.compact()
    assert store.revisions.obsolete.protected_bytes <= 5 * (backlog + 1) * ROW_BYTES


@pytest.mark.parametrize("seed", first_in_smoke(range(20)))
def test_an_accident_outlasts_queues_growth_and_restarts(seed):
    store = Store(seed)
    backlog = store.rng.choice((0, 5))
    keys = [b"/app/%03d" % number for number in range(200)]
    store.run_queue(50, backlog)
    store.write(puts=keys)
    step = store.rng.choice((1, 10, len(keys)))
    for start in range(0, len(keys), step):
        store.write(deletes=keys[start : start + step])
        store.run_queue(2, backlog)
    store.write(puts=[b"/growth/%d" % number for number in range(400)])
    store.run_queue(600, backlog)
    assert all(map(store.has_last_value, keys))


@pytest.mark.parametrize("step", first_in_smoke([1, 100]))
@pytest.mark.parametrize("batch", [20, 60, 300])
def test_an_accident_outlasts_a_queue_that_deletes_in_batches(step, batch):
    store = Store(0)
    keys = [b"/app/%03d" % number for number in range(100)]
    store.write(puts=keys)
    store.delete(keys, step)
    for run in range(15):
        jobs = [b"/queue/%d/%03d" % (run, number) for number in range(batch)]
        store.write(puts=jobs)
        store.write(deletes=jobs)
    store.compact()
    assert all(map(store.has_last_value, keys))


def test_keys_that_are_deleted_one_by_one_soon_after_their_undo_outlast_a_queue():
    """The jobs share their directory and live longer. A restart would forget the first lifetime."""
    store = Store(0, restarts=False)
    keys = [b"/app/%03d" % number for number in range(50)]
    for jobs in (400, 0):
        store.write(puts=keys)
        store.run_queue(jobs, backlog=0)
        for key in keys:
            store.write(deletes=[key])
    store.run_queue(300, backlog=35)
    assert all(map(store.has_last_value, keys))


def test_two_accidents_outlast_a_queue():
    store = Store(0)
    accidents = [[b"/%d/%03d" % (count, number) for number in range(count)] for count in (100, 80)]
    for keys in accidents:
        store.write(puts=keys)
        store.write(deletes=keys)
    store.run_queue(300, backlog=0)
    assert all(store.has_last_value(key) for keys in accidents for key in keys)


@pytest.mark.parametrize("step", first_in_smoke([1, 50]))
@pytest.mark.parametrize("max_keys", [60, 1000])
def test_keys_that_are_restored_and_deleted_again_are_kept(max_keys, step):
    store = Store(0, max_bytes=max_keys * ROW_BYTES)
    keys = [b"/app/%03d" % number for number in range(50)]
    for jobs in (800, 200, 50, 0):
        store.write(puts=keys)
        store.run_queue(jobs, backlog=0)
        store.delete(keys, step)
        store.compact()
        store.compact()
        assert all(map(store.has_last_value, keys))


@pytest.mark.parametrize("updates", first_in_smoke([1, 10]))
def test_updates_before_its_deletion_do_not_make_a_key_short_lived(updates):
    store = Store(0)
    keys = [b"/app/%03d" % number for number in range(50)]
    store.write(puts=keys)
    store.run_queue(200, backlog=20)
    for key in keys:
        for _ in range(updates):
            store.write(puts=[key])
        store.write(deletes=[key])
    store.run_queue(600, backlog=20)
    assert all(map(store.has_last_value, keys))


@pytest.mark.parametrize("seed", first_in_smoke(range(20)))
def test_a_queue_pushes_out_no_key_of_another_directory_however_young(seed):
    store = Store(seed)
    rng = store.rng
    backlog = rng.choice((0, 10, 100))
    shapes = [rng.choice((b"/events/%s", b"/app/jobs/%s", b"%s"))]
    keys = [b"/app/%03d" % number for number in range(rng.choice((1, 5, 100)))]
    for _ in range(rng.randint(1, 4)):
        store.write(puts=keys)
        store.run_queue(rng.choice((0, 300)), backlog, shapes)
        store.delete(keys, rng.choice((1, len(keys))))
        store.run_queue(rng.choice((0, 900)), backlog, shapes)
        assert all(map(store.has_last_value, keys))


@pytest.mark.parametrize("step", first_in_smoke([1, 50]))
def test_the_latest_deletion_stays_beside_any_number_of_longer_lived_ones(step):
    store = Store(0)
    for version, jobs in enumerate((400, 400, 400, 400, 400, 0)):
        keys = [b"/app/v%d/%03d" % (version, number) for number in range(50)]
        store.write(puts=keys)
        store.run_queue(jobs, backlog=0)
        store.delete(keys, step)
        store.compact()
        store.compact()
        assert all(map(store.has_last_value, keys))


@pytest.mark.parametrize("recreated", [10, 50])
def test_the_original_values_outlast_a_second_deletion_and_a_queue(recreated):
    store = Store(0)
    keys = [b"/app/%03d" % number for number in range(50)]
    for part in keys, keys[:recreated]:
        store.write(puts=part)
        store.write(deletes=part)
    store.run_queue(400, backlog=0)
    assert {store.revisions.oldest(key) for key in keys} == {2}

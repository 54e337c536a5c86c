"""These tests check that the log can be replayed onto the v3 store after any SQLite transaction.

Random writes and compactions run on the real storage, with slices of a few rows. After every
transaction a copy of the database is opened, the log is replayed, and the result is compared with a
model that is independent of the row format.
"""

import random
from contextlib import contextmanager

import pytest

from tests.unit.storage.in_memory import (
    MemoryDatabase,
    discard_unwritten_rows_immediately,
    use_tiny_slices,
)
from vard_http.storage.revisions import SqliteRevisions
from vard_http.storage.worker import Worker
from vard_http.v3.mvcc.apply import V3Applier
from vard_http.v3.mvcc.commands import KIND_V3, encode_command
from vard_http.v3.mvcc.keyvalue import fields_of, key_of
from vard_http.v3.pb import messages as pb

KEYS = [b"a", b"b", b"c", b"d", b"e"]
SEEDS = 40
WRITES = 60


class Model:
    """Holds the keys of every revision, each as (created, modified, version, value, lease)."""

    def __init__(self):
        self.states = {1: {}}
        self.leases = set()
        self.compacted = 0

    @property
    def revision(self):
        return len(self.states)

    def write(self, puts=(), deleted=()):
        before = self.states[self.revision]
        revision = self.revision + 1
        state = {key: fields for key, fields in before.items() if key not in deleted}
        for put in puts:
            created, _, version, _, _ = state.get(put.key, (revision, 0, 0, b"", 0))
            state[put.key] = (created, revision, version + 1, put.value, put.lease)
        if state != before:
            self.states[revision] = state

    def random_request(self, rng):
        """Generates a request that will succeed, and applies it to the model."""
        roll = rng.random()
        if roll < 0.5:
            put = self._put(rng.choice(KEYS), rng)
            self.write(puts=[put])
            return put
        if roll < 0.62:
            first, end = sorted(rng.sample([*KEYS, b"z"], 2))
            self.write(deleted=[key for key in KEYS if first <= key < end])
            return pb.DeleteRangeRequest(key=first, range_end=end)
        if roll < 0.75:
            return self._txn(rng)
        if roll < 0.86 and self.compacted < self.revision:
            oldest = max(self.compacted + 1, self.revision - 3)
            self.compacted = rng.randint(oldest, self.revision)
            return pb.CompactionRequest(revision=self.compacted)
        return self._grant_or_revoke(rng.randint(1, 2))

    def _put(self, key, rng):
        lease = rng.choice([0, *sorted(self.leases)])
        return pb.PutRequest(key=key, value=rng.randbytes(rng.choice((1, 40))), lease=lease)

    def _txn(self, rng):
        deleted, *written = rng.sample(KEYS, 3)
        puts = [self._put(key, rng) for key in written]
        self.write(puts, [deleted])
        delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=deleted))
        return pb.TxnRequest(success=[delete, *(pb.RequestOp(request_put=put) for put in puts)])

    def _grant_or_revoke(self, lease):
        self.leases ^= {lease}
        if lease in self.leases:
            return pb.LeaseGrantRequest(ID=lease, TTL=60)
        state = self.states[self.revision]
        self.write(deleted=[key for key, fields in state.items() if fields[-1] == lease])
        return pb.LeaseRevokeRequest(ID=lease)

    def check(self, store):
        """Asserts that the store's keys, events and leases match the model."""
        revisions = store.revisions
        assert revisions.revision == self.revision
        for revision in range(max(1, self.compacted), self.revision + 1):
            kvs = revisions.kvs(revisions.stamps_at(b"", None, revision, 100)[0])
            assert {key_of(kv): fields_of(kv)[:5] for kv in kvs} == self.states[revision]
            before = self.states.get(revision - 1, {})
            after = self.states[revision]
            events = {row.key for row in revisions.since(revision) if row.revision == revision}
            assert events == {key for key in KEYS if before.get(key) != after.get(key)}
        newest = self.states[self.revision]
        assert {lease.id: lease.keys for lease in store.leases} == {
            lease: {key for key, fields in newest.items() if fields[-1] == lease}
            for lease in self.leases
        }


class CopyingDatabase(MemoryDatabase):
    """Keeps a copy of the database as each transaction has left it."""

    def __init__(self, image, copies):
        super().__init__(image)
        self._copies = copies

    @contextmanager
    def transaction(self, size=0):
        with super().transaction(size) as connection:
            yield connection
        self._copies.append(self.image())


def start(database, log):
    """Opens the store in `database` and replays the log."""
    rows = SqliteRevisions(database, 1000, Worker())
    applier = V3Applier(rows)
    for index, command in enumerate(log, 1):
        while applier.apply(index, KIND_V3, command) is None:
            pass
    return applier, rows


def run(seed, monkeypatch):
    """Runs one random workload and checks a restart after each transaction."""
    rng = random.Random(seed)
    use_tiny_slices(monkeypatch, rng)
    model = Model()
    log = []
    copies = []
    applier, rows = start(CopyingDatabase(None, copies), log)
    while len(log) < WRITES:
        log.append(encode_command(model.random_request(rng), len(log), ""))
        while applier.apply(len(log), KIND_V3, log[-1]) is None:
            pass
        for _ in range(rng.choice((0, 0, 1, 3))):
            rng.choice((applier.sweep, applier.sweep, rows.write_slice))()
        images = copies.copy()
        copies.clear()
        for image in images:
            model.check(start(MemoryDatabase(image), log)[0].store)
        if images and rng.random() < 0.1:
            # Continue from the crashed copy, so that crashes accumulate.
            applier, rows = start(CopyingDatabase(images[-1], copies), log)
    while applier.sweep() or rows.pending_drops:
        rows.write_slice()
        model.check(start(MemoryDatabase(copies.pop()), log)[0].store)
    model.check(applier.store)
    return model, rows


@pytest.mark.parametrize("seed", range(SEEDS))
def test_the_log_can_be_replayed_after_every_transaction(seed, monkeypatch):
    model, rows = run(seed, monkeypatch)
    compacted = [row for row in rows.read(0) if row.revision < model.compacted]
    live = model.states.get(model.compacted, {})
    assert all(live[row.key][1] == row.revision for row in compacted), "garbage is left"
    assert rows.size == sum(len(row.kv) for row in rows.read(0))


def test_the_check_detects_a_deletion_row_dropped_before_its_older_rows(monkeypatch):
    def run_all():
        for seed in range(SEEDS):
            run(seed, monkeypatch)

    discard_unwritten_rows_immediately(monkeypatch)
    with pytest.raises(AssertionError):
        run_all()

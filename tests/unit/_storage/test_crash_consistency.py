"""Checks that the log can be replayed onto the v3 store after any SQLite transaction.

Random writes and compactions run on the real storage, with slices of a few rows. After every
transaction a copy of the database is opened, its log is replayed, and the result is compared with a
model that is independent of the row format. Every large value must also have exactly the owners
that the database records.
"""

import random
from collections import Counter
from contextlib import contextmanager

import pytest
from msgspec import msgpack

from tests.harness.in_process.database import (
    MemoryDatabase,
    discard_unwritten_rows_immediately,
    use_tiny_slices,
)
from tests.harness.tiers import first_in_smoke
from vard_http._protobuf import messages as pb
from vard_http._statemachine.mvcc.keys.keyvalue import fields_of, key_of
from vard_http._statemachine.mvcc.keys.obsolete import ROW_OVERHEAD_BYTES
from vard_http._statemachine.mvcc.keys.past import rows_since
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.log.batches import (
    KIND_BATCH,
    WRITE_TYPES,
    encode_batch,
    encode_write,
)
from vard_http._statemachine.mvcc.log.commands import KIND_V3, encode_command
from vard_http._storage import values
from vard_http._storage.durable import INSERT_HARD_STATE, hard_state_row
from vard_http._storage.history.store import SqliteKeyHistory
from vard_http._storage.log import LogTable
from vard_http._storage.revisions import SqliteRevisions
from vard_http.raft import NORMAL, Entry, HardState

KEYS = [b"a", b"b", b"c", b"d", b"e"]
SEEDS = 20
WRITES = 50
NOTHING = encode_command(pb.TxnRequest(), 0, "")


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
        return pb.PutRequest(
            key=key,
            value=rng.choice((b"v" * 300, rng.randbytes(rng.choice((1, 40, 300))))),
            lease=lease,
        )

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
        assert revisions.size >= sum(
            len(fields[3]) for fields in self.states[self.revision].values()
        )
        assert revisions.revision == self.revision
        rows = list(rows_since(revisions, self.compacted))
        for revision in range(max(1, self.compacted), self.revision + 1):
            kvs = map(revisions.kv, revisions.stamps_at(b"", None, revision, 100)[0])
            assert {key_of(kv): fields_of(kv)[:5] for kv in kvs} == self.states[revision]
            before = self.states.get(revision - 1, {})
            after = self.states[revision]
            events = {row.key for row in rows if row.revision == revision}
            assert events == {key for key in KEYS if before.get(key) != after.get(key)}
        newest = self.states[self.revision]
        assert {lease.id: lease.keys for lease in store.leases} == {
            lease: {key for key, fields in newest.items() if fields[-1] == lease}
            for lease in self.leases
        }


class CopyingDatabase(MemoryDatabase):
    """Keeps a copy of the database as each transaction has left it."""

    slow_disk_factor = 1

    def __init__(self, image, copies):
        super().__init__(image)
        self._copies = copies

    @contextmanager
    def transaction(self, size=0):
        with super().transaction(size) as connection:
            yield connection
        self._copies.append(self.image())


class Member:
    """Runs the log table and the v3 store on a database, starting with a replay of its log."""

    def __init__(self, database, history_bytes):
        self.database = database
        self.values = values.LargeValues(database)
        history = SqliteKeyHistory(database)
        history.set_limits(history_bytes, 10**18)
        history.set_excluded([b"a"])
        self.rows = SqliteRevisions(database, 1000, self.values, history)
        self.applier = V3Applier(self.rows, history)
        applied = self.applier.store.applied
        self.log = LogTable(database, self.rows, self.values, applied)
        for entry in self.log.read(0):
            self.apply(entry)

    def apply(self, entry):
        kind = KIND_BATCH if entry.term == 2 else KIND_V3
        while self.applier.apply(entry.index, kind, entry.data) is None:
            pass

    def append(self, request):
        """Appends the entry of a request, whose term stands for its kind, and returns it."""
        index = self.log.last_index + 1
        if type(request) in WRITE_TYPES:
            body = encode_batch([encode_write(request, "client", "")], index)
            entry = Entry(index, 2, NORMAL, body)
        else:
            entry = Entry(index, 1, NORMAL, encode_command(request, index, ""))
        self.log.append([entry], None)
        return entry

    def replace_an_entry(self):
        """Appends a put that the next entry replaces, as a new leader's does."""
        self.append(pb.PutRequest(key=b"lost", value=b"v" * 300))
        self.log.append([Entry(self.log.last_index, 1, NORMAL, NOTHING)], None)
        self.apply(Entry(self.log.last_index, 1, NORMAL, NOTHING))

    def compact_log(self):
        """Deletes entries that the rows on disk cover, as after a snapshot."""
        stored = V3Applier(SqliteRevisions(MemoryDatabase(self.database.image()), 0))
        self.log.compact(stored.store.applied, 3)

    def check_owners(self):
        """Asserts that each large value is referred to once, or twice if it is marked as shared."""
        query = self.database.query
        in_rows = [row.value_id for row in self.rows.summaries(0) if row.value_id]
        references = query("SELECT value_references FROM log WHERE value_bytes")
        in_log = [id for (encoded,) in references for _, _, id in msgpack.decode(encoded)]
        recorded = query("SELECT id FROM value UNION ALL SELECT id FROM shared_value")
        assert Counter(in_rows + in_log) == Counter(id for (id,) in recorded)


def run(seed, monkeypatch):
    """Runs one random workload and checks a restart after each transaction."""
    rng = random.Random(seed)
    use_tiny_slices(monkeypatch, rng)
    history_bytes = rng.choice((0, 2000))
    model = Model()
    copies = []
    empty = MemoryDatabase()
    empty.query(INSERT_HARD_STATE, hard_state_row(HardState()))
    member = Member(CopyingDatabase(empty.image(), copies), history_bytes)

    def check_copies():
        for image in copies:
            restarted = Member(MemoryDatabase(image), history_bytes)
            model.check(restarted.applier.store)
            restarted.check_owners()
        copies.clear()

    for _ in range(WRITES):
        check_copies()
        request = model.random_request(rng)
        member.apply(member.append(request))
        if isinstance(request, pb.CompactionRequest) and rng.random() < 0.6:
            # This reaches rows that are not written yet.
            while member.applier.sweep():
                pass
        sweep = member.applier.sweep
        steps = (sweep, sweep, member.rows.write_slice, member.rows.clean_up, member.compact_log)
        for _ in range(rng.choice((0, 0, 1, 4))):
            rng.choice(steps)()
        check_copies()
        if rng.random() < 0.1:
            member.replace_an_entry()
            # The first copy still has the entry, which a restart would apply only if committed.
            del copies[0]
        if rng.random() < 0.1:
            # Continue from the crashed copy, so that crashes accumulate.
            member = Member(CopyingDatabase(member.database.image(), copies), history_bytes)
    while member.applier.sweep() or member.rows.pending_drops:
        member.rows.clean_up()
    check_copies()
    model.check(member.applier.store)
    return model, member


@pytest.mark.parametrize("seed", first_in_smoke(range(SEEDS)))
def test_the_log_can_be_replayed_after_every_transaction(seed, monkeypatch):
    model, member = run(seed, monkeypatch)
    revisions = member.applier.store.revisions
    rows = list(member.rows.read(0))
    live = model.states.get(model.compacted, {})
    compacted = [row for row in rows if row.revision < model.compacted]
    history = [row for row in compacted if live.get(row.key, (0, 0))[1] != row.revision]
    assert all(row.key != b"a" for row in history), "an excluded key has history"
    history_bytes = sum(row.size + ROW_OVERHEAD_BYTES for row in history)
    assert history_bytes == revisions.obsolete.retained_bytes
    assert history_bytes <= member.applier.history_rules.max_row_bytes
    assert revisions.size == sum(row.size for row in rows if row not in history)


@pytest.mark.ci
def test_the_check_detects_a_deletion_row_dropped_before_its_older_rows(monkeypatch):
    def run_all():
        for seed in range(SEEDS):
            run(seed, monkeypatch)

    discard_unwritten_rows_immediately(monkeypatch)
    with pytest.raises(AssertionError):
        run_all()

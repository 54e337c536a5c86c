"""Each fast path gives what the general code gives, or members of two versions would diverge."""

import random
from unittest.mock import Mock

import pytest

from tests.harness.tiers import first_in_smoke
from tests.unit._member.statemachine.mvcc.log.test_batches import WatchedMember, random_request
from tests.unit._member.statemachine.mvcc.rows import MemoryRows
from tests.unit._member.statemachine.mvcc.support import batch_of
from vard_http._base.pb import messages as pb
from vard_http._member.statemachine.mvcc import store, validation
from vard_http._member.statemachine.mvcc.errors import StatusError
from vard_http._member.statemachine.mvcc.keys.revisions import Revisions

KEYS = (b"a", b"b", b"c", b"d")


def rarely(rng, value, default):
    return value if rng.random() < 0.1 else default


def random_operation(rng):
    key = rng.choice(KEYS)
    end = rarely(rng, b"d", b"")
    flag = rng.random() < 0.5
    put = pb.PutRequest(key, rng.randbytes(2), rarely(rng, rng.randrange(3), 0), prev_kv=flag)
    put = rarely(rng, pb.PutRequest(key, ignore_value=flag, ignore_lease=not flag), put)
    read = pb.RangeRequest(key, end, revision=rarely(rng, rng.randint(-1, 99), 0), keys_only=flag)
    operations = (
        pb.RequestOp(request_put=put),
        pb.RequestOp(request_range=read),
        pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key, end, prev_kv=flag)),
    )
    operation = rng.choice(operations)
    return rarely(rng, pb.RequestOp(request_txn=pb.TxnRequest(success=[operation])), operation)


def random_txn(rng):
    """Includes a target and an operator that are outside their enums."""
    fields = ("version", "create_revision", "mod_revision", "lease")
    compares = [
        pb.Compare(
            result=rng.randrange(5),
            target=rng.randrange(6),
            key=rng.choice(KEYS),
            **{rng.choice(fields): rng.randrange(3)},
        )
        for _ in range(rng.randrange(3))
    ]
    branches = [[random_operation(rng) for _ in range(rng.randrange(4))] for _ in range(2)]
    return pb.TxnRequest(compares, *branches)


def is_valid(request):
    try:
        validation.check_txn(request)
    except StatusError:
        return False
    return True


def test_conflicts_within_a_txn_are_found_alike(monkeypatch):
    requests = [random_txn(random.Random(seed)) for seed in range(2000)]
    verdicts = [*map(is_valid, requests)]
    monkeypatch.setattr(validation, "_may_conflict", lambda _: True)
    assert verdicts == [*map(is_valid, requests)]
    assert set(verdicts) == {True, False}


@pytest.mark.parametrize("seed", first_in_smoke(range(5)))
def test_simple_txns_have_the_same_responses_rows_and_events(seed, monkeypatch):
    rng = random.Random(seed)
    txns = filter(is_valid, (random_txn(rng) for _ in range(400)))
    batches = [batch_of(txn, random_request(rng)) for txn in txns]

    def run():
        member = WatchedMember()
        return [member.apply_batch(batch) for batch in batches], member.state()

    fast = run()
    monkeypatch.setattr(store, "decide_simple", lambda *_: None)
    assert fast == run()


@pytest.mark.parametrize("max_rows", [1, 3, 40])
def test_the_start_of_a_watch_is_found_wherever_it_is_guessed(max_rows):
    rng = random.Random(max_rows)
    revisions = Revisions(MemoryRows())
    rows = []
    for _ in range(100):
        for _ in range(rng.randint(1, max_rows)):
            revisions.put(rng.randbytes(4), b"", 0)
        rows += revisions.commit()
    revisions.rows.summaries = probes = Mock(wraps=revisions.rows.summaries)
    for start in range(revisions.revision + 3):
        probes.reset_mock()
        assert [*revisions.since(start)] == [row for row in rows if row.revision >= start]
        if max_rows == 1 and 2 <= start <= revisions.revision:
            assert probes.call_count <= 2


def test_a_wrong_clock_at_the_oldest_row_does_not_hide_the_times_of_the_others():
    revisions = Revisions(MemoryRows())
    for at in (10**18, *range(3, 100)):
        revisions.at = at
        revisions.put(b"%d" % at, b"", 0)
        revisions.commit()
    assert [revisions.revision_at(at) for at in range(5, 100)] == [*range(5, 100)]

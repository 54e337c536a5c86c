"""Each fast path gives what the general code gives, or members of two versions would diverge."""

import random
from unittest.mock import Mock

import pytest

from tests.harness.in_process.v3_rows import MemoryRows
from tests.harness.in_process.v3_store import batch_of
from tests.harness.tiers import first_in_smoke
from tests.unit._statemachine.mvcc.random_requests import (
    WatchedMember,
    is_valid,
    random_request,
    random_txn,
)
from vard_http._statemachine.mvcc import store, validation
from vard_http._statemachine.mvcc.keys.past import rows_since
from vard_http._statemachine.mvcc.keys.revisions import Revisions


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
        assert [*rows_since(revisions, start)] == [row for row in rows if row.revision >= start]
        if max_rows == 1 and 2 <= start <= revisions.revision:
            assert probes.call_count <= 2

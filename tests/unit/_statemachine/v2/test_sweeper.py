"""Checks that the incremental cleanup of deleted directories is unobservable."""

from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.harness.in_process.v2_snapshots import dump
from tests.harness.in_process.v2_store import NOW, SECOND, commands, run, swept
from vard_http._statemachine.v2 import Command, Store
from vard_http._statemachine.v2.store import NODES_PER_SWEEP
from vard_http._statemachine.v2.tree import NODE_BYTES

EMPTY = Store().size


@pytest.mark.parametrize("key", [b"/1/d/%d", b"/1/d/%d/k"])
def test_a_sweep_frees_a_bounded_number_of_nodes(key: bytes) -> None:
    store = Store()
    for number in range(2 * NODES_PER_SWEEP):
        store.set(key % number, b"v", expires=NOW + SECOND, now=NOW)
    sizes = [store.size]
    store.delete(b"/1/d", recursive=True, now=NOW)
    sizes.append(store.size)
    while store.sweep():
        sizes.append(store.size)
    max_bytes = NODES_PER_SWEEP * (NODE_BYTES + len(b"9999v"))
    assert all(before - after <= max_bytes for before, after in pairwise(sizes))
    assert store.size == EMPTY
    assert not store.has_ttl


@settings(deadline=None)
@given(st.lists(commands), st.data())
def test_the_timing_of_sweeps_does_not_affect_the_content(
    steps: list[Command], data: st.DataObject
) -> None:
    store = Store()
    unswept = Store()
    for step in steps:
        run(store, [step])
        run(unswept, [step])
        store._sweeper.sweep(data.draw(st.integers(0, 2)))
    assert list(dump(store)) == list(dump(unswept))
    assert swept(store).size == swept(unswept).size


def test_a_sweep_leaves_an_earlier_snapshot_intact() -> None:
    store = Store()
    for number in range(10):
        store.set(b"/1/d/%d/k" % number, b"v", now=NOW)
    before = list(dump(store))
    chunks = dump(store)
    store.set(b"/1/d/0/k", b"other", now=NOW)
    store.delete(b"/1/d", recursive=True, now=NOW)
    swept(store)
    assert list(chunks) == before

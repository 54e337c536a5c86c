"""What a removed directory held goes a little at a time, and nobody sees a difference."""

from __future__ import annotations

from itertools import pairwise

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.harness.stores import dump
from tests.unit.v2.store.support import NOW, SECOND, commands, run, swept
from vard_http.v2.store import Command, Store
from vard_http.v2.store.store import NODES_PER_SWEEP
from vard_http.v2.store.tree import NODE_BYTES

EMPTY = Store().size


@pytest.mark.parametrize("key", [b"/1/d/%d", b"/1/d/%d/k"])
def test_a_sweep_takes_so_many_nodes_apart_and_no_more(key: bytes) -> None:
    store = Store()
    for number in range(2 * NODES_PER_SWEEP):
        store.set(key % number, b"v", expires=NOW + SECOND, now=NOW)
    sizes = [store.size]
    store.delete(b"/1/d", recursive=True, now=NOW)
    sizes.append(store.size)
    while store.sweep():
        sizes.append(store.size)
    most = NODES_PER_SWEEP * (NODE_BYTES + len(b"9999v"))
    assert all(before - after <= most for before, after in pairwise(sizes))
    assert store.size == EMPTY
    assert not store.has_ttl


@settings(deadline=None)
@given(st.lists(commands), st.data())
def test_when_it_is_swept_makes_no_difference(steps: list[Command], data: st.DataObject) -> None:
    store, never = Store(), Store()
    for step in steps:
        run(store, [step])
        run(never, [step])
        store._sweeper.sweep(data.draw(st.integers(0, 2)))
    assert list(dump(store)) == list(dump(never))
    assert swept(store).size == swept(never).size


def test_what_was_frozen_before_it_was_removed_stays_whole() -> None:
    store = Store()
    for number in range(10):
        store.set(b"/1/d/%d/k" % number, b"v", now=NOW)
    before = list(dump(store))
    chunks = dump(store)
    store.set(b"/1/d/0/k", b"other", now=NOW)
    store.delete(b"/1/d", recursive=True, now=NOW)
    swept(store)
    assert list(chunks) == before

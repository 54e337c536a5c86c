"""Checks that a listing shows one moment, and holds only what is replaced in its own directory."""

import json
import random
from contextlib import suppress

import pytest

from tests.harness.in_process.v2_store import NOW, SECOND
from tests.harness.tiers import first_in_smoke
from vard_http._statemachine.v2 import Directory, Store, StoreError
from vard_http._statemachine.v2 import listing as listing_module
from vard_http._statemachine.v2.listing import ListingRenderer
from vard_http._statemachine.v2.retained import RetainedMemory
from vard_http._statemachine.v2.snapshot import encode_store_snapshot
from vard_http._statemachine.v2.tree import NODE_BYTES

NAMES = [b"a", b"b", b"c", b"d", b"e", b"_hidden"]


def draw_path(rng, max_depth=4):
    return b"/".join([b"/1", *rng.choices(NAMES, k=rng.randint(1, max_depth))])


def change(store, rng):
    """Makes any kind of change, including those that only a snapshot or a sweep makes."""
    path = draw_path(rng)
    value = rng.randbytes(4).hex().encode()
    expires = rng.choice([None, NOW + rng.randint(1, 50) * SECOND])
    changes = [
        (10, lambda: store.set(path, value, expires=expires, now=NOW)),
        (10, lambda: store.overwrite(path, value, expires, NOW)),
        (3, lambda: store.set(path, b"", directory=True, expires=expires, now=NOW)),
        (2, lambda: store.create(path, value, in_order=True, now=NOW)),
        (3, lambda: store.update(path, b"", expires, refresh=rng.random() < 0.5, now=NOW)),
        (3, lambda: store.delete(path, recursive=True, now=NOW)),
        (0.3, lambda: store.delete_expired(NOW + 3 * SECOND)),
        (1, store.freeze),
        (3, store.sweep),
        (0.1, lambda: store.restore(encode_store_snapshot(store.freeze()))),
    ]
    weights, functions = zip(*changes, strict=True)
    with suppress(StoreError):
        rng.choices(functions, weights)[0]()


def in_any_order(body):
    def sort_nodes(node):
        node.get("nodes", []).sort(key=lambda child: child["key"])
        return node

    return json.loads(body, object_hook=sort_nodes)


@pytest.mark.parametrize("seed", first_in_smoke(range(10)))
def test_listings_show_their_own_moment_whatever_is_written_between_slices(seed, monkeypatch):
    monkeypatch.setattr(listing_module, "_FILES_PER_SLICE", 2)
    monkeypatch.setattr(listing_module, "_NAMES_PER_SORT", 3)
    rng = random.Random(seed)
    store = Store()
    retained = RetainedMemory()
    in_progress = []
    compared = 0
    for _ in range(4000):
        change(store, rng)
        path = rng.choice([b"/1", draw_path(rng, 2)])
        if rng.random() < 0.1 and isinstance(store.peek(path), Directory):
            listing = store.get(path, rng.random() < 0.7, rng.random() < 0.5, now=NOW)
            in_progress.append((listing, ListingRenderer(listing, retained), listing.to_json(), []))
        for each in list(in_progress):
            listing, renderer, expected, parts = each
            if rng.random() < 0.5:
                parts.append(renderer.render_slice())
            if renderer.is_complete:
                renderer.close()
                in_progress.remove(each)
                normalize = bytes if listing.ordered else in_any_order
                assert normalize(b"".join(parts)) == normalize(expected)
                compared += 1
    assert compared > 100
    for _, renderer, _, _ in in_progress:
        renderer.close()
    assert retained.size == 0


@pytest.mark.parametrize("seed", first_in_smoke(range(5)))
def test_a_directory_with_the_same_version_has_the_same_listing(seed):
    rng = random.Random(seed)
    store = Store()
    seen = {}
    repeated = 0
    for _ in range(3000):
        change(store, rng)
        path = draw_path(rng, 2)
        if isinstance(store.peek(path), Directory):
            listing = store.get(path, True, now=NOW)
            repeated += listing.version in seen
            assert seen.setdefault(listing.version, listing.to_json()) == listing.to_json()
    assert repeated > 100


def test_repeated_overwrites_change_the_version_and_are_preserved():
    store = Store()
    for value in (b"1", b"2", b"3"):
        store.overwrite(b"/1/d/k", value, None, NOW)
    version = store.get(b"/1", now=NOW).version
    store.overwrite(b"/1/d/k", b"4", None, NOW)
    assert store.get(b"/1", now=NOW).version is not version
    store.overwrite(b"/1/d/k", b"5", None, NOW)
    renderer = ListingRenderer(store.get(b"/1/d", now=NOW))
    store.overwrite(b"/1/d/k", b"6", None, NOW)
    assert b'"value":"5"' in renderer.render_slice()


def test_a_listing_holds_each_replaced_key_of_its_directory_once_and_copies_nothing():
    store = Store()
    for path in (b"/1/listed/k", b"/1/listed/below/k", b"/1/other/k"):
        store.set(path, bytes(10_000), now=NOW)
    other = store.peek(b"/1/other")
    view = ListingRenderer(store.get(b"/1/listed", now=NOW)).view
    store.set(b"/1/other/k", b"", now=NOW)
    assert (view.held_bytes, store.peek(b"/1/other") is other) == (0, True)
    store.set(b"/1/listed/below/k", b"", now=NOW)
    for _ in range(5):
        store.set(b"/1/listed/k", bytes(10_000), now=NOW)
    assert 10_000 < view.held_bytes < 10_000 + 3 * NODE_BYTES
    store.delete(b"/1/listed", recursive=True, now=NOW)
    assert view.held_bytes > 20_000


def test_views_of_nested_directories_count_each_key_once_until_its_last_view_closes():
    store = Store()
    for path in (b"/1/d/k", b"/1/d/a/k", b"/1/d/b/k"):
        store.set(path, bytes(10_000), now=NOW)
    retained = RetainedMemory()
    paths = (b"/1", b"/1/d", b"/1/d/a", b"/1/d/b")
    renderers = [ListingRenderer(store.get(path, True, now=NOW), retained) for path in paths]
    store.set(b"/1/d/a/k", b"", now=NOW)
    store.delete(b"/1/d", recursive=True, now=NOW)
    values = []
    for renderer in renderers:
        values.append(retained.size // 10_000)
        renderer.close()
    assert (values, retained.size) == ([3, 3, 2, 1], 0)


@pytest.mark.parametrize("listed", [b"/1", b"/1/d"])
def test_the_deletion_of_a_directory_walks_it_no_more_often_for_many_views(listed):
    class Children(dict):
        walks = 0

        def values(self):
            self.walks += 1
            return super().values()

    def count_walks(views):
        store = Store()
        store.set(b"/1/d/k", b"", now=NOW)
        directory = store.peek(b"/1/d")
        directory.children = Children(directory.children)
        retained = RetainedMemory()
        for _ in range(views):
            ListingRenderer(store.get(listed, True, now=NOW), retained)
        store.delete(b"/1/d", recursive=True, now=NOW)
        return directory.children.walks

    assert count_walks(views=10) == count_walks(views=1)

"""Checks that the tree forgets the directories of earlier overwrites when it has to."""

from contextlib import suppress
from random import Random

from tests.harness.in_process.v2_store import NOW, SECOND
from vard_http._statemachine.v2 import Store, StoreError
from vard_http._statemachine.v2.tree import Tree, earliest, expiry, new_root, walk


def test_a_frozen_directory_is_shared() -> None:
    tree = Tree(new_root())
    assert tree.find_unshared(b"/1") is not None
    tree.freeze()
    assert tree.find_unshared(b"/1") is None


def test_a_removed_directory_is_not_found() -> None:
    tree = Tree(new_root())
    directory = tree.writable_directory([b"1", b"a", b"b"], 1)
    assert tree.find_unshared(b"/1/a/b") is directory
    del tree.writable_directory([b"1"], 2).children[b"a"]
    assert tree.find_unshared(b"/1/a/b") is None


def test_an_overwrite_does_what_a_set_does_whatever_was_cached() -> None:
    rng = Random(0)
    caching, plain = Store(), Store()
    for step in range(5000):
        path = b"/1/" + b"/".join(rng.choices((b"a", b"b"), k=rng.randint(1, 4)))
        expires = rng.choice((None, NOW + step * SECOND))
        choice = rng.random()
        for store in (caching, plain):
            with suppress(StoreError):
                if choice < 0.02:
                    store.freeze()
                elif choice < 0.04:
                    store.delete(path, recursive=True, now=NOW)
                elif choice < 0.1:
                    store.update(path, b"", expires, now=NOW)
                elif store is caching:
                    store.overwrite(path, b"%d" % step, expires, NOW)
                else:
                    store.set(path, b"%d" % step, expires=expires, now=NOW)
        assert list(walk(caching.root, b"")) == list(walk(plain.root, b""))
        above = (expiry(plain.root, path[:end]) for end in range(2, len(path), 2))
        if plain.peek(path) is not None:
            assert caching.directory_expiry(path) == earliest(*above)

"""Checks that the tree forgets the directory of the last overwrite when it has to."""

from vard_http._statemachine.v2.tree import Tree, new_root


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

"""Property tests that apply random plans to a v2 store, and check that it then has the wanted
tree.
"""

from collections.abc import Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from vard_http._migration.plan import TTL_TOLERANCE_SECONDS, Mode, Step, make_plan
from vard_http._statemachine.v2 import Directory, Node, Store
from vard_http.client._tree import Tree, TreeEntry, parents

NOW = 1_700_000_000 * 10**9
SECOND = 10**9  # in nanoseconds

_NAMES = st.sampled_from(["a", "b", "_h"])
_PATHS = st.lists(_NAMES, min_size=1, max_size=3).map(lambda names: b"/" + "/".join(names).encode())
_ENTRIES = st.builds(
    TreeEntry,
    st.none() | st.sampled_from([b"", b"1", b"2"]),
    st.none() | st.sampled_from([10, 12, 500]),
)


def _possible(tree: Tree) -> Tree:
    """Removes the nodes whose ancestor is a key."""
    return {
        path: entry
        for path, entry in tree.items()
        if all(tree[above].is_directory for above in parents(path) if above in tree)
    }


_TREES = st.dictionaries(_PATHS, _ENTRIES, max_size=8).map(_possible)


def _write(store: Store, step: Step) -> None:
    """Applies a step as the server would. Raises StoreError where the server would reject it."""
    path = b"/1" + step.path
    entry = step.entry
    there = step.existing
    expires = 0 if entry.ttl is None else NOW + entry.ttl * SECOND
    if step.action == "create":
        directory = entry.is_directory
        value = entry.value or b""
        store.create(path, value, directory=directory, expires=expires, now=NOW)
    elif step.action == "remove":
        if entry.is_directory:
            store.delete(path, directory=True, now=NOW)
        else:
            store.compare_and_delete(path, prev_index=entry.modified, now=NOW)
    elif entry.value is None:
        store.update(path, b"", expires=expires, now=NOW)
    else:
        assert there is not None
        index = there.modified
        store.compare_and_swap(path, entry.value, prev_index=index, expires=expires, now=NOW)


def _content(store: Store) -> Tree:
    tree: Tree = {}
    waiting: list[tuple[bytes, Node | Directory]] = [(b"", store.root.children[b"1"])]
    while waiting:
        path, found = waiting.pop()
        node = found.node if isinstance(found, Directory) else found
        if path:
            ttl = (node.expires - NOW) // SECOND if node.expires else None
            tree[path] = TreeEntry(node.value, ttl, node.modified)
        if isinstance(found, Directory):
            waiting.extend(
                (b"%b/%b" % (path, name), child) for name, child in found.children.items()
            )
    return tree


def _filled(tree: Tree) -> Store:
    store = Store()
    for path in sorted(tree):
        _write(store, Step("create", path, tree[path]))
    return store


def _execute(wanted: Tree, there: Tree, mode: Mode, data: st.DataObject) -> tuple[Tree, Tree, bool]:
    """Returns the tree before and after executing the plan, and whether it had no conflicts."""
    store = _filled(there)
    before = _content(store)
    plan = make_plan(wanted, before, mode)
    if not plan.conflicts:
        for phase in plan.phases:
            order: Sequence[Step] = data.draw(st.permutations(list(phase)))
            for step in order:
                _write(store, step)
    return before, _content(store), not plan.conflicts


def _with_parents(tree: Tree) -> set[bytes]:
    return {*tree, *(above for path in tree for above in parents(path))}


def _holds(content: Tree, wanted: Tree) -> bool:
    """Returns whether `content` contains `wanted`, with TTLs within the tolerance."""
    return all(
        path in content
        and content[path].value == entry.value
        and (content[path].ttl is None) == (entry.ttl is None)
        and abs((content[path].ttl or 0) - (entry.ttl or 0)) <= TTL_TOLERANCE_SECONDS
        for path, entry in wanted.items()
    )


@pytest.mark.ci
@settings(deadline=None, max_examples=100)
@given(wanted=_TREES, there=_TREES, data=st.data())
def test_replace_leaves_exactly_the_wanted_tree(
    wanted: Tree, there: Tree, data: st.DataObject
) -> None:
    _, after, executed = _execute(wanted, there, "replace", data)

    assert executed
    assert _holds(after, wanted)
    assert after.keys() == _with_parents(wanted)


@pytest.mark.ci
@settings(deadline=None, max_examples=100)
@given(wanted=_TREES, there=_TREES, data=st.data())
def test_overwrite_writes_the_wanted_tree_and_keeps_other_nodes(
    wanted: Tree, there: Tree, data: st.DataObject
) -> None:
    before, after, executed = _execute(wanted, there, "overwrite", data)

    if executed:
        assert _holds(after, wanted)
        assert after.keys() == _with_parents(wanted) | before.keys()
        assert all(after[path] == before[path] for path in before.keys() - wanted.keys())
    else:
        assert after == before


@pytest.mark.ci
@settings(deadline=None, max_examples=100)
@given(wanted=_TREES, there=_TREES, data=st.data())
def test_create_changes_no_existing_node(wanted: Tree, there: Tree, data: st.DataObject) -> None:
    before, after, executed = _execute(wanted, there, "create", data)

    assert all(after[path] == before[path] for path in before)
    if executed:
        assert after.keys() == _with_parents(wanted) | before.keys()
        assert all(after[path].value == entry.value for path, entry in wanted.items())

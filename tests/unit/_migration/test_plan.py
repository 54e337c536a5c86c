"""Which steps `make_plan` chooses in each mode, for `vardctl load` and import."""

import pytest

from vard_http._migration.plan import Mode, Plan, make_plan
from vard_http.client._tree import Tree, TreeEntry, hidden_roots, move_subtree


def _tree(**nodes: object) -> Tree:
    """Here `a_b="1"` is the key /a/b, `a=None` a directory, and `a=("1", 30)` has a TTL."""
    return {
        b"/" + name.replace("_", "/").encode(): _entry(
            *(node if isinstance(node, tuple) else (node,))
        )
        for name, node in nodes.items()
    }


def _entry(value: str | None, ttl: int | None = None) -> TreeEntry:
    return TreeEntry(None if value is None else value.encode(), ttl)


def _describe(plan: Plan) -> list[str]:
    phases = [sorted(f"{s.action} {s.path.decode()}" for s in phase) for phase in plan.phases]
    return [", ".join(phase) for phase in phases if phase]


@pytest.mark.parametrize("mode", ["create", "overwrite", "replace"])
def test_directories_are_created_before_their_children(mode: Mode) -> None:
    wanted = _tree(a=(None, 60), a_b=(None, 30), a_b_c="1", empty=None, plain=None, plain_x="2")

    plan = make_plan(wanted, {}, mode)

    assert _describe(plan) == [
        "create /a, create /empty",
        "create /a/b",
        "create /a/b/c, create /plain/x",
    ]


@pytest.mark.parametrize("mode", ["create", "overwrite", "replace"])
def test_equal_nodes_need_no_step(mode: Mode) -> None:
    tree = _tree(d=None, d_k="1", t=("2", 100))
    later = _tree(d=None, d_k="1", t=("2", 98))

    plan = make_plan(tree, later, mode)

    assert (list(plan.steps), plan.conflicts, len(plan.unchanged)) == ([], [], 3)


def test_create_reports_conflicts_and_changes_nothing() -> None:
    found = _tree(a="other", b=("1", 5), c="1", d="1", e=None, mine="x")
    wanted = _tree(a="1", b="1", c=("1", 5), d_k="1", e="1", new="1")

    plan = make_plan(wanted, found, "create")

    assert [(c.path.decode(), c.reason) for c in plan.conflicts] == [
        ("/a", "has another value"),
        ("/b", "has a TTL of 5 s"),
        ("/c", "has no TTL"),
        ("/d", "is a key, where the file has a directory"),
        ("/e", "is a directory, where the file has a key"),
    ]
    assert plan.extra == 1


def test_create_accepts_a_ttl_that_has_counted_down() -> None:
    assert not make_plan(_tree(k=("1", 100)), _tree(k=("1", 7)), "create").conflicts


def test_overwrite_changes_values_and_ttls_and_removes_nothing() -> None:
    found = _tree(a="other", b=("1", 5), c=("1", 5), d=(None, 5), mine="x")
    wanted = _tree(a="1", b="1", c=("1", 60), d=None)

    plan = make_plan(wanted, found, "overwrite")

    assert _describe(plan) == ["change /a, change /b, change /c, change /d"]
    assert (plan.conflicts, plan.extra) == ([], 1)


def test_a_change_records_the_existing_node() -> None:
    there = TreeEntry(b"old", modified=7)

    (step,) = make_plan({b"/a": TreeEntry(b"new")}, {b"/a": there}, "overwrite").steps

    assert step.existing == there


def test_overwrite_does_not_replace_keys_with_directories_or_the_reverse() -> None:
    plan = make_plan(_tree(a_b="1", c="1"), _tree(a="1", c=None, c_d="1"), "overwrite")

    assert [conflict.path for conflict in plan.conflicts] == [b"/a", b"/c"]


def test_replace_removes_extra_nodes_last_and_deepest_first() -> None:
    found = _tree(keep=None, keep_old="1", gone=None, gone_d=None, gone_d_k="1", gone_k="1")

    plan = make_plan(_tree(keep_new="1"), found, "replace")

    assert _describe(plan) == [
        "create /keep/new",
        "remove /gone/d/k, remove /gone/k, remove /keep/old",
        "remove /gone/d",
        "remove /gone",
    ]


def test_replace_first_removes_nodes_of_the_wrong_kind() -> None:
    found = _tree(a="1", c=None, c_d=None, c_d_e="1", e="1", other="1")

    plan = make_plan(_tree(a_b="1", c="1", e=None), found, "replace")

    assert _describe(plan) == [
        "remove /a, remove /c/d/e, remove /e",
        "remove /c/d",
        "remove /c",
        "create /e",
        "create /a/b, create /c",
        "remove /other",
    ]


def test_a_tree_moves_to_another_key() -> None:
    tree = _tree(a=(None, 5), a_b="1")

    assert move_subtree(tree, b"/a", b"/x/y") == {
        b"/x/y": TreeEntry(None, 5),
        b"/x/y/b": TreeEntry(b"1"),
    }
    assert move_subtree(tree, b"/a", b"/") == {b"/b": TreeEntry(b"1")}
    assert move_subtree(tree, b"/", b"/x") == {
        b"/x/a": TreeEntry(None, 5),
        b"/x/a/b": TreeEntry(b"1"),
    }


def test_hidden_roots_returns_every_node_that_listings_omit() -> None:
    tree: Tree = dict.fromkeys([b"/a/_b/c/_d/e", b"/a/_b", b"/a_b/c", b"/_x"], TreeEntry(b""))

    assert hidden_roots(tree) == [b"/_x", b"/a/_b", b"/a/_b/c/_d"]


@pytest.mark.parametrize(
    ("wanted", "there", "steps", "conflicts"),
    [
        pytest.param(TreeEntry(b"v"), TreeEntry(b"w", modified=5), ["change /k"], 0, id="changed"),
        pytest.param(TreeEntry(b"v"), TreeEntry(b"w", modified=6), [], 1, id="changed here too"),
        pytest.param(
            *(TreeEntry(b"v"), TreeEntry(None, modified=5), ["remove /k", "create /k"], 0),
            id="a key now",
        ),
        pytest.param(TreeEntry(b"v", 100), TreeEntry(b"v", 98, 6), [], 0, id="the same by itself"),
        pytest.param(
            TreeEntry(b"v", 100), TreeEntry(b"v", 90, 5), ["change /k"], 0, id="refreshed"
        ),
        pytest.param(TreeEntry(b"v", 90), TreeEntry(b"v", 100, 6), [], 1, id="refreshed here"),
        pytest.param(None, TreeEntry(b"v", modified=5), ["remove /k"], 0, id="removed"),
        pytest.param(None, TreeEntry(b"v", modified=6), [], 0, id="removed, and changed here"),
        pytest.param(TreeEntry(b"v", modified=3), None, [], 1, id="removed here"),
        pytest.param(
            TreeEntry(b"v", modified=4), None, ["create /k"], 0, id="removed here, and new"
        ),
    ],
)
def test_a_copied_key_follows_the_source_unless_changed_in_the_target(
    wanted: TreeEntry | None, there: TreeEntry | None, steps: list[str], conflicts: int
) -> None:
    source, target = ({} if entry is None else {b"/k": entry} for entry in (wanted, there))
    plan = make_plan(source, target, "create", {b"/k": (3, 5)})
    assert (_describe(plan), len(plan.conflicts)) == (steps, conflicts)


def test_a_write_with_an_unknown_outcome_is_recognized_by_its_value() -> None:
    wanted = {b"/k": TreeEntry(b"new")}
    there = {b"/k": TreeEntry(b"sent", modified=9)}
    for sent, steps in ((b"sent", ["change /k"]), (b"other", [])):
        assert _describe(make_plan(wanted, there, "create", {b"/k": (3, sent)})) == steps


def test_a_write_with_an_unknown_outcome_is_repeated_if_the_key_is_absent() -> None:
    plan = make_plan({b"/k": TreeEntry(b"sent", modified=3)}, {}, "create", {b"/k": (3, b"sent")})
    assert (_describe(plan), plan.conflicts) == (["create /k"], [])


def test_a_directory_with_keys_of_other_clients_is_not_removed() -> None:
    found = _tree(d=None, d_ours="1", d_theirs="1")
    plan = make_plan(_tree(d="a key now"), found, "create", {b"/d": (1, 0), b"/d/ours": (1, 0)})
    assert (_describe(plan), len(plan.conflicts)) == (["remove /d/ours"], 1)

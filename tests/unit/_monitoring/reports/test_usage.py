"""Tests that compare the usage scan with sums over the reports of single keys."""

from unittest import mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.in_process.v3_rows import MemoryRows
from vard_http._api.common.accounting.prefixes import end_of
from vard_http._monitoring.reports import usage
from vard_http._monitoring.reports.messages import UsageQuery
from vard_http._statemachine.mvcc.keys.revisions import Revisions

KEYS = st.text("a/b", min_size=1, max_size=5).map(str.encode)
CHANGES = st.lists(st.tuples(KEYS, st.none() | st.integers(0, 300)), min_size=1, max_size=60)
"""A change is a key and the size of its value, or None for a deletion."""


def scan(revisions, prefix, depth, limit):
    scanner = usage.UsageScan(UsageQuery(prefix, depth, limit, largest=3))
    list(scanner.run(lambda: revisions, [(prefix, end_of(prefix))]))
    return scanner


def weight(node):
    return node.live_bytes + node.old_bytes


def check_subtree(revisions, node, depth, limit):
    """Checks that a node has the heaviest of all its children, and that they add up."""
    if node.is_key or not depth:
        assert (node.children, node.omitted) == ([], None)
        return
    everything = scan(revisions, node.prefix, 1, 1000).tree()
    assert (node.keys, weight(node)) == (
        revisions.count(node.prefix, end_of(node.prefix) or b"\0"),
        weight(everything),
    )
    assert list(map(weight, node.children)) == list(map(weight, everything.children))[:limit]
    assert sum(map(weight, everything.children)) == weight(node)
    assert sum(map(weight, filter(None, [*node.children, node.omitted]))) == weight(node)
    for child in node.children:
        check_subtree(revisions, child, depth - 1, limit)


@given(CHANGES, st.integers(0, 60), st.integers(1, 20), st.integers(1, 3))
def test_the_tree_adds_up_to_what_the_quota_counts(changes, compacted, slice_keys, limit):
    revisions = Revisions(mock.Mock())
    written_bytes = 0
    for key, size in changes:
        if size is not None:
            revisions.put(key, bytes(size), 0)
        elif item := revisions.get_live(key):
            revisions.delete([item])
        written_bytes += sum(len(row.kv) for row in revisions.commit())
    revisions.compact(min(compacted, revisions.revision))
    revisions.release_compacted(1000)
    with mock.patch.object(usage, "SLICE_KEYS", slice_keys):
        scanner = scan(revisions, b"", 3, limit)
    root = scanner.tree()
    assert weight(root) == revisions.size
    assert root.history_bytes == written_bytes - revisions.size
    check_subtree(revisions, root, 3, limit)
    own = (scan(revisions, key, 1, 1000).tree().children for key in {key for key, _ in changes})
    by_key = {child.prefix: weight(child) for children in own for child in children if child.is_key}
    largest = sorted(filter(None, by_key.values()), reverse=True)[:3]
    assert list(map(weight, scanner.largest)) == largest


@pytest.mark.parametrize(
    ("job", "prefix"),
    [
        (b"/app/jobs/%d", b"/app/jobs/"),
        (b"/jobs/%d/log", b"/jobs/"),
        (b"job:%d:log", b"job:"),
        (b"lock%.0a", b"lock"),
        (b"%d", b""),
    ],
)
def test_the_prefix_with_most_deleted_values_is_found(job, prefix):
    revisions = Revisions(MemoryRows())
    keys = [b"/app/%d" % number for number in range(300)] + [b"/secret/key"] * 5000
    for key in keys + [job % number for number in range(1000, 4000)]:
        revisions.at += 10**9
        revisions.put(key, b"value", 0)
        revisions.delete([revisions.get_live(key)])
        revisions.commit()
    scanner = usage.UsageScan(UsageQuery(), excluded=(b"/secret/",))
    list(scanner.run(lambda: revisions, [(b"", None)]))
    found = scanner.deleted.report(revisions)
    assert (found.count, found.since, found.prefix) == (3300, 1, prefix)

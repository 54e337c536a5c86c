"""Measures what fills v2's tree, from a copy of it, so that it also works with etcd."""

from collections import defaultdict
from collections.abc import Mapping
from heapq import nlargest

import msgspec

from vard_http._monitoring.reports.messages import LargeKey, UsageNode, UsageQuery
from vard_http._vardctl.apis.subtree import Source, read_subtree
from vard_http.client import Client
from vard_http.client._tree import path_of, text_of


class V2Usage(msgspec.Struct):
    """Describes v2's files at `index`. `partial` says that hidden keys were not counted."""

    index: int
    partial: bool
    root: UsageNode
    largest: list[LargeKey]


def measure(client: Client, query: UsageQuery, source: Source) -> V2Usage:
    """Returns the usage below the directory `query.prefix`. Raises ClientError."""
    directory = path_of(text_of(query.prefix))
    subtree = read_subtree(client, directory, source=source)
    sizes = {
        key: len(key) + len(entry.value)
        for key, entry in subtree.tree.items()
        if entry.value is not None
    }
    prefix = directory if directory in sizes else directory.rstrip(b"/") + b"/"
    largest = nlargest(query.largest, sizes, key=sizes.__getitem__)
    return V2Usage(
        subtree.index,
        bool(subtree.inexact_reason),
        _node(prefix, sizes, query.depth, query.limit),
        [LargeKey(key, sizes[key], 0) for key in largest],
    )


def _node(prefix: bytes, sizes: Mapping[bytes, int], depth: int, limit: int) -> UsageNode:
    """Sums `sizes`, and adds `depth` levels with the `limit` largest children of each node."""
    node = UsageNode(prefix, prefix in sizes, len(sizes), sum(sizes.values()))
    if node.is_key or not depth:
        return node
    groups: dict[bytes, dict[bytes, int]] = defaultdict(dict)
    for key, size in sizes.items():
        groups[key[: key.find(b"/", len(prefix)) + 1] or key][key] = size
    names = sorted(groups, key=lambda name: (-sum(groups[name].values()), name))
    node.children = [_node(name, groups[name], depth - 1, limit) for name in names[:limit]]
    if rest := [size for name in names[limit:] for size in groups[name].values()]:
        node.omitted = UsageNode(prefix, False, len(rest), sum(rest))
    return node

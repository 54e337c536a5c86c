"""Measures what fills a v2 directory, among the keys that a user may see."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from vard_http._monitoring.reports.messages import UsageQuery, V2UsageReport
from vard_http._monitoring.reports.usage_tree import Sizes, UsageTree
from vard_http._monitoring.reports.v2_access import ReadAccess, store_path
from vard_http._statemachine.v2 import Directory, Node
from vard_http._statemachine.v2.snapshot import StoreSnapshot
from vard_http._statemachine.v2.tree import find
from vard_http._statemachine.v2.view import HIDDEN_MARKER

SLICE_BYTES: Final = 1 << 20
"""A slice visits paths of about this many bytes, counting a fixed cost for each."""

_NODE_COST_BYTES: Final = 256


class V2UsageScan:
    """Computes one report from a frozen store, so that all of it is of one index.

    The query's prefix must be a clean path. Hidden nodes count only `with_hidden`.
    """

    def __init__(
        self, state: StoreSnapshot, query: UsageQuery, access: ReadAccess, *, with_hidden: bool
    ) -> None:
        self._index = state.index
        self._access = access
        self._with_hidden = with_hidden
        self._has_omitted_hidden = False
        self._top = find(state.root, store_path(query.prefix))
        is_key = isinstance(self._top, Node)
        self._prefix = query.prefix if is_key else query.prefix.rstrip(b"/") + b"/"
        self._tree = UsageTree(replace(query, prefix=self._prefix), is_key=is_key)

    def run(self) -> Iterator[None]:
        """Visits the nodes, and yields after each slice."""
        keys: list[bytes] = []
        sizes: list[int] = []
        cost = 0
        for path, file in self._walk():
            if file is not None:
                keys.append(path)
                sizes.append(len(path) + len(file.value or b""))
            cost += _NODE_COST_BYTES + len(path)
            if cost >= SLICE_BYTES:
                self._tree.add(Sizes.of_files(keys, sizes))
                keys, sizes, cost = [], [], 0
                yield
        self._tree.add(Sizes.of_files(keys, sizes))

    def _walk(self) -> Iterator[tuple[bytes, Node | None]]:
        """Yields each path that it visits, depth first, with its node if that is a counted file."""
        access = self._access
        if isinstance(self._top, Node) and access.can_see(self._prefix, directory=False):
            yield self._prefix, self._top
        if not isinstance(self._top, Directory):
            return
        # With a path for each level, the stack's size would be quadratic in the depth.
        stack = [(len(self._prefix), iter(self._top.children.items()))]
        parent = self._prefix
        while stack:
            length, children = stack[-1]
            parent = parent[:length]
            yield parent, None
            for name, child in children:
                path = parent + name
                is_directory = isinstance(child, Directory)
                if not (access.unrestricted or access.can_see(path, directory=is_directory)):
                    yield path, None
                elif name[0] == HIDDEN_MARKER and not self._with_hidden:
                    self._has_omitted_hidden = True
                    yield path, None
                elif isinstance(child, Directory):
                    parent = path + b"/"
                    stack.append((len(parent), iter(child.children.items())))
                    break
                else:
                    yield path, child
            else:
                stack.pop()

    def report(self) -> V2UsageReport:
        """Returns the result, once `run` has ended."""
        return V2UsageReport(
            index=self._index,
            partial=self._has_omitted_hidden,
            root=self._tree.tree(),
            largest=self._tree.largest,
            restricted=not self._access.unrestricted,
        )

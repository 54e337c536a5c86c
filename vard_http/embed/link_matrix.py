"""Records which links of a local cluster are cut. It performs no I/O."""

from collections.abc import Collection
from itertools import product

Link = tuple[int, int]
"""A link is a pair of node numbers: the source and the target."""


class LinkMatrix:
    """Records which directed links between the nodes 1 to `nodes` are cut. Initially none is."""

    def __init__(self, nodes: int) -> None:
        self.nodes = range(1, nodes + 1)
        self._cut: set[Link] = set()

    def partition(self, group: Collection[int]) -> None:
        """Cuts `group` off from the other nodes, in both directions."""
        others = [node for node in self.nodes if node not in group]
        self._cut |= {*product(group, others), *product(others, group)}

    def cut(self, source: int, target: int) -> None:
        """Cuts the link from `source` to `target`, but not the reverse link."""
        self._cut.add((source, target))

    def heal(self, nodes: Collection[int]) -> None:
        """Restores all links to and from `nodes`."""
        self._cut = {link for link in self._cut if not set(link) & set(nodes)}

    def cut_links(self) -> list[Link]:
        """Returns all links that are cut."""
        return sorted(self._cut)

    def is_cut(self, source: int, target: int) -> bool:
        """Returns whether the link from `source` to `target` is cut."""
        return (source, target) in self._cut

    def cut_from(self, node: int) -> list[int]:
        """Returns the nodes whose link with `node` is cut in at least one direction."""
        return [n for n in self.nodes if self.is_cut(node, n) or self.is_cut(n, node)]

    def has_majority(self, node: int, working: Collection[int]) -> bool:
        """Returns whether `node` and the `working` nodes connected to it form a majority."""
        return 2 * len({node, *working} - set(self.cut_from(node))) > len(self.nodes)

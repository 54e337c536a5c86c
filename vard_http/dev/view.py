"""What is known of the nodes and the links between them, what follows from it, and how it is told:
who leads, and whether all is well. Pure.

A node that was killed, paused or cut off from the majority leads nobody, whatever it said last.
"""

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from itertools import product
from typing import Final

from vard_http.dev.plan import Endpoint, Plan
from vard_http.health.metrics import RaftStatus

_CAPNSLOG: Final = re.compile(r"\d{4}-\d\d-\d\d (\d\d:\d\d:\d\d\.\d{3})\d* ([A-Z]) \| (.*)")
_ZAP: Final = re.compile(r'\{"level":"([a-z]+)"')
_ID: Final = re.compile(r"=([0-9a-f]{8,16})\b")
_ROUTINE_LEVELS: Final = frozenset({"T", "D", "I", "N", "debug", "info"})

Link = tuple[int, int]
"""Source and target, by number; what the source says to the target."""


class LinkMatrix:
    """The directed links between nodes 1 to `nodes`, all whole at first."""

    def __init__(self, nodes: int) -> None:
        self.nodes = range(1, nodes + 1)
        self._cut: set[Link] = set()

    def partition(self, group: Collection[int]) -> None:
        """Cut `group` off from the others, in both directions."""
        others = [node for node in self.nodes if node not in group]
        self._cut |= {*product(group, others), *product(others, group)}

    def cut(self, source: int, target: int) -> None:
        """Cut this one direction."""
        self._cut.add((source, target))

    def heal(self, nodes: Collection[int]) -> None:
        """Make all links of `nodes` whole."""
        self._cut = {link for link in self._cut if not set(link) & set(nodes)}

    def is_cut(self, source: int, target: int) -> bool:
        """Whether nothing that `source` says reaches `target`."""
        return (source, target) in self._cut

    def cut_from(self, node: int) -> list[int]:
        """The nodes to which `node` has no link that works both ways."""
        return [n for n in self.nodes if self.is_cut(node, n) or self.is_cut(n, node)]

    def has_majority(self, node: int, working: Collection[int]) -> bool:
        """Whether `node` and the `working` nodes it exchanges messages with are a majority."""
        return 2 * len({node, *working} - set(self.cut_from(node))) > len(self.nodes)


class Process(Enum):
    RUNNING = "running"
    PAUSED = "paused"
    DOWN = "down"


@dataclass
class NodeView:
    """What is known of one node; `raft` is its last answer since `process` changed."""

    id: str
    process: Process = Process.DOWN
    raft: RaftStatus | None = None

    def set_process(self, process: Process) -> None:
        """Note the new state of its process, which makes its last answer out of date."""
        self.process, self.raft = process, None


class ClusterView:
    """All nodes by number, and the links between them."""

    def __init__(self, nodes: Mapping[int, NodeView]) -> None:
        self.nodes = nodes
        self.matrix = LinkMatrix(len(nodes))

    def nodes_in_state(self, process: Process) -> list[int]:
        return [number for number, node in self.nodes.items() if node.process is process]

    def partitioned(self) -> list[int]:
        """The nodes on whose side of all cuts there is no majority."""
        return [n for n in self.nodes if not self.matrix.has_majority(n, self.nodes)]

    def healthy(self) -> list[int]:
        """The nodes that follow the leader, and can."""
        if self.leader is None:
            return []
        cut_off, leader = self.partitioned(), self.nodes[self.leader[0]].id
        return [
            number
            for number, node in self.nodes.items()
            if node.raft is not None and node.raft.leader == leader and number not in cut_off
        ]

    @property
    def leader(self) -> tuple[int, int] | None:
        """Who leads a majority, and its term; of several, the newest."""
        running = self.nodes_in_state(Process.RUNNING)
        claims = [
            (node.raft.term, number)
            for number, node in self.nodes.items()
            if node.raft is not None
            and node.raft.leader == node.id
            and self.matrix.has_majority(number, running)
        ]
        return max(claims)[::-1] if claims else None

    @property
    def commit_index(self) -> int:
        """The highest that a node has told."""
        return max((node.raft.commit for node in self.nodes.values() if node.raft), default=0)

    @property
    def ready(self) -> bool:
        """A leader is elected, and all follow it."""
        return len(self.healthy()) == len(self.nodes)


def log_line(written: str, members: Mapping[str, str]) -> tuple[str, bool]:
    """A line of a node's log without the day and the microseconds, ids as the names in `members`.

    Also whether it is serious: a warning or worse, or none of the logger's, as a traceback.
    """
    line = _ID.sub(lambda found: "=" + members.get(found[1], found[1]), written)
    if found := _CAPNSLOG.fullmatch(line):
        moment, level, text = found.groups()
        return f"{moment} {level} {text}", level not in _ROUTINE_LEVELS
    zap = _ZAP.match(line)
    return line, zap is None or zap[1] not in _ROUTINE_LEVELS


def names(numbers: Iterable[int]) -> str:
    """`node1, node3`."""
    return ", ".join(f"node{number}" for number in numbers)


def summary(view: ClusterView) -> str:
    """Whether the cluster is ready, who leads, and what is wrong with whom."""
    if view.leader is None:
        parts = ["NO LEADER"]
    else:
        number, term = view.leader
        state = "ready" if view.ready else f"{len(view.healthy())} of {len(view.nodes)} healthy"
        parts = [state, f"leader node{number}, term {term}, commit index {view.commit_index}"]
    troubled = {state.value: view.nodes_in_state(state) for state in (Process.DOWN, Process.PAUSED)}
    troubled["partitioned"] = view.partitioned()
    parts += [f"{what}: {names(which)}" for what, which in troubled.items() if which]
    return "; ".join(parts)


def row(view: ClusterView, endpoint: Endpoint) -> str:
    """What is known of one node, in columns."""
    node, note = view.nodes[endpoint.number], ""
    if node.process is not Process.RUNNING:
        role = node.process.value
    else:
        role = "starting" if node.raft is None else "follower"
        role = "leader" if node.raft and node.raft.leader == node.id else role
        note = "healthy" if endpoint.number in view.healthy() else "not healthy"
    where = f"term {node.raft.term:<4} commit {node.raft.commit:<8}" if node.raft else ""
    if cut := view.matrix.cut_from(endpoint.number):
        note = "cut from " + " ".join(map(str, cut))
    return f"{endpoint.name} {role:<8} {where:<25} {note:<12} {endpoint.client_url}"


class Leadership:
    """Follows who leads through time."""

    def __init__(self) -> None:
        self._leader: tuple[int, int] | None = None
        self._last = 0
        self._since = 0.0

    def update(self, now: float, leader: tuple[int, int] | None) -> str:
        """What has changed at `now`, in seconds; empty if nothing has."""
        before, self._leader = self._leader, leader
        if leader is None:
            if before is None:
                return ""
            self._since = now
            return "no leader: node{} leads no more (term {})".format(*before)
        since, self._since = self._since, now
        if leader == before:
            return ""
        (number, term), old, self._last = leader, self._last, leader[0]
        if not old:
            return f"leader node{number}, term {term}"
        return f"leader node{old} -> node{number}, term {term}, {now - since:.2f} s without one"


def welcome(plan: Plan, processes: Sequence[int]) -> list[str]:
    """That the cluster is ready, and what to copy. `processes` are the ids of the processes."""
    endpoints = plan.endpoints
    urls = [endpoint.client_url for endpoint in endpoints]
    hosts = [url.removeprefix("http://") for url in urls]
    return [
        "Ready:",
        *(
            f"  {endpoint.name}  {endpoint.client_url}  process {process}"
            for endpoint, process in zip(endpoints, processes, strict=True)
        ),
        f"Look at it in a browser: {urls[0]}/ui",
        "Try it:",
        f"  curl -X PUT {urls[0]}/v2/keys/message -d value=hello",
        f"  export ETCDCTL_API=2 ETCDCTL_ENDPOINTS={','.join(urls)}",
        f"  export VARD_CLUSTER={','.join(hosts)}",
        f"  vard's own clients: {','.join(f'127.0.0.1:{e.vard_port}' for e in endpoints)}",
    ]

"""Derives the leader and the health of a dev cluster, and formats them for display.

It performs no I/O. A node that is down, paused or cut off from the majority does not count as the
leader, whatever status it reported last.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Final

from vard_http._cli.dev.plan import Endpoint, Plan
from vard_http._monitoring.diagnosis.metrics import RaftStatus
from vard_http.embed.link_matrix import LinkMatrix

# These match the two log formats, and the member IDs in log lines.
_CAPNSLOG: Final = re.compile(r"\d{4}-\d\d-\d\d (\d\d:\d\d:\d\d\.\d{3})\d* ([A-Z]) \| (.*)")
_ZAP: Final = re.compile(r'\{"level":"([a-z]+)"')
_ID: Final = re.compile(r"=([0-9a-f]{8,16})\b")
_ROUTINE_LEVELS: Final = frozenset({"T", "D", "I", "N", "debug", "info"})


class Process(Enum):
    """Lists the states of a node's process."""

    RUNNING = "running"
    PAUSED = "paused"
    DOWN = "down"


@dataclass
class NodeView:
    """Holds the known state of one node. `raft` is its latest status since `process` changed."""

    id: str
    process: Process = Process.DOWN
    raft: RaftStatus | None = None

    def set_process(self, process: Process) -> None:
        """Records a new process state and discards the Raft status, which is now stale."""
        self.process = process
        self.raft = None


class ClusterView:
    """Holds the known state of all nodes, by number, and of the links between them."""

    def __init__(self, nodes: Mapping[int, NodeView]) -> None:
        self.nodes = nodes
        self.matrix = LinkMatrix(len(nodes))

    def nodes_in_state(self, process: Process) -> list[int]:
        return [number for number, node in self.nodes.items() if node.process is process]

    def partitioned(self) -> list[int]:
        """Returns the nodes that cannot reach a majority because of cut links."""
        return [n for n in self.nodes if not self.matrix.has_majority(n, self.nodes)]

    def healthy(self) -> list[int]:
        """Returns the nodes that follow the current leader and are not partitioned."""
        if self.leader is None:
            return []
        cut_off = self.partitioned()
        leader = self.nodes[self.leader[0]].id
        return [
            number
            for number, node in self.nodes.items()
            if node.raft is not None and node.raft.leader == leader and number not in cut_off
        ]

    @property
    def leader(self) -> tuple[int, int] | None:
        """Returns (node, term) of the leader that reaches a majority, or None.

        If there are several, the one with the latest term is returned.
        """
        running = self.nodes_in_state(Process.RUNNING)
        claims = [
            (node.raft.term, number)
            for number, node in self.nodes.items()
            if node.raft is not None
            and node.raft.leader == node.id
            and self.matrix.has_majority(number, running)
        ]
        if not claims:
            return None
        term, number = max(claims)
        return number, term

    @property
    def commit_index(self) -> int:
        """Returns the highest commit index that any node has reported."""
        return max((node.raft.commit for node in self.nodes.values() if node.raft), default=0)

    @property
    def ready(self) -> bool:
        """Returns whether there is a leader and all nodes follow it."""
        return len(self.healthy()) == len(self.nodes)


def log_line(written: str, members: Mapping[str, str]) -> tuple[str, bool]:
    """Returns a shortened log line and whether it is serious.

    The date and the microseconds are removed, and member IDs are replaced by their names in
    `members`. A line is serious if it is a warning or worse, or if it does not come from the
    logger, like a traceback.
    """
    line = _ID.sub(lambda match: "=" + members.get(match[1], match[1]), written)
    if match := _CAPNSLOG.fullmatch(line):
        time_of_day, level, text = match.groups()
        return f"{time_of_day} {level} {text}", level not in _ROUTINE_LEVELS
    zap = _ZAP.match(line)
    return line, zap is None or zap[1] not in _ROUTINE_LEVELS


def names(numbers: Iterable[int]) -> str:
    """Formats node numbers as `node1, node3`."""
    return ", ".join(f"node{number}" for number in numbers)


def summary(view: ClusterView) -> str:
    """Returns one line with the cluster's readiness, its leader and its unhealthy nodes."""
    if view.leader is None:
        parts = ["NO LEADER"]
    else:
        number, term = view.leader
        state = "ready" if view.ready else f"{len(view.healthy())} of {len(view.nodes)} healthy"
        parts = [state, f"leader node{number}, term {term}, commit index {view.commit_index}"]
    problems = {state.value: view.nodes_in_state(state) for state in (Process.DOWN, Process.PAUSED)}
    problems["partitioned"] = view.partitioned()
    parts += [f"{problem}: {names(numbers)}" for problem, numbers in problems.items() if numbers]
    return "; ".join(parts)


def row(view: ClusterView, endpoint: Endpoint) -> str:
    """Returns one node's row of the `status` table."""
    node = view.nodes[endpoint.number]
    note = ""
    if node.process is not Process.RUNNING:
        role = node.process.value
    else:
        if node.raft is None:
            role = "starting"
        elif node.raft.leader == node.id:
            role = "leader"
        else:
            role = "follower"
        note = "healthy" if endpoint.number in view.healthy() else "not healthy"
    position = f"term {node.raft.term:<4} commit {node.raft.commit:<8}" if node.raft else ""
    if cut := view.matrix.cut_from(endpoint.number):
        note = "cut from " + " ".join(map(str, cut))
    return f"{endpoint.name} {role:<8} {position:<25} {note:<12} {endpoint.client_url}"


class Leadership:
    """Tracks leader changes and measures how long the cluster had no leader."""

    def __init__(self) -> None:
        self._leader: tuple[int, int] | None = None
        self._last_leader_number = 0
        self._last_had_leader_at = 0.0

    def update(self, now: float, leader: tuple[int, int] | None) -> str:
        """Records the (node, term) that leads at `now` seconds. Returns the change, or ""."""
        previous = self._leader
        self._leader = leader
        if leader is None:
            if previous is None:
                return ""
            self._last_had_leader_at = now
            return "no leader: node{} leads no more (term {})".format(*previous)
        gap = now - self._last_had_leader_at
        self._last_had_leader_at = now
        if leader == previous:
            return ""
        number, term = leader
        old_number = self._last_leader_number
        self._last_leader_number = number
        if not old_number:
            return f"leader node{number}, term {term}"
        return f"leader node{old_number} -> node{number}, term {term}, {gap:.2f} s without one"


def welcome(plan: Plan, processes: Sequence[int]) -> list[str]:
    """Returns the lines that announce a ready cluster. `processes` lists the process IDs."""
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
        f"  export ETCDCTL_ENDPOINTS={','.join(urls)}",
        f"  export VARD_CLUSTER={','.join(hosts)}",
        f"  vard's own clients: {','.join(f'127.0.0.1:{e.vard_port}' for e in endpoints)}",
    ]

"""Runs a cluster on slower disks and links, which can change while it runs."""

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from loadtest import slow_sync
from loadtest.cluster import Cluster
from loadtest.link import Link
from loadtest.servers import Server


@dataclass
class Conditions:
    sync_files: list[Path]
    links: list[Link]

    def set(self, sync_ms: float, round_trip_ms: float = 0.0) -> None:
        """Both are added to what the machine takes."""
        for file in self.sync_files:
            slow_sync.set_delay(file, sync_ms)
        for link in self.links:
            link.delay_seconds = round_trip_ms / 2 / 1000


@contextmanager
def slow_cluster(
    server: Server, flags: Sequence[str], data: Path | None = None, *, has_links: bool = False
) -> Iterator[tuple[Cluster, Conditions]]:
    """Starts without delays. Round trips need `has_links`, which costs processor time."""
    with ExitStack() as stack:
        links: list[Link] = []

        def link_to(port: int) -> str:
            links.append(stack.enter_context(Link(port)))
            return links[-1].url

        cluster = Cluster(server, 3, data, flags, link_to=link_to if has_links else None, sync_ms=0)
        with cluster:
            yield cluster, Conditions([member.sync_file for member in cluster.members], links)

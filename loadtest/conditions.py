"""Runs a cluster on slower disks and links, which can change while it runs."""

import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from loadtest import slow_sync
from loadtest.cluster import Cluster
from loadtest.link import Link
from loadtest.servers import Server


@dataclass
class Conditions:
    sync_file: Path
    links: list[Link]

    def set(self, sync_ms: float, round_trip_ms: float = 0.0) -> None:
        """Both are added to what the machine takes."""
        draft = self.sync_file.with_suffix(".new")
        draft.write_text(str(sync_ms))
        draft.replace(self.sync_file)
        for link in self.links:
            link.delay_seconds = round_trip_ms / 2 / 1000


@contextmanager
def slow_cluster(
    server: Server, flags: Sequence[str], data: Path | None = None, *, has_links: bool = False
) -> Iterator[tuple[Cluster, Conditions]]:
    """Starts without delays. Round trips need `has_links`, which costs processor time."""
    with ExitStack() as stack:
        conditions = Conditions(Path(stack.enter_context(tempfile.TemporaryDirectory()), "ms"), [])
        conditions.set(0)

        def link_to(port: int) -> str:
            conditions.links.append(stack.enter_context(Link(port)))
            return conditions.links[-1].url

        wrapper = (sys.executable, "-I", slow_sync.__file__, str(conditions.sync_file))
        slowed = replace(server, command=(*wrapper, *server.command))
        with Cluster(slowed, 3, data, flags, link_to=link_to if has_links else None) as cluster:
            yield cluster, conditions

"""Samples memory, open files and disk space, and judges whether they are level."""

import contextlib
import os
import time
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from tests.e2e.endurance.secure_site import BACKUPS_KEPT
from tests.e2e.endurance.site import Site
from tests.e2e.faults.checks import Verdict, expect_none
from tests.harness.servers.growth import ALLOWED_BYTES, directory_bytes, file_statuses, find_growth
from tests.harness.servers.process_stats import memory_bytes

ALLOWED_GROWTH: Final = {"memory": ALLOWED_BYTES, "disk": ALLOWED_BYTES, "files": 10}

_ESTABLISHED: Final = "01"

Series = Mapping[str, Sequence[int]]
"""Maps a name such as "n1 memory" to its samples."""


class Sampler:
    """Keeps the samples, and appends each round to a JSON Lines file."""

    def __init__(self, site: Site, path: Path) -> None:
        self.series: dict[str, list[int]] = defaultdict(list)
        self._site = site
        self._path = path

    def sample(self, seconds: float) -> None:
        site = self._site
        values = {"clients files": _open_files(os.getpid())}
        for server in site.servers:
            name = server.name
            values[f"{name} disk"] = directory_bytes(server.folder / "data")
            values[f"{name} memory"] = values[f"{name} files"] = 0
            with contextlib.suppress(OSError, KeyError):  # The process has ended.
                values[f"{name} memory"] = memory_bytes(server)
                values[f"{name} files"] = _open_files(server.pid, server.client_port)
        folders = [site.backups, *(standby.folder / "backups" for standby in site.standbys)]
        backups = [status for folder in folders for status in file_statuses(folder)]
        values["backups bytes"] = sum(status.st_size for status in backups)
        now = time.time()
        values["backups age"] = int(now - min((s.st_mtime for s in backups), default=now))
        for name, value in values.items():
            self.series[name].append(value)
        with self._path.open("ab") as file:
            file.write(msgspec.json.encode({"seconds": int(seconds)} | values) + b"\n")

    def describe(self) -> str:
        last = {name: values[-1] for name, values in self.series.items()}
        columns = [
            f"{name} {last[f'{name} memory'] >> 20}/{last[f'{name} disk'] >> 20} MiB"
            f" {last[f'{name} files']} files"
            for name in (server.name for server in self._site.servers)
        ]
        return ", ".join([*columns, f"backups {last['backups bytes'] >> 20} MiB"])


def _open_files(pid: int, client_port: int = 0) -> int:
    """Counts a process's descriptors, except for the established connections at `client_port`.

    Clients move between members with each fault, and their connections count as their own files.
    A connection that its client has closed is no longer established, so a leak of those shows.
    """
    targets = []
    for descriptor in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            targets.append(os.readlink(descriptor))
    in_use = set()
    for line in Path("/proc/net/tcp").read_text().splitlines()[1:]:
        _, local_address, _, state, *_, inode = line.split()[:10]
        if state == _ESTABLISHED and local_address.endswith(f":{client_port:04X}"):
            in_use.add(f"socket:[{inode}]")
    return sum(target not in in_use for target in targets)


def check_level(series: Series, restarted: Collection[str], hour_seconds: int) -> list[Verdict]:
    """Judges the second half of a run. Of a `restarted` member, only the disk says anything.

    Each election adds a full backup, so the backups are judged by the age of their oldest file.
    """
    verdicts = []
    for name, values in series.items():
        owner, quantity = name.split()
        if quantity in ALLOWED_GROWTH and (quantity == "disk" or owner not in restarted):
            growth = find_growth(values, ALLOWED_GROWTH[quantity])
            peak = f"at most {max(values[len(values) // 2 :]):,}"
            verdicts.append(expect_none(f"level: {name}", [growth] if growth else [], peak))
    age = max(series["backups age"])
    detail = f"the oldest file was {age} s old"
    too_old = [detail] if age > 3 * BACKUPS_KEPT * hour_seconds else []
    return [*verdicts, expect_none("old backups are deleted", too_old, detail)]

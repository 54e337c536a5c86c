"""Defines a site, which owns the servers of a run, and the site with default settings."""

import asyncio
import contextlib
import os
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any, Final

from tests.harness.servers.cgroups import memory_cgroup
from tests.harness.servers.ports import lease_consecutive_ports
from tests.harness.servers.processes import Endpoint, Server
from vard_http.client import ClientError
from vard_http.client.base import ClientOptions

PASSWORD: Final = "endurance"
USER: Final = "app"

PATIENCE_SECONDS: Final = 180.0
"""Whatever must happen at some time has this long, so that a busy machine fails nothing."""


class Stuck(Exception):
    """Something has not happened within PATIENCE_SECONDS."""


async def eventually(what: str, attempt: Callable[[], Awaitable[object]]) -> None:
    """Repeats `attempt` until it returns something true. Raises Stuck."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    reason = ""
    while time.monotonic() < deadline:
        try:
            if await attempt():
                return
        except (ClientError, CommandFailed) as error:
            reason = f": {error}"
        await asyncio.sleep(1)
    raise Stuck(f"waited {PATIENCE_SECONDS:g} s until {what}{reason}")


class CommandFailed(Exception):
    """A command has exited with a status other than 0."""


async def run_command(program: str, *arguments: object, typed: str = "") -> str:
    """Runs one of the product's programs and returns its output. Raises CommandFailed."""
    result = await asyncio.to_thread(
        subprocess.run,
        [str(Path(sys.executable).with_name(program)), *map(str, arguments)],
        input=typed,
        capture_output=True,
        text=True,
        env={"PATH": os.environ["PATH"], "VARDCTL_API": "3"},
        start_new_session=True,  # Without a terminal, a prompt reads standard input.
    )
    output = result.stdout + result.stderr
    if result.returncode:
        raise CommandFailed(f"{program} exited with {result.returncode}: {output}")
    return output or "done"


class SiteMember(Server):
    """Runs in a folder of its own. Its data and log outlive the run."""

    def __init__(self, site: Path, name: str, scheme: str) -> None:
        super().__init__("vard", Endpoint(name))
        self.name = name
        self.folder = site / name
        self.flags: Sequence[str] = ()
        self.wrapper: Sequence[str] = ()
        """The words of a command that runs the member."""
        self._ports = lease_consecutive_ports(3)
        self.client_port = self._ports[0].port
        self.address = f"127.0.0.1:{self.client_port}"
        self.url = f"{scheme}://{self.address}"
        (self.directory / "log").symlink_to(site.parent / f"{name}.log")

    def command(self) -> list[str]:
        program = [sys.executable, "-m", self.module, *self.flags]
        return [*self.wrapper, "env", f"--chdir={self.folder}", *program]

    def close(self) -> None:
        super().close()
        for lease in self._ports:
            lease.release()


class Site(contextlib.ExitStack, ABC):
    """Owns the processes. `hour_seconds` stands for an hour in the settings of retention."""

    has_retention = False
    """If this is false, nothing limits the disk space before the quota does."""

    def __init__(self, out: Path, hour_seconds: int, scheme: str) -> None:
        super().__init__()
        self.hour_seconds = hour_seconds
        self.backups = out / "backups"
        self.members = [SiteMember(out / "site", f"n{number}", scheme) for number in (1, 2, 3)]
        self.standbys: list[SiteMember] = []

    @property
    def servers(self) -> list[SiteMember]:
        return [*self.members, *self.standbys]

    def __exit__(self, *details: Any) -> bool | None:
        for server in self.servers:
            server.close()
        return super().__exit__(*details)

    @abstractmethod
    async def start(self) -> None:
        """Starts all servers. Raises Stuck."""

    @abstractmethod
    def access(self, api: str, *servers: SiteMember, user: str = USER) -> ClientOptions:
        """Returns the options of a client."""

    @abstractmethod
    async def vardctl(self, *arguments: str, typed: str = "") -> str:
        """Runs a command against the members."""

    @abstractmethod
    async def latest_backup(self) -> Path:
        """Returns a file or a location that has the latest writes, or will soon have them."""


class BareSite(Site):
    """Has members with no flag but their names and addresses, each under a memory limit."""

    def __init__(self, out: Path, hour_seconds: int) -> None:
        super().__init__(out, hour_seconds, "http")

    async def start(self) -> None:
        peers = ",".join(f"{each.name}={each.endpoint.peer_url}" for each in self.members)
        for member in self.members:
            member.wrapper = self.enter_context(memory_cgroup(member.client_port))
            member.flags = [
                f"--name={member.name}",
                "--data-dir=data",
                f"--listen-client-urls={member.url}",
                f"--advertise-client-urls={member.url}",
                f"--listen-peer-urls={member.endpoint.peer_url}",
                f"--initial-advertise-peer-urls={member.endpoint.peer_url}",
                f"--initial-cluster={peers}",
            ]
            member.folder.mkdir(parents=True)
            member.spawn()
        await eventually("the members serve", lambda: self.vardctl("cluster-health"))

    def access(self, api: str, *servers: SiteMember, user: str = USER) -> ClientOptions:
        return ClientOptions(endpoints=[server.url for server in servers])

    async def vardctl(self, *arguments: str, typed: str = "") -> str:
        endpoints = ",".join(member.url for member in self.members)
        return await run_command("vardctl", f"--endpoints={endpoints}", *arguments, typed=typed)

    async def latest_backup(self) -> Path:
        self.backups.mkdir(exist_ok=True)
        await self.vardctl("backup", str(self.backups))
        return self.backups

"""Sets up three members and a standby with the commands that an operator would use."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Final

import msgspec

from tests.harness.servers.ports import lease_consecutive_ports
from tests.harness.servers.processes import Endpoint, Server
from vard_http.client import ClientError, Tls
from vard_http.client.base import ClientOptions

PASSWORD: Final = "endurance"
USER: Final = "app"

PATIENCE_SECONDS: Final = 180.0
"""Whatever must happen at some time has this long, so that a busy machine fails nothing."""

BACKUPS_KEPT: Final = 3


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
    """Runs in the folder that `vard-http init` has written. Its data and log outlive the run."""

    def __init__(self, site: Path, name: str) -> None:
        super().__init__("vard", Endpoint(name))
        self.name = name
        self.folder = site / name
        self._ports = lease_consecutive_ports(3)
        self.client_port = self._ports[0].port
        self.address = f"127.0.0.1:{self.client_port}"
        self.url = f"https://{self.address}"
        (self.directory / "log").symlink_to(site.parent / f"{name}.log")

    def configure(self, settings: Mapping[str, object]) -> None:
        path = self.folder / "vard-http.yaml"
        path.write_bytes(msgspec.yaml.encode(msgspec.yaml.decode(path.read_bytes()) | settings))

    def command(self) -> list[str]:
        program = [sys.executable, "-m", self.module, "--config-file=vard-http.yaml"]
        return ["env", f"--chdir={self.folder}", *program]

    def close(self) -> None:
        super().close()
        for lease in self._ports:
            lease.release()


class Site(contextlib.ExitStack):
    """Owns the processes. It keeps what lasts an hour by default for `hour_seconds` instead."""

    def __init__(self, out: Path, hour_seconds: int) -> None:
        super().__init__()
        self._main = out / "site"
        self._second = out / "standby-site"
        self.hour_seconds = hour_seconds
        self.backups = out / "backups"
        self.members = [SiteMember(self._main, f"n{number}") for number in (1, 2, 3)]
        self.standby = SiteMember(self._second, "standby")
        self.servers = [*self.members, self.standby]
        for server in self.servers:
            self.enter_context(server)

    async def start(self) -> None:
        """Starts the members, enables authentication and starts the standby. Raises Stuck."""
        for site, members in ((self._main, self.members), (self._second, [self.standby])):
            flags = [f"--member={member.name}={member.address}" for member in members]
            await run_command("vard-http", "init", f"--out={site}", *flags)
        await run_command("vard-http", "issue", f"--site={self._main}", USER)
        self._configure()
        for member in self.members:
            member.spawn()
        await eventually("the members serve", lambda: self.vardctl("cluster-health"))
        await eventually("authentication is on", self._enable_authentication)
        self.standby.spawn()
        await eventually("the standby follows", lambda: self.standby_command("status"))

    def _configure(self) -> None:
        hour = f"{self.hour_seconds}s"
        for server in self.servers:
            server.configure(
                {
                    "auto-compaction-retention": hour,
                    "backup-interval": hour,
                    "backup-keep": BACKUPS_KEPT,
                    # By default, deleted keys accumulate for a day.
                    "history-deleted-bytes": 100_000,
                }
            )
        for member in self.members:
            member.configure({"backup-dir": str(self.backups), "backup-continuous": True})
        tls = _certificates(self._main, "admin")
        self.standby.configure(
            {
                "standby-of": ",".join(member.url for member in self.members),
                "standby-cacert": tls.ca,
                "standby-cert": tls.cert,
                "standby-key": tls.key,
                "standby-user": f"root:{PASSWORD}",
            }
        )

    async def _enable_authentication(self) -> str:
        twice = f"{PASSWORD}\n" * 2
        await self.vardctl("auth", "setup", f"--grant={USER}=/{USER}/*", typed=twice)
        return await self.vardctl("user", "passwd", USER, typed=twice)

    async def vardctl(self, *arguments: str, typed: str = "") -> str:
        return await _vardctl(self._main, self.members, arguments, typed)

    async def standby_command(self, command: str) -> str:
        return await _vardctl(self._second, [self.standby], ("standby", command), "")

    def access(self, api: str, *servers: SiteMember, user: str = USER) -> ClientOptions:
        """Returns the options of a client. v3's JSON gateway needs a password too."""
        site = servers[0].folder.parent
        options = ClientOptions(
            endpoints=[server.url for server in servers],
            tls=_certificates(site, "admin" if user == "root" else user),
        )
        if api == "v3":
            options.update({"username": user, "password": PASSWORD})
        return options


def _certificates(site: Path, name: str) -> Tls:
    folder = site / name
    return Tls(
        ca=str(folder / "ca.pem"),
        cert=str(folder / f"{name}.pem"),
        key=str(folder / f"{name}-key.pem"),
    )


async def _vardctl(
    site: Path, servers: list[SiteMember], arguments: tuple[str, ...], typed: str
) -> str:
    tls = _certificates(site, "admin")
    endpoints = ",".join(server.url for server in servers)
    flags = f"--endpoints={endpoints}", f"--cacert={tls.ca}", f"--cert={tls.cert}"
    return await run_command("vardctl", *flags, f"--key={tls.key}", *arguments, typed=typed)

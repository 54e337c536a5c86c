"""Sets up three members and a standby with the commands that an operator would use."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from tests.e2e.endurance.site import PASSWORD, USER, Site, SiteMember, eventually, run_command
from vard_http.client import Tls
from vard_http.client.base import ClientOptions

BACKUPS_KEPT: Final = 3


class SecureSite(Site):
    """Has what `vard-http init` writes, with authentication, a continuous backup and a standby."""

    has_retention = True

    def __init__(self, out: Path, hour_seconds: int) -> None:
        super().__init__(out, hour_seconds, "https")
        self._main = out / "site"
        self._second = out / "standby-site"
        self._standby = SiteMember(self._second, "standby", "https")
        self.standbys.append(self._standby)

    async def start(self) -> None:
        """Starts the members, enables authentication and starts the standby. Raises Stuck."""
        for site, members in ((self._main, self.members), (self._second, self.standbys)):
            flags = [f"--member={member.name}={member.address}" for member in members]
            await run_command("vard-http", "init", f"--out={site}", *flags)
        await run_command("vard-http", "issue", f"--site={self._main}", USER)
        self._write_settings()
        for member in self.members:
            member.spawn()
        await eventually("the members serve", lambda: self.vardctl("cluster-health"))
        await eventually("authentication is on", self._enable_authentication)
        self._standby.spawn()
        await eventually("the standby follows", lambda: self._standby_command("status"))

    def _write_settings(self) -> None:
        hour = f"{self.hour_seconds}s"
        for server in self.servers:
            server.flags = ["--config-file=vard-http.yaml"]
            _configure(
                server,
                {
                    "auto-compaction-retention": hour,
                    "backup-interval": hour,
                    "backup-keep": BACKUPS_KEPT,
                    # By default, deleted keys accumulate for a day.
                    "history-deleted-bytes": 100_000,
                },
            )
        for member in self.members:
            _configure(member, {"backup-dir": str(self.backups), "backup-continuous": True})
        tls = _certificates(self._main, "admin")
        _configure(
            self._standby,
            {
                "standby-of": ",".join(member.url for member in self.members),
                "standby-cacert": tls.ca,
                "standby-cert": tls.cert,
                "standby-key": tls.key,
                "standby-user": f"root:{PASSWORD}",
            },
        )

    async def _enable_authentication(self) -> str:
        twice = f"{PASSWORD}\n" * 2
        await self.vardctl("auth", "setup", f"--grant={USER}=/{USER}/*", typed=twice)
        return await self.vardctl("user", "passwd", USER, typed=twice)

    async def vardctl(self, *arguments: str, typed: str = "") -> str:
        return await _vardctl(self._main, self.members, arguments, typed)

    async def verify_standby(self) -> str:
        return await self._standby_command("verify")

    async def latest_backup(self) -> Path:
        return self.backups

    async def _standby_command(self, command: str) -> str:
        return await _vardctl(self._second, self.standbys, ("standby", command), "")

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


def _configure(server: SiteMember, settings: Mapping[str, object]) -> None:
    path = server.folder / "vard-http.yaml"
    path.write_bytes(msgspec.yaml.encode(msgspec.yaml.decode(path.read_bytes()) | settings))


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

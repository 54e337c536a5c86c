"""Runs the cluster of docs/start/deploy.md on this machine, by typing the manual's commands.

Each of the three machines is a directory with ports of its own, and child processes stand in for
systemd's services. machines.py is closer to the real thing, but needs root.
"""

import os
import re
import subprocess
import sys
import textwrap
from contextlib import ExitStack
from pathlib import Path

from tests.harness.paths import DOCS
from tests.harness.servers.ports import lease_port
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._cli.deploy.bundle import read_bundle

MACHINES = (1, 2, 3)
_PORTS = (2379, 2380, 2381, 2479, 2480, 2481)
_DIRECTORIES = ("/etc/vard-http", "/var/lib/vard-http", "/var/backups/vard-http")
_DEFINITION = re.compile(r"(?m)^(?:export|\.) .*\n")


def section(page, heading):
    """Returns the text of a page from a heading to the next one."""
    text = (DOCS / page).read_text()
    return re.search(rf"(?ms)^#+ {re.escape(heading)}\n(.*?)(?=^#+ |\Z)", text)[1]


def command_blocks(page, heading):
    """Returns the indented blocks of a section."""
    blocks = re.findall(r"(?m)(?<=\n\n)(?:    .*\n)+", "\n" + section(page, heading))
    return [textwrap.dedent(block) for block in blocks]


class Deployment(ExitStack):
    """An operator's shell with three machines. Closing it stops their members."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self.directory = directory
        self._definitions = ""
        self._members = {}
        self._addresses = {}
        programs = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        self._environment = {
            "PATH": programs,
            "HOME": str(directory),
            "ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT_SECONDS}s",
            "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        }
        for machine in MACHINES:
            for path in _DIRECTORIES:
                Path(self.localize(path, machine)).mkdir(parents=True)
            for port in _PORTS:
                lease = lease_port()
                self.callback(lease.release)
                self._addresses[f"10.0.0.{machine}:{port}"] = f"127.0.0.1:{lease.port}"
            self.callback(self.stop, machine)

    def type(self, commands: str, machine: int = 1) -> str:
        """Runs commands on a machine, and returns their output. Variables persist."""
        script = self.localize(commands, machine)
        script = re.sub(r"(?m)^systemctl .*\n", "", script)
        # These commands would prompt for a password.
        script = re.sub(r"(user add (?:--v3 )?\w+|ETCDCTL_USER=\w+)", r"\1:secret", script)
        script = script.replace("vardctl auth setup", "echo secret | vardctl auth setup")
        result = subprocess.run(
            ["bash", "-ec", self._definitions + script],
            cwd=self.directory,
            env=self._environment,
            capture_output=True,
            text=True,
        )
        assert result.returncode == 0, script + result.stdout + result.stderr
        self._definitions += "".join(re.findall(_DEFINITION, script))
        if re.search(r"(?m)^systemctl start ", commands):
            self.start(machine)
        return result.stdout

    def create_site(self) -> str:
        """Puts each member's certificates on its machine, and returns node1's settings."""
        self.type(*command_blocks("start/deploy.md", "Create certificates"))
        site = self.directory / "site"
        env = site / "admin" / "env"
        env.write_text(self.localize(env.read_text(), 1))
        for machine in MACHINES:
            for name, content in read_bundle(site / f"node{machine}").files.items():
                self._config_file(machine).with_name(name).write_bytes(content)
        return read_bundle(site / "node1").text

    def configure(self, machine: int, settings: str) -> None:
        """Writes a machine's configuration file, given the one for node1."""
        text = self.localize(as_machine(settings, machine), machine)
        self._config_file(machine).write_text(text)

    def start(self, machine: int) -> None:
        """Starts a machine's member, without waiting for it."""
        command = ["vard-http", "--config-file", self._config_file(machine)]
        with (self.directory / f"node{machine}.log").open("ab") as log:
            self._members[machine] = subprocess.Popen(
                command, env={"PATH": self._environment["PATH"]}, stderr=log
            )

    def pid(self, machine: int) -> int:
        return self._members[machine].pid

    def stop(self, machine: int) -> None:
        """Stops a machine's member if it is running."""
        if member := self._members.pop(machine, None):
            member.terminate()
            member.wait()

    def wait_until_ready(self) -> None:
        """Waits until every member passes its readiness probe."""
        retry = f"--retry {TIMEOUT_SECONDS:.0f} --retry-delay 1 --retry-all-errors"
        for machine in MACHINES:
            self.type(f"curl -sSf {retry} http://10.0.0.{machine}:2381/readyz")

    def _config_file(self, machine: int) -> Path:
        return Path(self.localize("/etc/vard-http/vard-http.yaml", machine))

    def localize(self, text: str, machine: int) -> str:
        for documented, local in self._addresses.items():
            text = text.replace(documented, local)
        for path in _DIRECTORIES:
            text = text.replace(path, f"{self.directory}/machine{machine}{path}")
        return text


def as_machine(text: str, machine: int) -> str:
    """Replaces node1's name and address with another machine's, except in a list of all members."""
    text = re.sub(r"node1(?!=)", f"node{machine}", text)
    return re.sub(r"(?<!=https://)10\.0\.0\.1\b", f"10.0.0.{machine}", text)

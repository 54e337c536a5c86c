"""Machines at the manual's addresses, each with its own network, /etc, /var and home directory.

They have no route to the host, and never see the host's /etc.
"""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import ExitStack, suppress
from pathlib import Path

from tests.harness.servers.namespaces import Namespace
from tests.harness.timeouts import TIMEOUT_SECONDS

_STAND_INS = {
    "scp": 'host=${3#root@}; cp -r "$2" "$MACHINES/${host%:}/home/"',
    "ssh": """
        cd "$MACHINES/${1#root@}"
        shift
        exec nsenter --net=network unshare --mount sh -ec "
            mount -n --bind etc /etc; mount -n --bind var /var; cd home; $*"
    """,
    # The capability lets the service's user read a checkout in root's home directory.
    "systemctl": """
        [ "$1" = start ] || exec /bin/systemctl --root=/ "$@"
        setting() { sed -n "s/^$1=//p" /etc/systemd/system/multi-user.target.wants/vard-http.*; }
        setpriv --reuid "$(setting User)" --regid "$(setting Group)" --clear-groups \\
            --inh-caps +dac_read_search --ambient-caps +dac_read_search \\
            env -C "$(setting WorkingDirectory)" $(setting ExecStart) >log 2>&1 </dev/null &
        echo $! >>"$MACHINES/pids"
    """,
}


class Machines(ExitStack):
    """The operator's machine has the bridge that joins the others."""

    def __init__(self, directory):
        super().__init__()
        self.directory = directory
        self.operator = self._namespace()
        self.operator.run("ip link add lan up type bridge")
        # Otherwise the bridge would change its hardware address when a machine is added.
        self.operator.run("ip link set lan address 02:00:00:00:00:01")
        self.operator.run("ip address add 10.0.0.100/24 dev lan")
        (directory / "pids").touch()
        self.callback(self._kill_services)
        (directory / "bin").mkdir()
        for name, script in _STAND_INS.items():
            (directory / "bin" / name).write_text(f"#!/bin/sh -e\n{script}\n")
            (directory / "bin" / name).chmod(0o755)
        self.environment = {
            "PATH": f"{directory}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(directory),
            "MACHINES": str(directory),
            "ETCDCTL_DIAL_TIMEOUT": f"{TIMEOUT_SECONDS}s",
            "ETCDCTL_COMMAND_TIMEOUT": f"{TIMEOUT_SECONDS}s",
        }

    def add(self, address):
        namespace = self._namespace()
        veth = f"type veth peer name eth0 netns {namespace.path}"
        self.operator.run(f"ip link add to{address} up master lan {veth}")
        namespace.run(f"ip address add {address}/24 dev eth0")
        namespace.run("ip link set eth0 up")
        root = self.directory / address
        for name in ("etc", "var", "home"):
            (root / name).mkdir(parents=True)
        for name in ("passwd", "group", "ld.so.cache"):
            shutil.copy(f"/etc/{name}", root / "etc")
        (root / "network").symlink_to(namespace.path)

    def type(self, commands, stdin=""):
        """Runs commands in a new shell of the operator, and returns their output."""
        with self.operator.entered():
            result = subprocess.run(
                ["bash", "-ec", commands],
                cwd=self.directory,
                env=self.environment,
                input=stdin,
                capture_output=True,
                text=True,
            )
        assert result.returncode == 0, commands + result.stdout + result.stderr
        return result.stdout

    def started_services(self):
        return list(map(int, (self.directory / "pids").read_text().split()))

    def _namespace(self):
        namespace = Namespace()
        self.callback(namespace.close)
        return namespace

    def _kill_services(self):
        for pid in self.started_services():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)

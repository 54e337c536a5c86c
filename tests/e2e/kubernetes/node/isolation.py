"""Gives a scenario namespaces and cgroups of its own, and removes all that it leaves."""

import contextlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

from tests.e2e.kubernetes.node import images
from tests.e2e.kubernetes.process import Failure, step
from tests.harness.waiting import wait_until

SCENARIOS = ("helm", "helm-faults", "helm-states", "undelete", "undelete-on-etcd")

ADDRESS = "10.250.0.1"
CGROUPS = Path("/sys/fs/cgroup")
CNI_PLUGINS = "/usr/lib/cni"
PROGRAMS = images.CACHE / "programs"

PROVISIONED_VOLUMES = Path("/tmp/hostpath_pv")
"""kube-controller-manager's provisioner has this path built in."""

PACKAGES = {
    "catatonit": "catatonit",
    "containerd": "containerd",
    "containernetworking-plugins": f"{CNI_PLUGINS}/bridge",
    "iproute2": "ip",
    "iptables": "iptables",
    "mmdebstrap": "mmdebstrap",
    "runc": "runc",
}
"""Maps Debian's packages to one program of each."""


def missing_requirement() -> str | None:
    if os.geteuid():
        return "root"
    if not (CGROUPS / "memory").is_dir():
        return "cgroup v1 (boot with systemd.unified_cgroup_hierarchy=0)"
    if missing := [name for name, program in PACKAGES.items() if not shutil.which(program)]:
        return f"`apt-get install {' '.join(missing)}`"
    return None if PROGRAMS.exists() or shutil.which("micromamba") else "micromamba"


def run_on_node(scenario, directory):
    """Raises Failure."""
    if not PROGRAMS.exists():
        packages = ("-c", "conda-forge", "coredns", "kubernetes-client")
        subprocess.run(["micromamba", "create", "-qy", "-p", PROGRAMS, *packages], check=True)
    with step("build the images"):
        images.build(directory / "images.tar")
    PROVISIONED_VOLUMES.mkdir(exist_ok=True)
    command = (
        *("unshare", "--mount", "--net", "--pid", "--uts", "--ipc", "--cgroup"),
        *("--mount-proc", "--kill-child"),
        *("bash", Path(__file__).with_name("enter.sh"), directory, ADDRESS),
        *(sys.executable, "-m", __package__, scenario, directory),
    )
    with _child_cgroups() as join:
        if subprocess.run(command, preexec_fn=join).returncode:
            raise Failure(f"the scenario {scenario}")


@contextlib.contextmanager
def _child_cgroups():
    """Yields a function that moves its process into them. The caller's limits still apply."""
    groups = []

    def join():
        for group in groups:
            (group / "cgroup.procs").write_text(str(os.getpid()))

    try:
        for line in Path("/proc/self/cgroup").read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            parent = CGROUPS / (controllers.removeprefix("name=") or "unified") / path.lstrip("/")
            if not parent.exists():
                continue
            group = parent / f"vard-http-node-{os.getpid()}"
            group.mkdir()
            groups.append(group)
            if controllers == "cpuset":  # A new one is empty, and accepts no process.
                for name in ("cpuset.cpus", "cpuset.mems"):
                    (group / name).write_text((parent / name).read_text())
            if "cpu" in controllers.split(","):  # The default is the weight of a single process.
                (group / "cpu.shares").write_text(str(4 * 1024))
        yield join
    finally:
        for group in groups:
            for path, _, _ in os.walk(group, topdown=False):
                # After Ctrl-C, a cgroup is busy until its killed processes have exited.
                wait_until(Path(path).rmdir, stops_raising=(OSError,))

"""Runs real Kubernetes on three members. See docs/internals/verification.md."""

import argparse
import contextlib
import shutil
import sys
import tempfile
from pathlib import Path

from tests.e2e.compat.kubernetes import StoreError
from tests.e2e.kubernetes import (
    faults,
    full_store,
    hanging_disks,
    kubeadm,
    noisy_clients,
    restore,
    soak,
    stateful_set,
    takeover,
    upgrade,
)
from tests.e2e.kubernetes.control_plane import ControlPlane
from tests.e2e.kubernetes.loopback import is_isolated, isolate
from tests.e2e.kubernetes.node import isolation
from tests.e2e.kubernetes.process import Failure
from tests.e2e.kubernetes.programs import Programs, ProgramsMissing, find_programs
from tests.harness.servers.processes import StartFailed

SCENARIOS = (
    *isolation.SCENARIOS,
    "kubeadm",
    "replace",
    "takeover",
    "statefulset",
    "faults",
    "hanging-disks",
    "upgrade",
    "restore",
    "full-store",
)

NEED_NAMESPACES = ("kubeadm", "replace", "takeover")
"""kubeadm changes its root, and its sockets cannot be checked."""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("make kubernetes FLAGS=", description=__doc__)
    choice = parser.add_mutually_exclusive_group()
    choice.add_argument("--only", choices=SCENARIOS, help="run one scenario instead of all")
    choice.add_argument("--soak", type=int, metavar="MINUTES", help="run steady churn instead")
    parser.add_argument(
        "--store",
        choices=("vard", "etcd"),
        default="vard",
        help="etcd gives a baseline for the faults, the hanging disks, the full store or the soak",
    )
    parser.add_argument(
        "--keep-logs", action="store_true", help="keep the logs even if the run passes"
    )
    group = parser.add_argument_group("faults", "--objects also applies to the upgrade")
    group.add_argument("--objects", type=int, default=5000, help="default: %(default)s")
    group.add_argument("--secrets-mb", type=int, default=280, help="default: %(default)s")
    group.add_argument("--pause", type=float, default=10, help="seconds; default: %(default)s")
    group = parser.add_argument_group("hanging-disks")
    group.add_argument("--hang", type=float, default=60, help="seconds; default: %(default)s")
    group = parser.add_argument_group("soak")
    group.add_argument("--flood", action="store_true", help="add a client that floods /flood/")
    group.add_argument("--list-all", action="store_true", help="add a client that lists all keys")
    arguments = parser.parse_args()
    if arguments.soak is not None and arguments.soak < 1:
        parser.error("--soak takes at least one minute")
    if (arguments.flood or arguments.list_all) and not arguments.soak:
        parser.error("--flood and --list-all need --soak")
    return arguments


def select_scenarios(arguments: argparse.Namespace) -> tuple[str, ...]:
    if arguments.soak:
        return ("soak",)
    if arguments.only:
        return (arguments.only,)
    return ("faults",) if arguments.store == "etcd" else SCENARIOS


def run_scenario(
    name: str, arguments: argparse.Namespace, programs: Programs, directory: Path
) -> None:
    directory.mkdir()
    match name:
        case "kubeadm":
            kubeadm.run_new_cluster(programs, directory)
        case "replace":
            kubeadm.run_replacement(programs, directory)
        case "takeover":
            takeover.run_takeover(programs, directory)
        case "statefulset":
            stateful_set.run(directory)
            print("Passed: the StatefulSet's members keep their data.")
        case _ if name in isolation.SCENARIOS:
            isolation.run_on_node(name, directory)
        case "faults":
            with contextlib.closing(ControlPlane(arguments.store, programs, directory)) as plane:
                faults.Scenario(plane, arguments).run()
        case "hanging-disks":
            hanging_disks.run(programs, directory, arguments)
        case "upgrade":
            upgrade.run(programs, directory, arguments)
        case "restore":
            restore.run(programs, directory)
        case "full-store":
            full_store.run(programs, directory, arguments.store)
        case "soak":
            clients: dict[str, soak.Client] = {}
            if arguments.flood:
                clients["flooder"] = noisy_clients.flood
            if arguments.list_all:
                clients["lister"] = noisy_clients.list_everything
            plane = ControlPlane(arguments.store, programs, directory, compaction_interval="1m")
            with contextlib.closing(plane):
                soak.run(plane, arguments.soak, clients)


def main() -> int:
    arguments = parse_arguments()
    try:
        programs = find_programs()
    except ProgramsMissing as missing:
        print(missing, file=sys.stderr)
        return 2
    selected = select_scenarios(arguments)
    # A node needs real root, so these run before `isolate` restarts this program without it.
    on_node = [name for name in selected if name in isolation.SCENARIOS]
    if on_node and not is_isolated():
        status = run_scenarios(on_node, arguments, programs)
        if status or arguments.only:
            return status
    if not isolate():
        print("Network namespaces are not available, so Kubernetes' sockets are only checked.")
    return run_scenarios([name for name in selected if name not in on_node], arguments, programs)


def missing_requirement(name: str) -> str | None:
    if name in isolation.SCENARIOS:
        return isolation.missing_requirement()
    return "namespaces" if name in NEED_NAMESPACES and not is_isolated() else None


def run_scenarios(names: list[str], arguments: argparse.Namespace, programs: Programs) -> int:
    directory = Path(tempfile.mkdtemp(prefix="vard-http-kubernetes-"))
    try:
        for name in names:
            if (missing := missing_requirement(name)) is None:
                run_scenario(name, arguments, programs, directory / name)
            elif arguments.only:
                raise Failure(f"the scenario {name} needs {missing}")
            else:
                print(f"Skipped: the scenario {name} needs {missing}.")
    except (Failure, ProgramsMissing, StoreError, StartFailed) as failure:
        print(f"\nFailed: {failure}\nThe logs are in {directory}", file=sys.stderr)
        return 1
    if arguments.keep_logs:
        print(f"The logs are in {directory}")
    else:
        shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())

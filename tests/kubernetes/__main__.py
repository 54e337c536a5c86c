"""Loads a real Kubernetes control plane, breaks its store, and checks that nothing is lost."""

from __future__ import annotations

import argparse
import contextlib
import itertools
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

from tests.compat.kubernetes import Refused, Storage
from tests.harness.processes import StartFailed
from tests.kubernetes import workload
from tests.kubernetes.control_plane import WAIT_SECONDS, ControlPlane, Failure
from tests.kubernetes.loopback import isolate
from tests.kubernetes.programs import Missing, find_programs
from tests.kubernetes.workload import Ledger, Object

WRITERS = 4
WRITES_AFTER_A_FAULT = 30


@contextlib.contextmanager
def step(what: str) -> Iterator[None]:
    print(f"{what} ...", end=" ", flush=True)
    began = time.monotonic()
    yield
    print(f"{time.monotonic() - began:.1f} s", flush=True)


class Run:
    """The steps of one run."""

    def __init__(self, plane: ControlPlane, arguments: argparse.Namespace) -> None:
        self._plane = plane
        self._arguments = arguments
        self._ledger = Ledger(plane)
        self._writers: list[Future[None]] = []

    def all_steps(self) -> None:
        plane, arguments = self._plane, self._arguments
        with step("start"):
            plane.start()
            self._await_controllers("first")
        with step(f"create {arguments.objects} objects"):
            self._load(workload.ordinary, arguments.objects)
        with step(f"create {arguments.secrets_mb} MB of Secrets"):
            self._load(workload.secret, arguments.secrets_mb)
        with step("compact"), self._under_writes("compact"):
            self._compact()
        with step("kill the leader"), self._under_writes("kill"):
            leader = plane.leader()
            plane.kill_member(leader)
            self._await_writes()
            plane.start_members(leader)
        with step(f"pause the leader for {arguments.pause:g} s"), self._under_writes("pause"):
            leader = plane.leader()
            leader.pause()
            time.sleep(arguments.pause)
            leader.resume()
        with step("compact, kill everything, and start until the apiserver is ready"):
            self._compact()
            plane.kill()
            plane.start()
        with step("compare with what was acknowledged"):
            objects = self._ledger.verify()
        with step("wait for the controllers"):
            self._await_controllers("last")
        with step("compare the members"):
            hashed = self._equal_hash()
            plane.wait_ready()
        writes = len(self._ledger.acknowledged)
        print(f"Passed: {writes} acknowledged writes, {objects} objects intact, {hashed}.")

    def _load(self, make: Callable[[int], Object], count: int) -> None:
        pool = ThreadPoolExecutor(WRITERS)
        try:
            for _ in pool.map(lambda number: self._ledger.create(make(number)), range(count)):
                pass
        finally:
            pool.shutdown(wait=False, cancel_futures=True)
        self._plane.check()

    @contextlib.contextmanager
    def _under_writes(self, name: str) -> Iterator[None]:
        """Have writes go on before, during and after the block; print their longest gap."""
        stop, first = threading.Event(), len(self._ledger.acknowledged)
        pool = ThreadPoolExecutor(WRITERS)
        self._writers = [
            pool.submit(self._ledger.churn, stop, f"{name}-{number}") for number in range(WRITERS)
        ]
        try:
            self._await_writes()
            yield
            self._await_writes()
        finally:
            stop.set()
            pool.shutdown(wait=False)
        for writer in self._writers:
            writer.result()
        times = sorted(self._ledger.acknowledged[first:])
        gap = max(later - earlier for earlier, later in itertools.pairwise(times))
        print(f"{len(times)} writes, at most {gap:.1f} s apart;", end=" ")

    def _await_writes(self) -> None:
        acknowledged = self._ledger.acknowledged
        wanted = len(acknowledged) + WRITES_AFTER_A_FAULT

        def enough() -> bool:
            for writer in self._writers:
                if writer.done():
                    writer.result()
            return len(acknowledged) >= wanted

        self._plane.wait(enough, "writes to be acknowledged")

    def _await_controllers(self, name: str) -> None:
        """Create a Deployment, and wait for its pods: watches and the controllers' writes work."""
        self._ledger.create(workload.deployment(name))
        pods = f"app={name}"
        self._plane.wait(lambda: len([*self._ledger.listed("Pod", pods)]) >= 2, f"pods of {pods}")

    def _compact(self) -> None:
        """Compact at the current revision; the apiserver's own compactions stay 30 s behind."""
        store = Storage(self._plane.leader(), WAIT_SECONDS)
        store.ask("KV/Compact", revision=str(store.revision()), physical=True)

    def _equal_hash(self) -> str:
        """Compare HashKV of one revision on all members, and check that there is no alarm."""
        stores = [Storage(member, WAIT_SECONDS) for member in self._plane.members]
        found: list[str] = []

        def compare() -> bool:
            revision = min(store.revision() for store in stores)
            try:
                told = [one.ask("Maintenance/HashKV", revision=str(revision)) for one in stores]
            except Refused as refusal:
                if "compacted" in str(refusal):
                    return False
                raise
            if len({one["compact_revision"] for one in told}) > 1:
                return False  # the apiserver has compacted meanwhile
            hashes = [one["hash"] for one in told]
            if len(set(hashes)) > 1:
                raise Failure(f"HashKV differs at revision {revision}: {hashes}")
            found.append(f"HashKV {hashes[0]} on all members at revision {revision}")
            return True

        self._plane.wait(compare, "hashes between two compactions")
        if alarms := stores[0].ask("Maintenance/Alarm").get("alarms"):
            raise Failure(f"there are alarms: {alarms}")
        return found[0]


def main() -> int:
    parser = argparse.ArgumentParser("make kubernetes FLAGS=", description=__doc__)
    parser.add_argument("--objects", type=int, default=5000, help="default: %(default)s")
    parser.add_argument("--secrets-mb", type=int, default=280, help="default: %(default)s")
    parser.add_argument("--pause", type=float, default=10, help="seconds; default: %(default)s")
    parser.add_argument("--store", choices=("vard", "etcd"), default="vard", help="etcd: a control")
    parser.add_argument("--keep-logs", action="store_true", help="also if the run passes")
    arguments = parser.parse_args()
    try:
        programs = find_programs()
    except Missing as missing:
        print(missing, file=sys.stderr)
        return 2
    if not isolate():
        print("No network namespace is allowed here: Kubernetes' sockets are only checked.")
    directory = Path(tempfile.mkdtemp(prefix="vard-http-kubernetes-"))
    try:
        with contextlib.closing(ControlPlane(arguments.store, programs, directory)) as plane:
            Run(plane, arguments).all_steps()
    except (Failure, Refused, StartFailed) as failure:
        print(f"\nFailed: {failure}\nThe logs are in {directory}", file=sys.stderr)
        return 1
    if arguments.keep_logs:
        print(f"The logs are in {directory}")
    else:
        shutil.rmtree(directory)
    return 0


if __name__ == "__main__":
    sys.exit(main())

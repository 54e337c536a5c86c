"""Loads real Kubernetes, injects faults into its store, and checks for lost writes."""

import argparse
import contextlib
import itertools
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor

from tests.e2e.compat.kubernetes import Storage, StoreError
from tests.e2e.kubernetes import workload
from tests.e2e.kubernetes.control_plane import ControlPlane
from tests.e2e.kubernetes.process import WAIT_TIMEOUT_SECONDS, Failure, step
from tests.e2e.kubernetes.workload import Ledger, Object

WRITERS = 4
WRITES_TO_AWAIT = 30
"""This many writes must be acknowledged before and after each fault."""


class Scenario:
    """Loads the control plane, injects each fault once, and verifies the data."""

    def __init__(self, plane: ControlPlane, arguments: argparse.Namespace) -> None:
        self._plane = plane
        self._arguments = arguments
        self._ledger = Ledger(plane.apiserver)
        self._writers: list[Future[None]] = []

    def run(self) -> None:
        plane = self._plane
        arguments = self._arguments
        with step("start"):
            plane.start()
            self._await_controllers("first")
        with step(f"create {arguments.objects} objects"):
            self._load(workload.mixed_object, arguments.objects)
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
        with step("compact, kill everything, and restart"):
            self._compact()
            plane.kill()
            plane.start()
        self._check_and_report()

    def _check_and_report(self) -> None:
        with step("verify the acknowledged writes"):
            objects = self._ledger.verify()
        with step("wait for the controllers"):
            self._await_controllers("last")
        with step("compare the members"):
            hash_summary = self._compare_hashes()
            self._plane.wait_ready()
        writes = len(self._ledger.acknowledged)
        print(f"Passed: {writes} acknowledged writes, {objects} objects intact, {hash_summary}.")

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
        """Writes before, during and after the block, and prints errors and the longest waits."""
        stop = threading.Event()
        first = len(self._ledger.acknowledged)
        first_error = len(self._ledger.errors)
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
        errors = self._ledger.errors[first_error:]
        failed = f"{len(errors)} failed attempts" + (f", the first: {errors[0]}" if errors else "")
        slowest = f"the slowest took {max(self._ledger.durations[first:]):.1f} s"
        print(f"{len(times)} writes, at most {gap:.1f} s apart, {slowest}, {failed};", end=" ")

    def _await_writes(self) -> None:
        acknowledged = self._ledger.acknowledged
        target = len(acknowledged) + WRITES_TO_AWAIT

        def enough() -> bool:
            for writer in self._writers:
                if writer.done():
                    writer.result()  # This raises the writer's exception.
            return len(acknowledged) >= target

        self._plane.wait(enough, "writes to be acknowledged")

    def _await_controllers(self, name: str) -> None:
        """Creates a Deployment and waits for its pods, which needs working watches and writes."""
        self._ledger.create(workload.deployment(name))
        selector = f"app={name}"

        def has_pods() -> bool:
            pods = list(self._ledger.list_objects("Pod", selector))
            return len(pods) >= workload.PODS_PER_DEPLOYMENT

        self._plane.wait(has_pods, f"pods of {selector}")

    def _compact(self) -> None:
        """Compacts at the current revision. The apiserver's own compactions lag by 30 s."""
        store = Storage(self._plane.leader(), WAIT_TIMEOUT_SECONDS)
        store.call("KV/Compact", revision=str(store.revision()), physical=True)

    def _compare_hashes(self) -> str:
        """Checks that all members have the same HashKV and no alarm, and returns a summary."""
        stores = [Storage(member, WAIT_TIMEOUT_SECONDS) for member in self._plane.members]
        summaries: list[str] = []

        def compare() -> bool:
            revision = min(store.revision() for store in stores)
            try:
                responses = [
                    store.call("Maintenance/HashKV", revision=str(revision)) for store in stores
                ]
            except StoreError as error:
                if "compacted" in str(error):
                    return False
                raise
            if len({response["compact_revision"] for response in responses}) > 1:
                return False  # The apiserver compacted between the requests.
            hashes = [response["hash"] for response in responses]
            if len(set(hashes)) > 1:
                raise Failure(f"HashKV differs at revision {revision}: {hashes}")
            summaries.append(f"HashKV {hashes[0]} on all members at revision {revision}")
            return True

        self._plane.wait(compare, "hashes between two compactions")
        if alarms := stores[0].call("Maintenance/Alarm").get("alarms"):
            raise Failure(f"there are alarms: {alarms}")
        return summaries[0]

"""Hangs each member's disk in turn, while the controller manager must keep its leadership."""

import argparse
import contextlib
import json
import math
import time
from datetime import datetime
from http import HTTPStatus
from pathlib import Path
from typing import Any

from loadtest import slow_sync
from tests.e2e.kubernetes import faults
from tests.e2e.kubernetes.control_plane import ControlPlane
from tests.e2e.kubernetes.process import POLL_INTERVAL_SECONDS, Failure, require, step
from tests.e2e.kubernetes.programs import Programs
from tests.harness.servers.processes import Server

LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager"


class SlowDiskServer(Server):
    """Is vard_http or etcd, with syncs that can be delayed while it runs."""

    def command(self) -> list[str]:
        return [*slow_sync.wrapper(self.directory / "sync-ms"), *super().command()]

    def delay_syncs(self, milliseconds: float) -> None:
        slow_sync.set_delay(self.directory / "sync-ms", milliseconds)


class Scenario(faults.Scenario):
    """Relies on the manager's exit when it cannot renew its lease for 10 s, its default."""

    def run(self) -> None:
        plane = self._plane
        with step("start"):
            for member in plane.members:
                member.delay_syncs(0)
            plane.start()
            self._await_controllers("first")
            elected = self._lease()
        remaining = list(plane.members)
        while remaining:
            # A follower goes first. Then the leader's disk hangs, for as long as one is left.
            leader = plane.leader()
            wants_leader = len(remaining) < len(plane.members)
            member = max(remaining, key=lambda each: (each is leader) == wants_leader)
            remaining.remove(member)
            name = member.endpoint.name
            role = "the leader" if member is leader else "a follower"
            description = f"hang the disk of {name}, {role}, for {self._arguments.hang:g} s"
            with step(description), self._under_writes(name):
                self._hang(member)
        with step("check the manager's lease"):
            self._require_same_leadership(elected)
        self._check_and_report()

    def _hang(self, member: SlowDiskServer) -> None:
        end = time.monotonic() + self._arguments.hang
        member.delay_syncs(math.inf)
        try:
            while time.monotonic() < end:
                self._plane.check()
                time.sleep(POLL_INTERVAL_SECONDS)
        finally:
            member.delay_syncs(0)
        member.wait_ready()

    def _require_same_leadership(self, elected: dict[str, Any]) -> None:
        """Waits for a renewal first, because the manager could be about to give up."""
        before = datetime.fromisoformat(self._lease()["renewTime"])
        self._plane.wait(
            lambda: datetime.fromisoformat(self._lease()["renewTime"]) > before, "a renewal"
        )
        lease = self._lease()
        for field in ("holderIdentity", "acquireTime", "leaseTransitions"):
            require(lease[field] == elected[field], f"the same {field} in {lease} as in {elected}")

    def _lease(self) -> dict[str, Any]:
        status, text = self._plane.apiserver.request("GET", LEASE)
        if status != HTTPStatus.OK:
            raise Failure(f"GET {LEASE}: status {status}, {text[:300]!r}")
        return json.loads(text)["spec"]


def run(programs: Programs, directory: Path, arguments: argparse.Namespace) -> None:
    plane = ControlPlane(
        arguments.store, programs, directory, manager_flags=(), member_class=SlowDiskServer
    )
    with contextlib.closing(plane):
        Scenario(plane, arguments).run()

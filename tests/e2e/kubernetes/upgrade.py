"""Takes the members from the last release to this source and back, while Kubernetes writes."""

import argparse
import contextlib
import http.client
import json
import threading
from pathlib import Path

from loadtest.releases import LAST_RELEASE, unpack
from tests.e2e.kubernetes import faults, workload
from tests.e2e.kubernetes.apiserver import ApiServer
from tests.e2e.kubernetes.control_plane import ControlPlane
from tests.e2e.kubernetes.process import Failure, step
from tests.e2e.kubernetes.programs import Programs
from tests.e2e.kubernetes.workload import Change, Object
from tests.harness.clients.v2 import get
from tests.harness.servers.processes import Server
from vard_http import __version__

RELEASE = LAST_RELEASE

SNAPSHOT_COUNT = 300
"""Small enough that each version starts on snapshots of the other."""


def run(programs: Programs, directory: Path, arguments: argparse.Namespace) -> None:
    release = unpack(RELEASE, directory / "release")
    flags = [f"--snapshot-count={SNAPSHOT_COUNT}"]
    with contextlib.closing(ControlPlane("vard", programs, directory, member_flags=flags)) as plane:
        _RoundTrip(plane, arguments, release).run()


class _Watch:
    """One watch of the ConfigMaps, which is never resumed.

    The apiserver ends it if its own watch of the store fails, and a new list would hide the gap.
    """

    def __init__(self, apiserver: ApiServer) -> None:
        self.changes: set[Change] = set()
        self._failure = ""
        path = f"{workload.PATHS['ConfigMap']}?labelSelector={workload.LABEL}"
        _, listed = apiserver.request("GET", path)
        self._revision = int(json.loads(listed)["metadata"]["resourceVersion"])
        path += f"&watch=true&resourceVersion={self._revision}"
        threading.Thread(target=self._follow, args=(apiserver, path), daemon=True).start()

    def _follow(self, apiserver: ApiServer, path: str) -> None:
        try:
            apiserver.watch(path, self._record)
            self._failure = "the apiserver has ended it"
        except (Failure, OSError, http.client.HTTPException) as error:
            self._failure = str(error)

    def _record(self, event: Object) -> None:
        if event.get("type") not in ("ADDED", "MODIFIED", "DELETED"):
            raise Failure(str(event))
        revision = int(event["object"]["metadata"]["resourceVersion"])
        if revision <= self._revision:
            raise Failure(f"revision {revision} follows {self._revision}")
        self._revision = revision
        self.changes.add(workload.change_of(event["type"], event["object"]))

    def has_seen(self, changes: set[Change]) -> bool:
        if self._failure:
            raise Failure(f"the watch has failed: {self._failure}")
        return changes <= self.changes


class _RoundTrip(faults.Scenario):
    """Has the load and the checks of the faults, with restarts in their place."""

    def __init__(self, plane: ControlPlane, arguments: argparse.Namespace, release: Path) -> None:
        super().__init__(plane, arguments)
        self._sources = {RELEASE: release, __version__: None}

    def run(self) -> None:
        plane = self._plane
        with step(f"start {RELEASE}"):
            for member in plane.members:
                member.source = self._sources[RELEASE]
            plane.start()
            self._await_controllers("first")
            watch = _Watch(plane.apiserver)
        with step(f"create {self._arguments.objects} objects"):
            self._load(workload.mixed_object, self._arguments.objects)
        for name, version in (("upgrade", __version__), ("rollback", RELEASE)):
            with step(f"{name} to {version}"), self._under_writes(name):
                self._switch_all(version)
                self._await_snapshots()
                self._await_controllers(name)
            with step("verify the writes, the events and the members"):
                summary = self._verify(watch)
        print(f"Passed: {RELEASE} to {__version__} and back; {summary}.")

    def _switch_all(self, version: str) -> None:
        """The leader goes last, so that each version leads the other in one of the directions."""
        plane = self._plane
        leader = plane.leader()
        for member in sorted(plane.members, key=lambda member: member is leader):
            member.terminate()
            plane.stopped.add(member)
            self._await_writes()
            member.source = self._sources[version]
            plane.start_members(member)
            if f'"{version}"'.encode() not in get(member, "/metrics").body:
                raise Failure(f"{member.endpoint.name} does not report version {version}")
            self._await_writes()

    def _await_snapshots(self) -> None:
        def count(member: Server) -> int:
            return member.log().count("snapshot taken")

        before = {member: count(member) for member in self._plane.members}
        self._plane.wait(lambda: all(count(each) > before[each] for each in before), "snapshots")

    def _verify(self, watch: _Watch) -> str:
        objects = self._ledger.verify()
        expected = {change for change in self._ledger.changes if change.kind == "ConfigMap"}
        self._plane.wait(lambda: watch.has_seen(expected), "an event for every write")
        if surplus := watch.changes - expected:
            raise Failure(f"{len(surplus)} events of no write: {min(surplus)}, ...")
        return (
            f"{len(self._ledger.acknowledged)} acknowledged writes, {objects} objects intact,"
            f" {len(expected)} events in one watch, {self._compare_hashes()}"
        )

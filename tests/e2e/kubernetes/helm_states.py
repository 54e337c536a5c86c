"""Tries each of the chart's operations in each state of three members.

None may cost a quorum or a write. Each refusal says to repair the pods first, so the refused
operations must then succeed.
"""

import time

from tests.e2e.kubernetes.node.cluster import running_node
from tests.e2e.kubernetes.process import Failure, require
from tests.e2e.kubernetes.releases import Release, Writer

STATES = {
    "no quorum": (0, 1),
    "all down": (0, 1, 2),
    "pod 0 down": (0,),
    "pod 1 down": (1,),
    "pod 2 down": (2,),
    "healthy": (),
}

SETTLE_SECONDS = 5
"""The StatefulSet's controller has then deleted the pod that it will delete first."""


def run(programs, directory):
    with running_node(programs, directory) as node:
        release = Release("store", node, preUpgradeJob={"waitSeconds": 10})
        release.apply()
        with Writer(release) as writer:
            for name, down in STATES.items():
                with writer.step(name):
                    Operations(release, writer, down).run()
    print(f"Passed: the chart's members keep all {len(writer.acknowledged)} acknowledged writes.")


class Operations:
    def __init__(self, release, writer, down):
        self._release = release
        self._writer = writer
        self._down = down
        self._earlier = (release.revision(), dict(release.values))

    def run(self):
        release = self._release
        self.upgrade()  # A rollback must have pods to restart.
        release.await_members()
        operations = (self.upgrade, self.roll_back, self.restore, self.grow, self.shrink)
        with release.node.unmountable(*(f"store-{ordinal}" for ordinal in self._down)):
            refused = [each for each in operations if not self._is_accepted(each)]
        print(f"refused {[each.__name__ for each in refused]};", end=" ")
        require(self._down or not refused, "no refusal in a healthy cluster")
        release.await_members()
        for operation in refused:
            operation()
            release.await_members()
        release.apply(replicaCount=3)

    def _is_accepted(self, operation):
        before = self._running_containers()
        try:
            operation()
        except Failure as failure:
            steps = ("Repair ", "until the pods are ready")
            require(any(text in str(failure) for text in steps), f"a remedy in {failure}")
            if operation == self.roll_back:
                require("shows as deployed" in str(failure), f"a way on in {failure}")
                self._release.helm("rollback", self._release.revision())
            require(self._running_containers() == before, "no restart after a refusal")
            return False
        if not self._down:
            self._release.await_members()
        elif len(self._down) == 1:
            time.sleep(SETTLE_SECONDS)
            self._writer.await_write()
            if self._release.values["replicaCount"] == 3:
                require(self._running_containers() == before, "no restart within the quorum")
        return True

    def _running_containers(self):
        """Is empty without a quorum, as a restart then costs nothing."""
        ordinals = {0, 1, 2} - set(self._down) if len(self._down) < 2 else ()
        return [self._release.node.container(f"store-{n}").get("containerID") for n in ordinals]

    def upgrade(self):
        self._release.upgrade(podAnnotations={"restart": str(self._release.revision())})

    def roll_back(self):
        revision, values = self._earlier
        self._release.helm("rollback", revision)
        self._release.values = dict(values)

    def restore(self):
        """Volumes with data exist, so this place must never be read."""
        url = f"s3://unused/{self._release.revision()}"
        self._release.upgrade(startFromSnapshot={"enabled": True, "url": url})

    def grow(self):
        self._release.upgrade(replicaCount=5)

    def shrink(self):
        self._release.upgrade(replicaCount=1)

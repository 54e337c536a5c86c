"""Follows the procedures of docs/helm.md under writes, none of which may be lost."""

import contextlib
import os
import signal

from tests.harness import v3
from tests.harness.processes import start_server
from tests.kubernetes import process
from tests.kubernetes.pods import image_variables
from tests.kubernetes.process import Failure, step, wait
from tests.kubernetes.releases import Release, Writer, running_kubelet

FORCE_ANNOTATION = "vard-http/force-new-cluster"


def run(programs, directory):
    with running_kubelet(programs, directory) as kubelet:
        spec = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
        kubelet.request(
            "POST", "persistentvolumeclaims", {"metadata": {"name": "backups"}, "spec": spec}
        )
        release = Release("store", kubelet, directory, backup={"existingClaim": "backups"})
        with step("install the chart with one member"):
            release.apply(replicaCount=1)
        with Writer(release.client(*range(5))) as writer:
            Lifecycle(release, writer, directory).run()
        with step("start three members from the continuous backup"):
            restore(release, writer.acknowledged, directory)
        with step("take over from etcd with standbyOf"):
            take_over(kubelet, directory)
        with step("install three members, and recover from the loss of two volumes"):
            lose_quorum(kubelet, directory)
    print(f"Passed: the chart's members keep all {len(writer.acknowledged)} acknowledged writes.")


def require(condition, what):
    if not condition:
        raise Failure(f"expected {what}")


def lose_volumes(kubelet, *pods):
    containers = [kubelet.container(pod) for pod in pods]
    for pod, container in zip(pods, containers, strict=True):
        kubelet.request("DELETE", f"persistentvolumeclaims/data-{pod}")
        os.kill(container.pid, signal.SIGKILL)
    for pod in pods:
        kubelet.request("DELETE", f"pods/{pod}")


class Lifecycle:
    def __init__(self, release, writer, directory):
        self._release = release
        self._kubelet = release.kubelet
        self._writer = writer
        self._directory = directory

    def run(self):
        release = self._release
        secrets = self._secrets()
        first = self._kubelet.container("store-0")
        for size in (3, 5, 3):
            with self._step(f"change replicaCount to {size}"):
                release.apply(replicaCount=size)
        with self._step("roll back to one member"):
            release.helm("rollback", 1)
            release.values["replicaCount"] = 1
            release.await_members()
        with self._step("grow to five on the volumes of removed members"):
            release.apply(replicaCount=5)
        require(self._kubelet.container("store-0") is first and first.starts == 1, "no restart")
        with self._step("refuse unsafe changes"):
            self._refuse_unsafe_changes()
        staying = {name: id for name, id in release.voters().items() if name < "store-3"}
        with self._step("shrink to three, with a rolling restart in the same upgrade"):
            release.apply(replicaCount=3, podAnnotations={"restart": "1"})
        require(self._kubelet.container("store-0") is not first, "a new pod")
        with self._step("uninstall, and install on the kept volumes"):
            release.uninstall()
            release.apply()
        require(release.voters() == staying, "the same members after restarts")
        with self._step("lose a pod with its volume"):
            lose_volumes(self._kubelet, "store-0")
            release.await_members()
        require(release.voters()["store-0"] != staying["store-0"], "a new ID")
        require(self._secrets() == secrets, "unchanged Secrets")

    @contextlib.contextmanager
    def _step(self, description):
        writer = self._writer
        writer.longest_pause = 0
        with step(description):
            yield
            written = len(writer.acknowledged)
            wait(lambda: len(writer.acknowledged) > written, "a write", self._kubelet.check)
            self._release.require_keys(list(writer.acknowledged))
            print(f"writes paused for {writer.longest_pause:.1f} s of", end=" ")

    def _secrets(self):
        return [
            self._kubelet.secret(f"store{suffix}") for suffix in ("", "-client-tls", "-peer-tls")
        ]

    def _refuse_unsafe_changes(self):
        members = self._release.voters()
        self._refuses("URLs cannot change", auth={"peer": {"secureTransport": False}})
        self._refuses("URLs cannot change", fullnameOverride="other")
        self._refuses("would not change root's password", auth={"rbac": {"rootPassword": "new"}})
        paused = self._kubelet.container("store-1").pid
        os.kill(paused, signal.SIGSTOP)
        self._refuses("pre-upgrade", replicaCount=3, preUpgradeJob={"waitSeconds": 10})
        os.kill(paused, signal.SIGCONT)
        logs = "".join(path.read_text() for path in self._directory.glob("store-resize-*.log"))
        require("store-1 has to stay, but is down" in logs, "the cause in the Job's log")
        self._release.await_members()
        require(self._release.voters() == members, "the same members after a refusal")

    def _refuses(self, reason, **changes):
        try:
            self._release.apply(**changes)
        except Failure as failure:
            require(reason in str(failure), f"{reason!r} in {failure}")
        else:
            raise Failure(f"the chart has accepted {changes}")


def restore(source, keys, directory):
    source.apply(replicaCount=1)  # The backup is asynchronous, and catches up meanwhile.
    source.uninstall()
    auth = {"rbac": {"rootPassword": source.password()}}
    release = Release("restored", source.kubelet, directory, auth=auth)
    release.apply(replicaCount=3, startFromSnapshot={"enabled": True, "existingClaim": "backups"})
    with release.client(0) as client:
        client.put("/later", "")
    lose_volumes(release.kubelet, "restored-0")  # It must rejoin, and not restore again.
    release.await_members()
    release.require_keys([*keys, "/later"])
    release.uninstall()


def take_over(kubelet, directory):
    release = Release("standby", kubelet, directory, auth={"rbac": {"rootPassword": "root"}})
    with start_server("etcd") as etcd:
        v3.put(etcd, "/key", "value")
        v3.enable_auth(etcd)
        release.apply(replicaCount=3, standbyOf=[etcd.endpoint.client_url])
        access = ("--endpoints", release.url(0), "--cacert", release.ca_file, "--user", "root:root")
        standby = ("vardctl", *access, "standby")

        def is_verified():
            with contextlib.suppress(Failure):
                return process.run([*standby, "status"], image_variables())

        wait(is_verified, "the standby", kubelet.check)
        takeover = ("takeover", "--yes", "--source-isolated", f"--stop-source=kill -9 {etcd.pid}")
        process.run([*standby, *takeover], image_variables())
    release.apply(standbyOf=[])
    release.require_keys(["/key"])
    release.uninstall()


def lose_quorum(kubelet, directory):
    release = Release("forced", kubelet, directory)
    release.apply(replicaCount=3)
    with release.client(2) as client:
        client.put("/key", "value")
    survivor = kubelet.container("forced-2")

    def annotate(annotations):
        def is_stored():
            pod = kubelet.request("GET", "pods/forced-2")
            pod["metadata"]["annotations"] = annotations
            return kubelet.request("PUT", "pods/forced-2", pod)["kind"] == "Pod"

        wait(is_stored, "the annotation", kubelet.check)

    def restart():
        def starts():
            logs = directory.glob("forced-2*.log")
            return sum(path.read_text().count("listening for peers") for path in logs)

        before = starts()
        os.kill(survivor.pid, signal.SIGTERM)
        wait(lambda: starts() > before, "the restart", kubelet.check)

    for was_forced in (False, True):
        lose_volumes(kubelet, "forced-0", "forced-1")
        if was_forced:
            restart()
        annotate({FORCE_ANNOTATION: "true"})
        restart()
        annotate({})
        release.await_members()
        release.require_keys(["/key"])
    release.uninstall()

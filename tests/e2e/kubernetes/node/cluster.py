"""Starts the node, and operates it with kubectl."""

import base64
import contextlib
import json
import os
from pathlib import Path

from tests.e2e.kubernetes.control_plane import ControlPlane
from tests.e2e.kubernetes.node.daemons import CONTAINERD_SOCKET, node_daemons
from tests.e2e.kubernetes.node.isolation import PROGRAMS
from tests.e2e.kubernetes.process import Failure, run, step, wait

NAMESPACE = "shop"
VOLUMES = Path("/var/lib/volumes")
VOLUME_COUNT = 40


@contextlib.contextmanager
def running_node(programs, directory):
    """Yields a node whose NAMESPACE enforces the Pod Security level `restricted`."""
    with contextlib.closing(ControlPlane("vard", programs, directory)) as plane:
        with step("start a node"):
            plane.start()
            node = Node(plane, programs, directory)
            node.start()
            labels = {"pod-security.kubernetes.io/enforce": "restricted"}
            node.apply(manifest("Namespace", NAMESPACE, labels))
            node.apply(*(local_volume(f"disk-{number}") for number in range(VOLUME_COUNT)))
        yield node


def manifest(kind, name, labels=None, **fields):
    metadata = {"name": name, "labels": labels}
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, **fields}


def local_volume(name):
    """Unlike a hostPath volume, it gets the pod's fsGroup."""
    (VOLUMES / name).mkdir(parents=True)
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    spec = {
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "8Gi"},
        "local": {"path": str(VOLUMES / name)},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
    }
    return manifest("PersistentVolume", name, spec=spec)


class Node:
    """Its processes end with the scenario's PID namespace."""

    def __init__(self, plane, programs, directory):
        self.directory = directory
        self.environment = {
            "HELM_MAX_HISTORY": "0",
            "HOME": str(directory),
            "KUBECONFIG": str(directory / "kubeconfig"),
            "PATH": f"{PROGRAMS}/bin:{os.environ['PATH']}",
        }
        self._plane = plane
        self._daemons = node_daemons(programs, directory)

    def start(self):
        containerd, *others = self._daemons
        containerd.start()
        wait(CONTAINERD_SOCKET.exists, "containerd", containerd.check)
        archive = self.directory / "images.tar"
        run(["ctr", "--namespace=k8s.io", "images", "import", archive], self.environment)
        archive.unlink()
        for daemon in others:
            daemon.start()
        self.wait(lambda: " Ready " in self.kubectl("get", "nodes"), "the node")

    def wait(self, condition, what):
        wait(condition, what, self._check)

    def _check(self):
        for daemon in self._daemons:
            if daemon.status is not None:
                daemon.check()

    def kubectl(self, *arguments):
        return run(["kubectl", f"--namespace={NAMESPACE}", *arguments], self.environment)

    def shell(self, line):
        """Runs a printed command as it is."""
        return run(["sh", "-ec", line], self.environment)

    def apply(self, *manifests):
        path = self.directory / "manifests.json"
        path.write_text("".join(map(json.dumps, manifests)))
        self.kubectl("apply", "-f", path)

    def get(self, path, group="/api/v1", namespace=NAMESPACE):
        """Returns None if it does not exist. This is cheap enough for polling, unlike kubectl."""
        status, text = self._plane.apiserver.request(
            "GET", f"{group}/namespaces/{namespace}/{path}"
        )
        if status not in (200, 404):
            raise Failure(f"GET {path}: status {status}, {text[:300]!r}")
        return json.loads(text) if status == 200 else None

    def delete(self, *paths):
        """Returns when each object is gone or has been replaced.

        kubectl's own wait can hang on a replacement with the same name (Kubernetes issue 135562).
        """

        def uids():
            return {found["metadata"]["uid"] for found in map(self.get, paths) if found}

        old = uids()
        self.kubectl("delete", "--wait=false", "--ignore-not-found", *paths)
        self.wait(lambda: old.isdisjoint(uids()), f"the deletion of {', '.join(paths)}")

    def lose_volumes(self, *pods):
        claims = (f"persistentvolumeclaims/data-{pod}" for pod in pods)
        self.delete(*claims, *(f"pods/{pod}" for pod in pods))

    def secret(self, name):
        data = self.get(f"secrets/{name}")["data"]
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def container(self, pod):
        """Returns its status, which is empty while there is none."""
        status = (self.get(f"pods/{pod}") or {}).get("status", {})
        return status.get("containerStatuses", [{}])[0]

    def signal(self, pod, name):
        container = self.container(pod)["containerID"].removeprefix("containerd://")
        command = ["ctr", "--namespace=k8s.io", "tasks", "kill", f"--signal={name}", container]
        run(command, self.environment)

    @contextlib.contextmanager
    def unmountable(self, *pods):
        """Keeps pods down, as a volume that cannot be attached would."""
        claims = (self.get(f"persistentvolumeclaims/data-{pod}") for pod in pods)
        paths = [VOLUMES / claim["spec"]["volumeName"] for claim in claims]
        for path in paths:
            path.rename(path.with_suffix(".away"))
        if pods:
            self.delete(*(f"pods/{pod}" for pod in pods))
        yield
        for path in paths:
            path.with_suffix(".away").rename(path)
        if pods:  # Otherwise the kubelet's backoff takes up to two minutes.
            self.delete(*(f"pods/{pod}" for pod in pods))

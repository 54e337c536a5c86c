"""Follows the procedures of docs/guides/helm.md under writes, none of which may be lost."""

import contextlib

from tests.e2e.kubernetes import process
from tests.e2e.kubernetes.node.cluster import manifest, running_node
from tests.e2e.kubernetes.node.isolation import ADDRESS
from tests.e2e.kubernetes.pods import image_variables
from tests.e2e.kubernetes.process import Failure, require, step
from tests.e2e.kubernetes.releases import Release, Writer
from tests.harness.clients import v3
from tests.harness.servers.processes import Endpoint, Server

FORCE_ANNOTATION = "vard-http/force-new-cluster"


def run(programs, directory):
    with running_node(programs, directory) as node:
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        node.apply(manifest("PersistentVolumeClaim", "backups", spec=spec))
        release = Release("store", node, backup={"existingClaim": "backups"})
        with step("install the chart with one member"):
            release.apply(replicaCount=1)
        with Writer(release) as writer:
            Lifecycle(release, writer).run()
        with step("start three members from the continuous backup"):
            restore(release, writer.acknowledged)
        with step("replace etcd with standbyOf"):
            replace_etcd(node)
        with step("install three members, and recover from the loss of two volumes"):
            lose_quorum(node)
    print(f"Passed: the chart's members keep all {len(writer.acknowledged)} acknowledged writes.")


class Lifecycle:
    def __init__(self, release, writer):
        self._release = release
        self._node = release.node
        self._writer = writer

    def run(self):
        release = self._release
        secrets = self._secrets()
        first = self._node.container("store-0")["containerID"]
        for size in (3, 5, 3):
            with self._writer.step(f"change replicaCount to {size}"):
                release.apply(replicaCount=size)
        with self._writer.step("roll back to one member"):
            release.helm("rollback", 1)
            release.values["replicaCount"] = 1
            release.await_members()
        with self._writer.step("grow to five on the volumes of removed members"):
            release.apply(replicaCount=5)
        require(self._node.container("store-0")["containerID"] == first, "no restart")
        with self._writer.step("refuse unsafe changes"):
            self._refuse_unsafe_changes()
        staying = {name: id for name, id in release.voters().items() if name < "store-3"}
        with self._writer.step("shrink to three, with a rolling restart in the same upgrade"):
            release.apply(replicaCount=3, podAnnotations={"restart": "1"})
        require(self._node.container("store-0")["containerID"] != first, "a new pod")
        with self._writer.step("uninstall, and install on the kept volumes"):
            release.uninstall()
            release.apply()
        require(release.voters() == staying, "the same members after restarts")
        with self._writer.step("lose a pod with its volume"):
            self._node.lose_volumes("store-0")
            release.await_members()
        require(release.voters()["store-0"] != staying["store-0"], "a new ID")
        require(self._secrets() == secrets, "unchanged Secrets")

    def _secrets(self):
        return [self._node.secret(f"store{suffix}") for suffix in ("", "-client-tls", "-peer-tls")]

    def _refuse_unsafe_changes(self):
        members = self._release.voters()
        self._release.refuses("URLs cannot change", auth={"peer": {"secureTransport": False}})
        self._release.refuses("URLs cannot change", fullnameOverride="other")
        self._release.refuses("would lose --cert-file", auth={})
        auth = self._release.values["auth"] | {"rbac": {"rootPassword": "new"}}
        self._release.refuses("would not change root's password", auth=auth)
        self._node.signal("store-1", "SIGSTOP")
        self._release.refuses("store-1 has to stay, but is down", replicaCount=3)
        self._node.signal("store-1", "SIGCONT")
        self._release.await_members()
        require(self._release.voters() == members, "the same members after a refusal")


def restore(source, keys):
    source.apply(replicaCount=1)  # The backup is asynchronous, and catches up meanwhile.
    source.uninstall()
    auth = {"rbac": {"rootPassword": source.password()}}
    release = Release("restored", source.node, auth=auth)
    release.apply(replicaCount=3, startFromSnapshot={"enabled": True, "existingClaim": "backups"})
    with release.client(0) as client:
        client.put("/later", "")
    release.node.lose_volumes("restored-0")  # It must rejoin, and not restore again.
    release.await_members()
    release.require_keys([*keys, "/later"])
    release.uninstall()


def replace_etcd(node):
    """etcd has authentication, as in Bitnami's chart, so the manual has it promoted by force."""
    release = Release("standby", node, auth={"rbac": {"rootPassword": "root"}})
    endpoint = Endpoint()
    url = endpoint.client_url.replace(process.HOST, ADDRESS)
    flags = [f"--listen-client-urls={url},{endpoint.client_url}", f"--advertise-client-urls={url}"]
    with Server("etcd", endpoint, extra_flags=flags) as etcd:
        etcd.start()
        v3.put(etcd, "/key", "value")
        v3.enable_auth(etcd)
        release.apply(replicaCount=3, standbyOf=[url])
        access = ("--endpoints", release.url(0), "--cacert", release.ca_file, "--user", "root:root")
        standby = ("vardctl", *access, "standby")

        def is_verified():
            with contextlib.suppress(Failure):
                return process.run([*standby, "status"], image_variables())

        node.wait(is_verified, "the standby")
        etcd.kill()
        process.run([*standby, "promote", "--force", "--yes"], image_variables())
    release.apply(standbyOf=[])
    release.require_keys(["/key"])
    release.uninstall()


def lose_quorum(node):
    release = Release("forced", node)
    release.apply(replicaCount=3)
    with release.client(2) as client:
        client.put("/key", "value")

    def restart():
        before = node.container("forced-2")["containerID"]

        def has_restarted():
            with contextlib.suppress(Failure):
                is_new = node.container("forced-2")["containerID"] != before
                return is_new and "listening for peers" in node.kubectl("logs", "forced-2")

        node.kubectl("exec", "forced-2", "--", "sh", "-c", "kill 1")
        node.wait(has_restarted, "the restart")

    for was_forced in (False, True):
        node.lose_volumes("forced-0", "forced-1")
        if was_forced:
            restart()
        node.kubectl("annotate", "pod/forced-2", f"{FORCE_ANNOTATION}=true")
        restart()
        node.kubectl("annotate", "pod/forced-2", f"{FORCE_ANNOTATION}-")
        release.await_members()
        release.require_keys(["/key"])
    release.uninstall()

"""Runs the procedures of docs/guides/kubernetes.md on the manifests that kubeadm writes."""

import contextlib
import json
import shutil
from collections.abc import Iterator
from pathlib import Path

from tests.e2e.kubernetes import workload
from tests.e2e.kubernetes.apiserver import ApiServer
from tests.e2e.kubernetes.nodes import Node
from tests.e2e.kubernetes.pods import (
    ETCD_COMMAND,
    MANIFESTS,
    Network,
    Pod,
    read_manifests,
    start_all,
)
from tests.e2e.kubernetes.process import Failure, run, step, wait
from tests.e2e.kubernetes.programs import Programs
from tests.e2e.kubernetes.validation import validate_manifests
from tests.e2e.kubernetes.workload import Ledger

OBJECTS_PER_STEP = 20

TRANSIENT_ERRORS = ("unhealthy cluster", "not enough started members", "in sync with leader")
"""A membership change fails with these until the previous member has started and caught up."""

OLD_ETCD_TAG = "3.5.24-0"
"""For this tag, kubeadm writes flags that Debian's etcd 3.4 accepts too."""


class Cluster:
    """A Cluster is three nodes with their etcd pods, and one apiserver."""

    def __init__(self, programs: Programs, directory: Path) -> None:
        self.network = Network()
        self.nodes = [Node(programs.kubeadm, n, directory, self.network) for n in (1, 2, 3)]
        self.pods: list[Pod] = []
        self._programs = programs
        self._directory = directory
        self._stack = contextlib.ExitStack()
        self._stack.callback(self.network.close)

    def close(self) -> None:
        self._stack.close()

    def add_member(self, image_tag: str = "", program: str | None = None) -> None:
        """Starts the next node's pod, with `program` in place of the image's `etcd` if given.

        As with `kubeadm join`, a later member is added as a learner, started and promoted.
        """
        members = self.nodes[: len(self.pods) + 1]
        node = members[-1]
        node.issue_certificates(members[0])
        pod = node.create_pod(members, image_tag)
        self._stack.callback(pod.kill)
        if program:
            pod.command = [program, *pod.arguments]
        if self.pods:
            peer_url = pod.flag("initial-advertise-peer-urls")
            flags = ("--learner", f"--peer-urls={peer_url}", "--write-out=json")
            added = self.etcdctl("member", "add", node.name, *flags)
            pod.start()
            self.etcdctl("member", "promote", f"{json.loads(added)['member']['ID']:x}")
        else:
            pod.start()
        self.pods.append(pod)

    def etcdctl(self, *arguments: object) -> str:
        """Runs etcdctl on the first member, retries after TRANSIENT_ERRORS, and returns the
        output."""
        store = self.nodes[0].store_access(self.pods[:1])
        command = [
            find_program("etcdctl"),
            f"--endpoints={store.urls[0]}",
            f"--cacert={store.ca_file}",
            f"--cert={store.cert_file}",
            f"--key={store.key_file}",
            *arguments,
        ]
        outputs = []

        def succeeds() -> bool:
            try:
                outputs.append(run(command, {}))
            except Failure as failure:
                if not any(error in str(failure) for error in TRANSIENT_ERRORS):
                    raise
            return bool(outputs)

        wait(succeeds, f"etcdctl {arguments}", self.check)
        return outputs[0]

    def create_apiserver(self) -> ApiServer:
        store = self.nodes[0].store_access(self.pods)
        apiserver = ApiServer(self._programs.apiserver, store, self._directory)
        self._stack.callback(apiserver.close)
        return apiserver

    def check(self) -> None:
        for pod in self.pods:
            pod.check()


def run_new_cluster(programs: Programs, directory: Path) -> None:
    """Runs kubeadm's default manifest, and checks the files in config/kubernetes."""
    with contextlib.closing(Cluster(programs, directory)) as cluster:
        for node in cluster.nodes:
            with step(f"start {node.name} from kubeadm's manifest"):
                cluster.add_member()
                cluster.pods[-1].await_probes()
        apiserver = cluster.create_apiserver()
        ledger = Ledger(apiserver)
        with step("write through the apiserver, and restart each member"), running(apiserver):
            for node, pod in zip(cluster.nodes, cluster.pods, strict=True):
                pod.terminate()
                _write(ledger, node.name)
                start_all([pod])
            ledger.verify()
            validate_manifests(apiserver)
        with step("run kubeadm's preflight for an external etcd"):
            _check_preflight(cluster)
        with step("compare static-pod.yaml with kubeadm's output"):
            _check_static_pod(cluster.nodes[0])
    print("Passed: kubeadm's manifest runs, and the apiserver accepts the other manifests.")


def run_replacement(programs: Programs, directory: Path) -> None:
    """Replaces real etcd under an apiserver, by changing only the program in the manifests."""
    etcd = find_program("etcd")
    with contextlib.closing(Cluster(programs, directory)) as cluster:
        with step("start three members of etcd from kubeadm's manifest"):
            for _ in cluster.nodes:
                cluster.add_member(OLD_ETCD_TAG, etcd)
        apiserver = cluster.create_apiserver()
        ledger = Ledger(apiserver)
        with running(apiserver):
            with step("write through the apiserver"):
                _write(ledger, "before")
            with step("start vard_http from the same manifests, one node after the other"):
                for pod in cluster.pods:
                    pod.terminate()
                    pod.command = [*ETCD_COMMAND, *pod.arguments]
                    pod.start()
                for pod in cluster.pods:
                    pod.await_probes()
            with step("write through the same apiserver, and verify"):
                _write(ledger, "after")
                objects = ledger.verify()
    print(f"Passed: etcd was replaced, with {objects} objects intact.")


@contextlib.contextmanager
def running(apiserver: ApiServer) -> Iterator[None]:
    def serves() -> bool:
        default_namespace, _ = apiserver.request("GET", "/api/v1/namespaces/default")
        return default_namespace == 200 and apiserver.is_ready()

    apiserver.start()
    wait(serves, "the apiserver", apiserver.check)
    yield
    apiserver.check()
    apiserver.kill()


def _write(ledger: Ledger, prefix: str) -> None:
    for number in range(OBJECTS_PER_STEP):
        ledger.create(workload.config_map(f"{prefix}-{number}"))


def _check_preflight(cluster: Cluster) -> None:
    """Checks that kubeadm accepts the image's claim, and rejects the default claim."""
    node = cluster.nodes[0]
    pod = cluster.pods[0]
    (external,) = read_manifests(MANIFESTS / "kubeadm-external.yaml")
    section = external["etcd"]["external"]
    section["endpoints"] = [pod.relocate(url) for url in section["endpoints"]]
    init, _ = node.configuration({})

    def etcd_findings() -> list[str]:
        # The checks of the machine cannot pass in an empty root, so all findings become warnings.
        arguments = "init phase preflight --dry-run --ignore-preflight-errors=all"
        output = node.kubeadm(arguments, init, external)
        return [line for line in output.splitlines() if "ExternalEtcd" in line]

    if findings := etcd_findings():
        raise Failure(f"the preflight rejects the members: {findings}")
    pod.terminate()
    pod.command = [*pod.command, "--claim-version=3.4.23"]
    start_all([pod])
    if not any("3.4.23" in finding for finding in etcd_findings()):
        raise Failure("the preflight accepts 3.4.23, so it did not check the version")


def _check_static_pod(node: Node) -> None:
    shutil.copytree(MANIFESTS / "patches", node.root / "etc/kubernetes/patches")
    configuration = read_manifests(MANIFESTS / "kubeadm.yaml")
    node.kubeadm("config validate", *configuration)
    written = node.write_manifest(*configuration)
    (shipped,) = read_manifests(MANIFESTS / "static-pod.yaml")
    if any(written[part] != shipped[part] for part in ("metadata", "spec")):
        raise Failure(
            f"static-pod.yaml differs from the manifest that kubeadm wrote in {node.root}"
        )


def find_program(name: str) -> str:
    """Returns the path of etcd or etcdctl. `make etcd` puts them on the PATH."""
    if path := shutil.which(name):
        return path
    raise Failure(f"{name} is not on the PATH")

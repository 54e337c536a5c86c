"""Runs real kubeadm for three control plane nodes, each in a directory of its own.

kubeadm replaces a loopback address with that of a real interface. So the nodes have addresses that
appear only in certificates and manifests, and each Pod maps them to loopback ports.
"""

import shutil
from collections.abc import Sequence
from pathlib import Path

import yaml

from tests.e2e.kubernetes.apiserver import StoreAccess
from tests.e2e.kubernetes.pods import MANIFESTS, Manifest, Network, Pod, read_manifests
from tests.e2e.kubernetes.process import run

PKI = "etc/kubernetes/pki"


class Node:
    """The root directory in which kubeadm runs for one machine."""

    def __init__(self, kubeadm: str, number: int, directory: Path, network: Network) -> None:
        self.name = f"node{number}"
        self.address = f"10.0.0.{number}"
        self.root = directory / self.name
        self._kubeadm = kubeadm
        self._network = network
        (self.root / PKI / "etcd").mkdir(parents=True)
        # The preflight resolves the node's name. This file spares it a DNS query.
        (self.root / "etc/hosts").write_text(f"127.0.0.1 {self.name}\n")

    @property
    def peer_url(self) -> str:
        return f"https://{self.address}:2380"

    def kubeadm(self, arguments: str, *configuration: Manifest) -> str:
        """Runs kubeadm with these configuration documents, and returns its output."""
        (self.root / "kubeadm.yaml").write_text(yaml.safe_dump_all(configuration))
        flags = [f"--rootfs={self.root}", "--config=/kubeadm.yaml"]
        return run([self._kubeadm, *arguments.split(), *flags], {})

    def configuration(self, etcd: Manifest) -> list[Manifest]:
        """Returns kubeadm.yaml for this node, without patches and with another `etcd` section."""
        init, cluster = read_manifests(MANIFESTS / "kubeadm.yaml")
        del init["patches"]
        init["nodeRegistration"]["name"] = self.name
        init["localAPIEndpoint"]["advertiseAddress"] = self.address
        return [init, cluster | {"etcd": etcd}]

    def issue_certificates(self, first: Node) -> None:
        """Issues etcd's certificates. The first node creates the CA, and the others copy it."""
        configuration = self.configuration({})
        if self is first:
            self.kubeadm("init phase certs etcd-ca", *configuration)
        else:
            for name in ("ca.crt", "ca.key"):
                shutil.copy(first.root / PKI / "etcd" / name, self.root / PKI / "etcd")
        for name in ("etcd-server", "etcd-peer", "apiserver-etcd-client"):
            self.kubeadm(f"init phase certs {name}", *configuration)

    def write_manifest(self, *configuration: Manifest) -> Manifest:
        """Has kubeadm write etcd's static pod, and returns it."""
        self.kubeadm("init phase etcd local", *configuration)
        (manifest,) = read_manifests(self.root / "etc/kubernetes/manifests/etcd.yaml")
        return manifest

    def create_pod(self, members: Sequence[Node], image_tag: str) -> Pod:
        """Returns this node's etcd pod. It joins `members`, unless it is the only one of them."""
        arguments = []
        if len(members) > 1:
            # `kubeadm join` differs from `kubeadm init` in these two flags.
            arguments = [
                {"name": "initial-cluster", "value": initial_cluster(members)},
                {"name": "initial-cluster-state", "value": "existing"},
            ]
        etcd = {"local": {"imageTag": image_tag, "extraArgs": arguments}}
        manifest = self.write_manifest(*self.configuration(etcd))
        return Pod(manifest, self.address, self._network, self.root)

    def store_access(self, pods: Sequence[Pod]) -> StoreAccess:
        """Returns the pods' URLs, with the certificate of this node's apiserver."""
        pki = self.root / PKI
        return StoreAccess(
            [pod.flag("advertise-client-urls") for pod in pods],
            str(pki / "etcd/ca.crt"),
            str(pki / "apiserver-etcd-client.crt"),
            str(pki / "apiserver-etcd-client.key"),
        )


def initial_cluster(nodes: Sequence[Node]) -> str:
    return ",".join(f"{node.name}={node.peer_url}" for node in nodes)

"""Configures the programs that a node adds to a control plane."""

import json
import os
from pathlib import Path

from tests.e2e.kubernetes.node.images import PAUSE
from tests.e2e.kubernetes.node.isolation import ADDRESS, CNI_PLUGINS, PROGRAMS
from tests.e2e.kubernetes.process import HOST, Process

CONTAINERD_SOCKET = Path("/run/containerd/containerd.sock")
POD_NETWORK = "10.244.0.0/24"

# A lower OOM score, here and below, would need CAP_SYS_RESOURCE.
_CONTAINERD = f"""
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{PAUSE}"
restrict_oom_score_adj = true
disable_apparmor = true
disable_hugetlb_controller = true
cni = {{ bin_dir = "{CNI_PLUGINS}", conf_dir = "/run/node" }}
"""

_CNI = {
    "cniVersion": "1.0.0",
    "name": "pods",
    "type": "bridge",
    "isDefaultGateway": True,
    "hairpinMode": True,
    "ipam": {"type": "host-local", "subnet": POD_NETWORK},
}

_KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "address": HOST,
    "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
    "authorization": {"mode": "AlwaysAllow"},
    "clusterDNS": [ADDRESS],
    "clusterDomain": "cluster.local",
    "evictionHard": {"nodefs.available": "0%"},
    "failSwapOn": False,
    "imageGCHighThresholdPercent": 100,
    "oomScoreAdj": 0,
    "volumePluginDir": "/var/lib/plugins",
}

_COREDNS = """
cluster.local {
    kubernetes {
        kubeconfig KUBECONFIG test
    }
}
. {
    template ANY ANY {
        rcode NXDOMAIN
    }
}
"""


def node_daemons(programs, directory):
    """Returns them in the order of their start, which begins with containerd."""
    folder = Path(programs.apiserver).parent
    kubeconfig = directory / "kubeconfig"
    access = f"--kubeconfig={kubeconfig}"
    _write("pods.conf", json.dumps(_CNI))
    corefile = _write("Corefile", _COREDNS.replace("KUBECONFIG", str(kubeconfig)))
    kubelet = _write("kubelet.yaml", json.dumps(_KUBELET))
    commands = [
        ["containerd", "--config", _write("containerd.toml", _CONTAINERD)],
        [folder / "kubelet", access, f"--config={kubelet}", f"--node-ip={ADDRESS}"],
        [folder / "kube-scheduler", access, "--secure-port=0", "--leader-elect=false"],
        [folder / "kube-proxy", access, "--conntrack-max-per-core=0", "--oom-score-adj=0"],
        [PROGRAMS / "bin/coredns", "-conf", corefile],
    ]
    daemons = [Process(Path(command[0]).name, command, directory) for command in commands]
    for daemon in daemons:
        daemon.environment = {name: os.environ[name] for name in ("PATH", "TMPDIR")}
    return daemons


def _write(name, text):
    path = Path("/run/node", name)
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    return path

"""Runs the container of a pod as a local process, with other paths and ports."""

import contextlib
import http.client
import os
import re
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml

from tests.e2e.kubernetes.process import HOST, Process, wait
from tests.harness.paths import ROOT
from tests.harness.servers.ports import PortLease, lease_port

MANIFESTS = ROOT / "config" / "kubernetes"
ETCD_COMMAND = ("/bin/sh", str(ROOT / "config" / "etcd.sh"))
PROBES = ("startupProbe", "livenessProbe", "readinessProbe")

Manifest = dict[str, Any]


def read_manifests(path: Path) -> list[Manifest]:
    return list(yaml.safe_load_all(path.read_text()))


def image_variables() -> dict[str, str]:
    """Returns the variables of the default image, with this Python's programs on the PATH."""
    dockerfile = (ROOT / "Dockerfile").read_text()
    variables = dict(re.findall(r"^ +(VARD_\w+)=(\S+)", dockerfile, re.MULTILINE))
    return variables | {"PATH": f"{Path(sys.executable).parent}:{os.defpath}"}


class Network:
    """Assigns a loopback port to each address that the manifests use."""

    def __init__(self) -> None:
        self._leases: dict[tuple[str, int], PortLease] = {}

    def port(self, host: str, port: int) -> int:
        if (host, port) not in self._leases:
            self._leases[host, port] = lease_port()
        return self._leases[host, port].port

    def close(self) -> None:
        for lease in self._leases.values():
            lease.release()


class Pod(Process):
    """Runs the only container of a pod's manifest, and sends its probes.

    `host` is the pod's name or address in the manifests. Its volumes are under `root`.
    """

    def __init__(
        self,
        manifest: Manifest,
        host: str,
        network: Network,
        root: Path,
    ) -> None:
        (self._container,) = manifest["spec"]["containers"]
        self._host = host
        self._network = network
        self._root = root
        for mount in self._container["volumeMounts"]:
            Path(f"{root}{mount['mountPath']}").mkdir(parents=True, exist_ok=True)

        variables = self._variables(manifest["metadata"])
        program, *arguments = self._container["command"]
        assert program == "etcd"
        self.arguments = [self.relocate(expand(argument, variables)) for argument in arguments]
        super().__init__("member", [*ETCD_COMMAND, *self.arguments], root)
        self.environment = image_variables() | variables

    def _variables(self, metadata: Manifest) -> dict[str, str]:
        variables: dict[str, str] = {}
        for entry in self._container.get("env", ()):
            if "value" in entry:
                variables[entry["name"]] = expand(entry["value"], variables)
            else:
                field = entry["valueFrom"]["fieldRef"]["fieldPath"]
                variables[entry["name"]] = metadata[field.removeprefix("metadata.")]
        return variables

    def relocate(self, argument: str) -> str:
        """Returns the argument with its URLs on loopback and its volumes under the root."""
        for mount in self._container["volumeMounts"]:
            path = mount["mountPath"]
            argument = argument.replace(f"={path}", f"={self._root}{path}")
        return re.sub(
            r"//([\w.-]+):(\d+)",
            lambda match: f"//{HOST}:{self._port(match[1], int(match[2]))}",
            argument,
        )

    def flag(self, name: str) -> str:
        """Returns the relocated value of a flag."""
        values = dict(argument.split("=", 1) for argument in self.arguments if "=" in argument)
        return values[f"--{name}"]

    def _port(self, host: str, port: int) -> int:
        own_addresses = {"0.0.0.0": self._host, "127.0.0.1": f"loopback of {self._host}"}
        return self._network.port(own_addresses.get(host, host), port)

    def probe(self, name: str) -> bool:
        """Sends one of PROBES, and returns whether it succeeded."""
        probe = self._container[name]
        request = probe["httpGet"]
        ports = {port["name"]: port["containerPort"] for port in self._container["ports"]}
        port = self._port(request.get("host", self._host), ports[request["port"]])
        connection = http.client.HTTPConnection(HOST, port, timeout=probe["timeoutSeconds"])
        with contextlib.closing(connection):
            try:
                connection.request("GET", request["path"])
                return connection.getresponse().status == 200
            except OSError, http.client.HTTPException:
                return False

    def await_probes(self, names: Sequence[str] = PROBES) -> None:
        """Waits until the probes succeed. Raises Failure."""
        wait(lambda: all(map(self.probe, names)), f"the probes of {self._host}", self.check)


def start_all(pods: Sequence[Pod]) -> None:
    """Starts the pods together, and waits until all their probes succeed."""
    for pod in pods:
        pod.start()
    for pod in pods:
        pod.await_probes()


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Replaces each `$(NAME)`, as the kubelet does."""
    return re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], text)

"""Installs the chart into a real apiserver with real controllers, and checks its members."""

import contextlib
import itertools
import threading
import time

from tests.kubernetes.chart import CHART, IMAGE, helm
from tests.kubernetes.control_plane import ControlPlane
from tests.kubernetes.kubelet import Kubelet
from tests.kubernetes.process import Failure, wait
from vard_http.client import ClientError, Tls
from vard_http.client.v3 import Client
from vard_http.client.v3.messages import rpc_call

NAMESPACE = "shop"

CONTROLLERS = "statefulset,job,serviceaccount,garbagecollector,pvc-protection"
"""Others would delete the pods, whose node does not exist."""


@contextlib.contextmanager
def running_kubelet(programs, directory):
    """Yields the kubelet of a namespace that enforces the Pod Security level `restricted`."""
    plane = ControlPlane("vard", programs, directory, controllers=CONTROLLERS)
    with contextlib.closing(plane):
        plane.start()
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        namespace = {"metadata": {"name": NAMESPACE, "labels": labels}}
        plane.apiserver.request("POST", "/api/v1/namespaces", namespace)
        with Kubelet(plane.apiserver, NAMESPACE, directory) as kubelet:
            yield kubelet


class Release:
    """Has client TLS and auth, which `values` must not turn off."""

    def __init__(self, name, kubelet, directory, **values):
        self.name = name
        self.kubelet = kubelet
        self.ca_file = directory / f"{name}-ca.pem"
        self._kubeconfig = directory / "kubeconfig"
        self.values = {**IMAGE, "fullnameOverride": name, "minReadySeconds": 1, **values}
        self.values.setdefault("auth", {})["client"] = {"secureTransport": True}

    def helm(self, command, *arguments, values=None):
        cluster = (f"--kubeconfig={self._kubeconfig}", f"--namespace={NAMESPACE}")
        return helm(command, self.name, *arguments, *cluster, values=values)

    def apply(self, **changes):
        """Installs or upgrades, and waits until the pods and the members agree."""
        self.helm("upgrade", CHART, "--install", values=self.values | changes)
        self.values |= changes
        self.await_members()

    def await_members(self):
        size = self.values["replicaCount"]

        def is_rolled_out():
            found = self.kubelet.request("GET", f"statefulsets/{self.name}", group="/apis/apps/v1")
            status = found["status"]
            counts = {status.get(key) for key in ("replicas", "readyReplicas", "updatedReplicas")}
            is_current = status.get("observedGeneration") == found["metadata"]["generation"]
            return is_current and counts == {size}

        def has_all_voters():
            with contextlib.suppress(ClientError):
                return sorted(self.voters()) == [f"{self.name}-{number}" for number in range(size)]

        wait(lambda: is_rolled_out() and has_all_voters(), f"{size} members", self.kubelet.check)

    def url(self, ordinal):
        return (
            f"https://{self.name}-{ordinal}.{self.name}-headless.{NAMESPACE}.svc.cluster.local:2379"
        )

    def password(self):
        return self.kubelet.secret(self.name)["etcd-root-password"]

    def client(self, *ordinals):
        if not self.ca_file.exists():
            self.ca_file.write_text(self.kubelet.secret(f"{self.name}-client-tls")["ca.crt"])
        urls = ",".join(map(self.url, ordinals))
        return Client(urls, username="root", password=self.password(), tls=Tls(ca=self.ca_file))

    def voters(self):
        """Maps names to IDs."""
        with self.client(0) as client:
            members = client.call(rpc_call("cluster/member/list", {}))["members"]
        return {each.get("name", ""): each["ID"] for each in members if not each.get("isLearner")}

    def require_keys(self, keys):
        for ordinal in range(self.values["replicaCount"]):
            with self.client(ordinal) as client:
                if lost := set(keys) - {kv.name for kv in client.range("/")}:
                    raise Failure(f"{self.name}-{ordinal} lacks {len(lost)} acknowledged keys")

    def uninstall(self):
        def has_no_pods():
            selector = f"app.kubernetes.io/instance={self.name},app.kubernetes.io/name=vard-http"
            return not self.kubelet.request("GET", f"pods?labelSelector={selector}")["items"]

        self.helm("uninstall")
        wait(has_no_pods, "the deletion of the pods", self.kubelet.check)


class Writer:
    """Writes new keys during a `with` block."""

    def __init__(self, client):
        self.acknowledged = []
        self.longest_pause = 0.0
        self._client = client
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._write)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self._thread.join()
        self._client.close()

    def _write(self):
        keys = (f"/{number}" for number in itertools.count())
        last_success = time.monotonic()
        while not self._stopping.wait(0.02):
            with contextlib.suppress(ClientError):
                self._client.put(key := next(keys), "x" * 100)
                self.longest_pause = max(self.longest_pause, time.monotonic() - last_success)
                self.acknowledged.append(key)
                last_success = time.monotonic()

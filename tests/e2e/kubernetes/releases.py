"""Installs the chart on a real node, and checks its members."""

import contextlib
import itertools
import json
import re
import threading
import time

from tests.e2e.kubernetes.chart import CHART, helm
from tests.e2e.kubernetes.node.cluster import NAMESPACE
from tests.e2e.kubernetes.process import Failure, require, step
from vard_http.client import ClientError, Tls
from vard_http.client.v3 import Client
from vard_http.client.v3.messages import rpc_call

IMAGE = {"registry": "localhost", "pullPolicy": "Never"}
RESOURCES = {"requests": {"cpu": "200m"}}
"""Five members and a Job must fit on two cores."""


def commands_in(output):
    return re.findall("`(kubectl .*?)`", output)


class Release:
    """Has client TLS and auth, which `values` must not turn off."""

    def __init__(self, name, node, **values):
        self.name = name
        self.node = node
        self.ca_file = node.directory / f"{name}-ca.pem"
        self.values = {
            "image": IMAGE,
            "resources": RESOURCES,
            "fullnameOverride": name,
            "replicaCount": 3,
            "minReadySeconds": 1,
            **values,
        }
        self.values.setdefault("preUpgradeJob", {})["printLogs"] = True
        self.values.setdefault("auth", {}).setdefault("client", {"secureTransport": True})

    def helm(self, command, *arguments, values=None):
        arguments = (command, self.name, *arguments, f"--namespace={NAMESPACE}")
        result = helm(*arguments, values=values, environment=self.node.environment)
        return result.stderr + result.stdout

    def upgrade(self, *flags, **changes):
        """Installs or upgrades without waiting for the pods, and returns Helm's output."""
        output = self.helm("upgrade", CHART, "--install", *flags, values=self.values | changes)
        self.values |= changes
        return output

    def apply(self, **changes):
        self.upgrade(**changes)
        self.await_members()

    def refuses(self, reason, *flags, **changes):
        """Returns Helm's output."""
        try:
            self.upgrade("--set=preUpgradeJob.waitSeconds=3", *flags, **changes)
        except Failure as failure:
            require(reason in str(failure), f"{reason!r} in {failure}")
            return str(failure)
        raise Failure(f"the chart has accepted {changes}")

    def await_members(self):
        """Waits until the pods and the members agree."""
        size = self.values["replicaCount"]
        pods = [f"{self.name}-{number}" for number in range(size)]

        def is_rolled_out():
            found = self.node.get(f"statefulsets/{self.name}", "/apis/apps/v1")
            status = found["status"]
            counts = {status.get(key) for key in ("replicas", "readyReplicas", "updatedReplicas")}
            is_current = status.get("observedGeneration") == found["metadata"]["generation"]
            return is_current and counts == {size}

        def has_all_voters():
            with contextlib.suppress(ClientError):
                return all(sorted(self.voters(number)) == pods for number in range(size))

        self.node.wait(lambda: is_rolled_out() and has_all_voters(), f"{size} members")

    def revision(self):
        """Returns the last one that Helm has applied."""
        history = json.loads(self.helm("history", "--output=json"))
        return max(each["revision"] for each in history if each["status"] == "deployed")

    def url(self, ordinal):
        return (
            f"https://{self.name}-{ordinal}.{self.name}-headless.{NAMESPACE}.svc.cluster.local:2379"
        )

    def password(self):
        return self.node.secret(self.name)["etcd-root-password"]

    def client(self, ordinal=None, **options):
        """Connects to one member, or else to the Service."""
        if not self.ca_file.exists():
            self.ca_file.write_text(self.node.secret(f"{self.name}-client-tls")["ca.crt"])
        service = f"https://{self.name}.{NAMESPACE}.svc.cluster.local:2379"
        url = service if ordinal is None else self.url(ordinal)
        tls = Tls(ca=self.ca_file)
        return Client(url, username="root", password=self.password(), tls=tls, **options)

    def voters(self, ordinal=0):
        """Maps names to IDs."""
        with self.client(ordinal) as client:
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
            return not self.node.get(f"pods?labelSelector={selector}")["items"]

        self.helm("uninstall")
        self.node.wait(has_no_pods, "the deletion of the pods")


class Writer:
    """Writes new keys through the Service during a `with` block."""

    def __init__(self, release):
        self.acknowledged = []
        self.longest_pause = 0.0
        self._release = release
        self._client = release.client(timeout=2)
        self._stopping = threading.Event()
        self._thread = threading.Thread(target=self._write)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self._thread.join()
        self._client.close()

    def await_write(self):
        written = len(self.acknowledged)
        self._release.node.wait(lambda: len(self.acknowledged) > written + 1, "a write")

    @contextlib.contextmanager
    def step(self, description):
        """At its end, all members must have each acknowledged write."""
        self.longest_pause = 0
        with step(description):
            yield
            self.await_write()
            self._release.require_keys(list(self.acknowledged))
            print(f"writes paused for {self.longest_pause:.1f} s of", end=" ")

    def _write(self):
        keys = (f"/{number}" for number in itertools.count())
        last_success = time.monotonic()
        while not self._stopping.wait(0.1):
            with contextlib.suppress(ClientError):
                self._client.put(key := next(keys), "x" * 100)
                self.longest_pause = max(self.longest_pause, time.monotonic() - last_success)
                self.acknowledged.append(key)
                last_success = time.monotonic()

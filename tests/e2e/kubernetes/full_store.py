"""Two runaway clients fill a small quota, while the rest of the cluster goes on working."""

import contextlib
import itertools
import json
import re
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus

from tests.e2e.kubernetes import workload
from tests.e2e.kubernetes.control_plane import ControlPlane
from tests.e2e.kubernetes.pods import MANIFESTS, read_manifests
from tests.e2e.kubernetes.process import Failure, step
from tests.e2e.kubernetes.process import run as run_program
from tests.e2e.kubernetes.programs import find_kubectl
from tests.harness.clients.vardctl import run_with_environment

QUOTA_BYTES = 32 << 20
FULL_SECONDS = 600
FILL_TIMEOUT_SECONDS = 900
NODES = 10
ROLLOUT_TIMEOUT_SECONDS = 30

RUNAWAY_MAPS = "/api/v1/namespaces/runaway/configmaps"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/{}/leases"
DEPLOYMENTS = workload.PATHS["Deployment"]

_SHIPPED_FLAGS = ("--history-bytes", "--snapshot-count")
_MANAGER_ERROR = re.compile(r"space exceeded|^E.*leaderelection", re.MULTILINE)


def run(programs, directory, store):
    """etcd's results are printed, but not judged."""
    flags = [f"--quota-backend-bytes={QUOTA_BYTES}"]
    if store == "vard":
        (pod,) = read_manifests(MANIFESTS / "static-pod.yaml")
        command = pod["spec"]["containers"][0]["command"]
        flags += [flag for flag in command if flag.startswith(_SHIPPED_FLAGS)]
    kubectl = find_kubectl()
    plane = ControlPlane(store, programs, directory, compaction_interval="5m", member_flags=flags)
    with contextlib.closing(plane):
        scenario = Scenario(plane, directory)
        with step(f"start on {store}"):
            plane.start()
            scenario.prepare()
        with step(
            f"create and rewrite ConfigMaps until the store has been full for {FULL_SECONDS} s"
        ):
            scenario.run_clients()
        findings = scenario.space_findings()
        with step("delete them with kubectl"):
            has_recovered = scenario.delete_and_create(kubectl)
        manager_log = (directory / "kube-controller-manager.log").read_text()
        manager_errors = len(_MANAGER_ERROR.findall(manager_log))
        scenario.print_counts()
        print(f"errors of the controller manager: {manager_errors}")
        print(f"vardctl check: {findings}\nwrites succeed after the deletion: {has_recovered}")
        if store == "vard":
            plane.check()
            if set(scenario.failures) != {"create_map"} or manager_errors or not has_recovered:
                raise Failure("the runaway client was not the only one to fail, or not for a while")
            if "/registry/configmaps/runaway/" not in findings:
                raise Failure("vardctl check did not name the prefix")
            print("Passed: only the client that filled the store saw errors.")


class Scenario:
    def __init__(self, plane, directory):
        self.plane = plane
        self.directory = directory
        self.attempts = Counter()
        self.failures = Counter()
        self.first_failures = {}
        self.is_full = threading.Event()

    def request(self, method, path, body=None):
        status, text = self.plane.apiserver.request(method, path, body)
        if not HTTPStatus.OK <= status <= HTTPStatus.ACCEPTED:
            raise Failure(f"status {status}, {text[:200]!r}")
        return json.loads(text)

    def prepare(self):
        self.request("POST", "/api/v1/namespaces", {"metadata": {"name": "runaway"}})
        self.request("POST", RUNAWAY_MAPS, workload.config_map("large", 150_000))
        self.request("POST", LEASES.format("kube-system"), workload.lease("leader"))
        for node in range(NODES):
            self.request("POST", LEASES.format("kube-node-lease"), workload.lease(f"node{node}"))
        self.request("POST", DEPLOYMENTS, workload.deployment("web"))
        self.plane.wait(self.is_rolled_out, "the first pods")

    def run_clients(self):
        pauses = {
            self.create_map: 0.1,
            self.rewrite_map: 0.2,
            self.elect_leader: 2,
            self.renew_node_lease: 1,
            self.roll_out: 10,
        }
        stop = threading.Event()
        with ThreadPoolExecutor(len(pauses)) as pool:
            clients = [pool.submit(self.repeat, *each, stop) for each in pauses.items()]
            try:
                if not self.is_full.wait(FILL_TIMEOUT_SECONDS):
                    raise Failure("the store did not fill up")
                time.sleep(FULL_SECONDS)
            finally:
                stop.set()
        for client in clients:
            client.result()

    def repeat(self, action, pause_seconds, stop):
        name = action.__name__
        started = time.monotonic()
        for number in itertools.count():
            self.attempts[name] += 1
            try:
                action(number)
            except Failure as failure:
                self.failures[name] += 1
                if "space exceeded" in str(failure):
                    self.is_full.set()
                elapsed = time.monotonic() - started
                self.first_failures.setdefault(name, f", first after {elapsed:.0f} s: {failure}")
            if stop.wait(pause_seconds):
                return

    def create_map(self, number):
        self.request("POST", RUNAWAY_MAPS, workload.config_map(f"map-{number}", 22_500))

    def rewrite_map(self, _):
        self.request("PUT", f"{RUNAWAY_MAPS}/large", workload.config_map("large", 150_000))

    def elect_leader(self, number):
        self.update_lease(f"{LEASES.format('kube-system')}/leader", number)

    def renew_node_lease(self, number):
        self.update_lease(f"{LEASES.format('kube-node-lease')}/node{number % NODES}", number)

    def update_lease(self, path, number):
        self.request(
            "PUT", path, self.request("GET", path) | {"spec": {"holderIdentity": f"h{number}"}}
        )

    def roll_out(self, number):
        manifest = workload.deployment("web")
        manifest["spec"]["template"]["metadata"]["annotations"] = {"version": str(number)}
        # Without nodes no pod becomes ready, which a rolling update would wait for.
        manifest["spec"]["strategy"] = {"type": "Recreate"}
        self.request("PUT", f"{DEPLOYMENTS}/web", manifest)
        deadline = time.monotonic() + ROLLOUT_TIMEOUT_SECONDS
        while not self.is_rolled_out():
            if time.monotonic() > deadline:
                raise Failure("the pods were not replaced")
            time.sleep(0.5)

    def is_rolled_out(self):
        found = self.request("GET", f"{DEPLOYMENTS}/web")
        status = found["status"]
        return status.get("observedGeneration") == found["metadata"]["generation"] and (
            status.get("replicas") == status.get("updatedReplicas") == workload.PODS_PER_DEPLOYMENT
        )

    def space_findings(self):
        access = self.plane.store_access("operator")
        tls = ("--cacert", access.ca_file, "--cert", access.cert_file, "--key", access.key_file)
        output = run_with_environment(
            ["--endpoints", access.urls[0], *tls, "check", "-o", "json"], {}
        )
        findings = json.loads(output.out)["findings"]
        return "; ".join(each["finding"] for each in findings if each["check"] == "space")

    def delete_and_create(self, kubectl):
        """Returns whether ConfigMaps can be created again."""
        environment = {
            "KUBECONFIG": str(self.plane.apiserver.write_kubeconfig()),
            "HOME": str(self.directory),
        }
        arguments = ["delete", "configmaps", "-n", "runaway", "-l", workload.LABEL, "--wait=false"]
        run_program([kubectl, *arguments], environment)
        try:
            for number in range(100):
                self.create_map(number)
        except Failure:
            return False
        return True

    def print_counts(self):
        for name, attempts in self.attempts.items():
            first = self.first_failures.get(name, "")
            print(f"{name}: {self.failures[name]} of {attempts} failed{first}")

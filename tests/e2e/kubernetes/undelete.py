"""Deletes a namespace by mistake, and brings it back while another one is being written to."""

import contextlib
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http import HTTPStatus
from itertools import pairwise
from pathlib import Path

import yaml

from tests.e2e.kubernetes.control_plane import ControlPlane
from tests.e2e.kubernetes.node.cluster import Node
from tests.e2e.kubernetes.process import WAIT_TIMEOUT_SECONDS, Failure, step
from tests.e2e.kubernetes.undelete_release import UndeleteRelease
from tests.e2e.kubernetes.workload import Ledger, config_map
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.backups import metric, new_key
from tests.harness.servers.processes import start_server
from vard_http.client import v3

MANIFESTS = list(yaml.safe_load_all(Path(__file__).with_name("shop.yaml").read_text()))
SHOP = "/api/v1/namespaces/shop"
APPS = "/apis/apps/v1/namespaces/shop"

SETTLE_SECONDS = 120
"""The garbage collector and the volume controller have then made several rounds."""


def run(programs, directory, store):
    """With etcd as the `store`, a standby has the history and makes the backup."""
    key = directory / "backup.key"
    place = directory / "backups"
    flags = [f"--backup-dir={place}", "--backup-continuous", f"--backup-recipient={new_key(key)}"]
    plane = ControlPlane(store, programs, directory, member_flags=flags if store == "vard" else ())
    with contextlib.closing(plane), contextlib.ExitStack() as stack:
        with step(f"start on {store}, with a continuous backup"):
            plane.start()
            node = Node(plane, programs, directory)
            node.start()
            keeper = plane.leader()
            history = []
            if store == "etcd":
                keeper = stack.enter_context(_start_standby(plane, flags))
                history = ["--history-from", keeper.endpoint.client_url]
            url = keeper.endpoint.client_url
            plane.wait(lambda: metric(url, "age_seconds") < float("inf"), "the first backup")
        scenario = Scenario(plane, history, [f"--backup={place}", f"--identity={key}"])
        with scenario.writing_elsewhere() as ledger:
            UndeleteRelease(scenario, node).run()
            scenario.run()
        print(f"Passed: all is back, and {ledger.verify()} other objects are intact.")


def _start_standby(plane, flags):
    access = plane.store_access("standby")
    source = [
        f"--standby-of={','.join(access.urls)}",
        f"--standby-cacert={access.ca_file}",
        f"--standby-cert={access.cert_file}",
        f"--standby-key={access.key_file}",
    ]
    return start_server("vard", extra_flags=[*source, *flags])


def collection_of(manifest):
    version = manifest["apiVersion"]
    namespace = manifest["metadata"].get("namespace")
    top = f"/apis/{version}" if "/" in version else "/api/v1"
    return f"{top}{f'/namespaces/{namespace}' if namespace else ''}/{manifest['kind'].lower()}s"


class Scenario:
    def __init__(self, plane, history_options, backup_options):
        self.plane = plane
        self.history = history_options
        self.backup = backup_options

    def run(self):
        with step("fill a namespace, and read it as YAML"):
            for manifest in MANIFESTS:
                self.create(manifest)
            self.plane.wait(self.is_running, "pods, endpoints and a bound claim")
            before = self.objects()
            self.check_decoding()
        with step("delete it, and compact"):
            revision = int(self.request("DELETE", SHOP)["metadata"]["resourceVersion"]) - 1
            self.plane.wait(lambda: self.is_missing(SHOP), "the end of the namespace")
            self.compact()
        with step("undelete it"):
            self.kubernetes("undelete", "namespace", "shop", "--yes", *self.backup)
            self.check_addresses_are_taken()
            self.plane.wait(self.is_running, "the controllers")
        with step(f"watch it for {SETTLE_SECONDS} s"):
            pods = self.pods()
            end = time.monotonic() + SETTLE_SECONDS
            self.plane.wait(lambda: time.monotonic() > end, "time to pass")
            if self.objects() != before or self.pods() != pods or not self.is_running():
                raise Failure("the namespace is not as it was")
        with step("delete and undelete its Deployment"):
            self.request("DELETE", f"{APPS}/deployments/web", {"propagationPolicy": "Foreground"})
            self.plane.wait(lambda: self.is_missing(f"{APPS}/deployments/web"), "its end")
            self.without_secrets("undelete", "deployment", "web", "--namespace=shop", "--yes")
            self.plane.wait(self.is_running, "its pods")
            if self.objects() != before:
                raise Failure("the Deployment is not as it was")
        with step("delete and undelete a chain of owners"):
            self.check_chain_of_owners()
        with step("create a copy from an export"):
            self.check_export(revision)

    def request(self, method, path, body=None):
        status, text = self.plane.apiserver.request(method, path, body)
        if not HTTPStatus.OK <= status <= HTTPStatus.ACCEPTED:
            raise Failure(f"{method} {path}: status {status}, {text[:300]!r}")
        return json.loads(text)

    def is_missing(self, path):
        return self.plane.apiserver.request("GET", path)[0] == HTTPStatus.NOT_FOUND

    def create(self, manifest):
        path = collection_of(manifest)
        self.plane.wait(lambda: not self.is_missing(path), f"the kind {manifest['kind']}")
        return self.request("POST", f"{path}?fieldManager=helm&fieldValidation=Strict", manifest)

    def vardctl(self, *arguments, may_fail=False):
        access = self.plane.store_access("operator")
        tls = ("--cacert", access.ca_file, "--cert", access.cert_file, "--key", access.key_file)
        timeouts = (f"--{name}={WAIT_TIMEOUT_SECONDS}s" for name in ("timeout", "total-timeout"))
        options = ("--endpoints", ",".join(access.urls), *tls, *timeouts)
        result = run_with_environment([*options, *arguments], {})
        if result.status and not may_fail:
            raise Failure(f"vardctl {' '.join(arguments)}:\n{result.out}{result.err}")
        return result

    def kubernetes(self, *arguments, may_fail=False):
        return self.vardctl("kubernetes", *arguments, *self.history, may_fail=may_fail)

    def without_secrets(self, *arguments):
        """Runs a command that may fail only because a compaction has dropped old Secrets."""
        result = self.kubernetes(*arguments, may_fail=True)
        if result.status and "secrets/" not in result.err:
            raise Failure(f"vardctl kubernetes {' '.join(arguments)}:\n{result.out}{result.err}")
        return result

    @contextlib.contextmanager
    def writing_elsewhere(self):
        ledger = Ledger(self.plane.apiserver)
        stop = threading.Event()
        times = [time.monotonic()]

        def write():
            while not stop.wait(0.1):
                ledger.create(config_map(f"busy-{len(times)}"))
                times.append(time.monotonic())

        with ThreadPoolExecutor() as pool:
            writer = pool.submit(write)
            try:
                yield ledger
            finally:
                stop.set()
            writer.result()
        print(f"Writes paused for at most {max(b - a for a, b in pairwise(times)):.1f} s.")

    def compact(self):
        url = self.plane.leader().endpoint.client_url
        with v3.Client(url, timeout=WAIT_TIMEOUT_SECONDS) as client:
            client.compact(client.put("clock", ""))

        def has_lost_secrets():
            plan = self.kubernetes("undelete", "ns/shop", "--dry-run", may_fail=True)
            return "/registry/secrets/*" in plan.out and "secret/database" not in plan.out

        self.plane.wait(has_lost_secrets, "the Secret to leave the history")

    def objects(self):
        """Returns the UID and the content of all that must come back."""
        paths = (f"{collection_of(each)}/{each['metadata']['name']}" for each in MANIFESTS)
        found = [self.request("GET", path) for path in (*paths, f"{SHOP}/serviceaccounts/default")]
        found += self.request("GET", f"{APPS}/replicasets")["items"]
        return [(each["metadata"]["uid"], each.get("spec"), each.get("data")) for each in found]

    def pods(self):
        return {pod["metadata"]["uid"] for pod in self.request("GET", f"{SHOP}/pods")["items"]}

    def is_running(self):
        storage = (f"{SHOP}/persistentvolumeclaims/data", "/api/v1/persistentvolumes/disk")
        derived = (f"{SHOP}/endpoints/web", f"{SHOP}/configmaps/kube-root-ca.crt")
        return (
            len(self.pods()) == 2
            and all(self.request("GET", path)["status"]["phase"] == "Bound" for path in storage)
            and not any(map(self.is_missing, derived))
        )

    def read_served_and_decoded(self, path, key):
        """Returns both forms of one version. The kubelet may update a pod between two reads."""
        served = decoded = None

        def read_both():
            nonlocal served, decoded
            served = self.request("GET", path)
            decoded = yaml.safe_load(self.vardctl("get", "--decode", "--show-secrets", key).out)
            return self.request("GET", path) == served

        self.plane.wait(read_both, f"{key} to stop changing")
        return served, decoded

    def check_decoding(self):
        for path in (f"{SHOP}/pods", f"{SHOP}/configmaps", f"{SHOP}/secrets"):
            name = self.request("GET", path)["items"][0]["metadata"]["name"]
            key = f"/registry/{path.rpartition('/')[2]}/shop/{name}"
            served, decoded = self.read_served_and_decoded(f"{path}/{name}", key)
            del served["metadata"]["managedFields"]
            if decoded != served:
                raise Failure(f"{key} is decoded as {decoded}, but served as {served}")
        lines = self.without_secrets("changes", "--namespace=shop").out.splitlines()
        if ["helm", "created", "shop", "deployment/web"] not in (
            each.split()[3:] for each in lines
        ):
            raise Failure(f"the changes do not say who created the Deployment: {lines}")

    def check_addresses_are_taken(self):
        spec = self.request("GET", f"{SHOP}/services/web")["spec"]
        rival = {
            "metadata": {"name": "rival"},
            "spec": {"type": "NodePort", "ports": spec["ports"]},
        }
        _, text = self.plane.apiserver.request("POST", "/api/v1/namespaces/default/services", rival)
        if b"already allocated" not in text:
            raise Failure(f"another Service could take the node port: {text[:300]!r}")
        address = f"/apis/networking.k8s.io/v1/ipaddresses/{spec['clusterIP']}"
        self.plane.wait(lambda: not self.is_missing(address), "the cluster IP to be allocated")

    def check_chain_of_owners(self):
        """The garbage collector deletes such a chain again if all of it is written at once."""

        def create(version, kind, name, *owners):
            metadata = {"name": name, "namespace": "shop", "ownerReferences": owners}
            created = self.create({"apiVersion": version, "kind": kind, "metadata": metadata})
            uid = created["metadata"]["uid"]
            return {"apiVersion": version, "kind": kind, "name": name, "uid": uid}

        top = create("v1", "ConfigMap", "top")
        names = [f"chain-{number}" for number in range(15)]
        for name in names:
            create("v1", "ConfigMap", name, create("example.com/v1", "Widget", name, top))
        paths = [f"{SHOP}/configmaps/{name}" for name in names]
        self.request("DELETE", f"{SHOP}/configmaps/top")
        self.plane.wait(lambda: all(map(self.is_missing, paths)), "the garbage collector")
        self.without_secrets("undelete", "configmap", "top", "--namespace=shop", "--yes")
        if any(map(self.is_missing, paths)):
            raise Failure("the dependents of a ConfigMap are not back")

    def check_export(self, revision):
        options = ("--namespace=shop", f"--at={revision}", "--show-secrets", *self.backup)
        text = self.kubernetes("export", *options).out.replace("shop", "copy")
        # A controller creates the default account, which `kubectl apply` would update.
        manifests = [each for each in yaml.safe_load_all(text) if each["kind"] != "ServiceAccount"]
        for manifest in manifests:
            self.create(manifest)
        expected = [each["kind"] for each in MANIFESTS if "shop" in each["metadata"].values()]
        if sorted(each["kind"] for each in manifests) != sorted(expected):
            raise Failure(f"the export has other objects:\n{text}")

"""Writes objects through the apiserver, and verifies that none of them is lost."""

import base64
import hashlib
import itertools
import json
import random
import threading
import time
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any, NamedTuple
from urllib.parse import quote

from tests.e2e.kubernetes.apiserver import ApiServer
from tests.e2e.kubernetes.process import POLL_INTERVAL_SECONDS, WAIT_TIMEOUT_SECONDS, Failure

Object = dict[str, Any]

SECRET_BYTES = 1_000_000
CONFIG_MAP_BYTES = 1500
CHURN_INTERVAL_SECONDS = 0.02
PODS_PER_DEPLOYMENT = 2
LABEL = "written-by-test"

PATHS = {
    "ConfigMap": "/api/v1/namespaces/default/configmaps",
    "Secret": "/api/v1/namespaces/default/secrets",
    "Pod": "/api/v1/namespaces/default/pods",
    "Deployment": "/apis/apps/v1/namespaces/default/deployments",
    "Lease": "/apis/coordination.k8s.io/v1/namespaces/default/leases",
}

_API_VERSIONS = {"Deployment": "apps/v1", "Lease": "coordination.k8s.io/v1"}

_POD = {"containers": [{"name": "main", "image": "never-pulled"}]}
"""There is no node, so no pod is ever started."""


def _object(kind: str, name: str, **fields: Any) -> Object:
    version = _API_VERSIONS.get(kind, "v1")
    metadata = {"name": name, "labels": {LABEL: "true"}}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def _random_base64(size: int) -> str:
    return base64.b64encode(random.randbytes(size)).decode()


def config_map(name: str, size: int = CONFIG_MAP_BYTES) -> Object:
    return _object("ConfigMap", name, data={"text": _random_base64(size)})


def pod(name: str) -> Object:
    """Returns a pod that its variables make as large as a running pod with a status."""
    variables = [{"name": f"SETTING_{number}", "value": _random_base64(90)} for number in range(30)]
    containers = [{**container, "env": variables} for container in _POD["containers"]]
    return _object("Pod", name, spec={"containers": containers})


def lease(name: str) -> Object:
    return _object("Lease", name, spec={"holderIdentity": _random_base64(12)})


def secret(number: int) -> Object:
    return _object("Secret", f"secret-{number}", data={"blob": _random_base64(SECRET_BYTES)})


def deployment(name: str) -> Object:
    """Returns a Deployment, for which the controller manager creates a ReplicaSet and pods."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": _POD}
    spec = {
        "replicas": PODS_PER_DEPLOYMENT,
        "selector": {"matchLabels": labels},
        "template": template,
    }
    return _object("Deployment", name, spec=spec)


def mixed_object(number: int) -> Object:
    """Returns a Deployment for 1% of the numbers, a pod for 24%, and otherwise a ConfigMap."""
    if number % 100 == 0:
        return deployment(f"deployment-{number}")
    if number % 4 == 0:
        return _object("Pod", f"pod-{number}", spec=_POD)
    return config_map(f"map-{number}")


def _digest(item: Object) -> str:
    return hashlib.sha256(json.dumps(item.get("data")).encode()).hexdigest()


class Change(NamedTuple):
    """A write as a watch reports it. A deletion has the digest of the last data."""

    event_type: str
    kind: str
    name: str
    digest: str


def change_of(event_type: str, item: Object) -> Change:
    return Change(event_type, item["kind"], item["metadata"]["name"], _digest(item))


class Ledger:
    """Retries each write until it is acknowledged, so it knows what must be stored."""

    def __init__(self, apiserver: ApiServer) -> None:
        self._apiserver = apiserver
        self._expected: dict[tuple[str, str], str] = {}
        """Maps each object's kind and name to the digest of its data."""
        self.acknowledged: list[float] = []
        """Holds the time at which each write was acknowledged."""
        self.changes: list[Change] = []
        self.durations: list[float] = []
        """Holds the seconds that each write took, with all its attempts."""
        self.errors: list[str] = []
        """Describes each attempt that failed and was repeated."""

    def create(self, item: Object) -> bool:
        """Creates an object, and returns whether the first attempt succeeded."""
        on_first_attempt = self._write("POST", PATHS[item["kind"]], item, HTTPStatus.CONFLICT)
        self._expected[item["kind"], item["metadata"]["name"]] = _digest(item)
        self.changes.append(change_of("ADDED", item))
        return on_first_attempt

    def update(self, item: Object) -> None:
        kind = item["kind"]
        name = item["metadata"]["name"]
        self._write("PUT", f"{PATHS[kind]}/{name}", item, None)
        self._expected[kind, name] = _digest(item)
        self.changes.append(change_of("MODIFIED", item))

    def renew(self, item: Object) -> None:
        """Updates a Lease. Unlike other kinds, it requires the current resource version."""
        path = f"{PATHS['Lease']}/{item['metadata']['name']}"
        status, text = self._apiserver.request("GET", path)
        if status != HTTPStatus.OK:
            raise Failure(f"GET {path}: status {status}, {text[:300]!r}")
        self.update({**item, "metadata": json.loads(text)["metadata"]})

    def delete(self, kind: str, name: str) -> None:
        self._write("DELETE", f"{PATHS[kind]}/{name}", None, HTTPStatus.NOT_FOUND)
        digest = self._expected.pop((kind, name))
        self.changes.append(Change("DELETED", kind, name, digest))

    def _write(self, method: str, path: str, body: Object | None, already_done: int | None) -> bool:
        """Retries a write until it is acknowledged, and returns whether one attempt was enough.

        On a retry, the status `already_done` means that an earlier attempt has succeeded.
        """
        began = time.monotonic()
        deadline = began + WAIT_TIMEOUT_SECONDS
        is_retry = False
        while True:
            status, text = self._apiserver.request(method, path, body)
            succeeded_earlier = is_retry and status == already_done
            if status in (HTTPStatus.OK, HTTPStatus.CREATED) or succeeded_earlier:
                self.acknowledged.append(time.monotonic())
                self.durations.append(time.monotonic() - began)
                return not is_retry
            # These statuses contradict an acknowledged write, so a retry must not hide them.
            is_inconsistent = status in (HTTPStatus.NOT_FOUND, already_done)
            if is_inconsistent or self._apiserver.closed or time.monotonic() > deadline:
                raise Failure(f"{method} {path}: status {status}, {text[:300]!r}")
            self.errors.append(f"status {status}, {text[:300]!r}")
            is_retry = True
            time.sleep(POLL_INTERVAL_SECONDS)

    def churn(self, stop: threading.Event, prefix: str) -> None:
        """Creates and updates ConfigMaps, and deletes every other one, until `stop` is set."""
        for number in itertools.count():
            if stop.wait(CHURN_INTERVAL_SECONDS):
                return
            name = f"{prefix}-{number}"
            on_first_attempt = self.create(config_map(name))
            self.update(config_map(name))
            # An attempt that got no response could still create the object after its deletion.
            if on_first_attempt and number % 2:
                self.delete("ConfigMap", name)

    def list_objects(self, kind: str, selector: str) -> Iterator[Object]:
        """Yields the objects that match a label selector, page by page."""
        limit = 20 if kind == "Secret" else 1000  # Each Secret has a megabyte.
        token = ""
        while True:
            query = f"labelSelector={quote(selector)}&limit={limit}&continue={quote(token)}"
            status, text = self._apiserver.request("GET", f"{PATHS[kind]}?{query}")
            if status != HTTPStatus.OK:
                raise Failure(f"listing {kind}: status {status}, {text[:300]!r}")
            page = json.loads(text)
            yield from page["items"]
            if not (token := page["metadata"].get("continue")):
                return

    def verify(self) -> int:
        """Checks the stored objects against the acknowledged writes, and returns their number."""
        expected = self._expected
        stored = {
            (kind, item["metadata"]["name"]): _digest(item)
            for kind in PATHS
            for item in self.list_objects(kind, LABEL)
        }
        common = expected.keys() & stored.keys()
        mismatches = {
            "lost": expected.keys() - stored.keys(),
            "present after deletion": stored.keys() - expected.keys(),
            "with wrong data": {key for key in common if stored[key] != expected[key]},
        }
        problems = [
            f"{len(keys)} {label}: {min(keys)}, ..." for label, keys in mismatches.items() if keys
        ]
        if problems:
            raise Failure("objects differ: " + "; ".join(problems))
        return len(stored)

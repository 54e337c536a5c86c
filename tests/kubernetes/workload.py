"""The objects that are written through the apiserver, and the record of what it acknowledged."""

from __future__ import annotations

import base64
import hashlib
import itertools
import json
import random
import threading
import time
from collections.abc import Iterator
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from tests.kubernetes.control_plane import WAIT_SECONDS, ControlPlane, Failure

Object = dict[str, Any]

SECRET_BYTES = 1_000_000
LABEL = "written-by-test"

PATHS = {
    "ConfigMap": "/api/v1/namespaces/default/configmaps",
    "Secret": "/api/v1/namespaces/default/secrets",
    "Pod": "/api/v1/namespaces/default/pods",
    "Deployment": "/apis/apps/v1/namespaces/default/deployments",
}

_POD = {"containers": [{"name": "main", "image": "never-pulled"}]}
"""There is no node, so no pod is ever started."""


def _object(kind: str, name: str, **fields: Any) -> Object:
    version = "apps/v1" if kind == "Deployment" else "v1"
    metadata = {"name": name, "labels": {LABEL: "true"}}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def _random_text(size: int) -> str:
    return base64.b64encode(random.randbytes(size)).decode()


def config_map(name: str) -> Object:
    return _object("ConfigMap", name, data={"text": _random_text(1500)})


def secret(number: int) -> Object:
    return _object("Secret", f"secret-{number}", data={"blob": _random_text(SECRET_BYTES)})


def deployment(name: str) -> Object:
    """One for which the controller manager makes a ReplicaSet and two pods."""
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": _POD}
    spec = {"replicas": 2, "selector": {"matchLabels": labels}, "template": template}
    return _object("Deployment", name, spec=spec)


def ordinary(number: int) -> Object:
    """Of a hundred objects one is a Deployment, 24 are pods, and the others ConfigMaps."""
    if number % 100 == 0:
        return deployment(f"deployment-{number}")
    if number % 4 == 0:
        return _object("Pod", f"pod-{number}", spec=_POD)
    return config_map(f"map-{number}")


def _digest(found: Object) -> str:
    return hashlib.sha256(json.dumps(found.get("data")).encode()).hexdigest()


class Ledger:
    """Repeats each write until it is acknowledged, so it knows exactly what must be stored."""

    def __init__(self, plane: ControlPlane) -> None:
        self._plane = plane
        self._expected: dict[tuple[str, str], str] = {}
        """The digest of each object's data, by its kind and name."""
        self.acknowledged: list[float] = []
        """When each write was acknowledged."""

    def create(self, new: Object) -> bool:
        """Create an object; return whether the first attempt did it."""
        at_once = self._write("POST", PATHS[new["kind"]], new, HTTPStatus.CONFLICT)
        self._expected[new["kind"], new["metadata"]["name"]] = _digest(new)
        return at_once

    def update(self, new: Object) -> None:
        kind, name = new["kind"], new["metadata"]["name"]
        self._write("PUT", f"{PATHS[kind]}/{name}", new, None)
        self._expected[kind, name] = _digest(new)

    def delete(self, kind: str, name: str) -> None:
        self._write("DELETE", f"{PATHS[kind]}/{name}", None, HTTPStatus.NOT_FOUND)
        del self._expected[kind, name]

    def _write(self, method: str, path: str, body: Object | None, repeated: int | None) -> bool:
        """`repeated` is the status that tells that an earlier attempt has succeeded."""
        deadline, first = time.monotonic() + WAIT_SECONDS, True
        while True:
            status, text = self._plane.request(method, path, body)
            if status in (HTTPStatus.OK, HTTPStatus.CREATED) or (status == repeated and not first):
                self.acknowledged.append(time.monotonic())
                return first
            lost = status in (HTTPStatus.NOT_FOUND, repeated)
            if lost or self._plane.closed or time.monotonic() > deadline:
                raise Failure(f"{method} {path}: status {status}, {text[:300]!r}")
            first = False
            time.sleep(0.2)

    def churn(self, stop: threading.Event, prefix: str) -> None:
        """Create and update ConfigMaps, and delete every other one, until `stop` is set."""
        for number in itertools.count():
            if stop.wait(0.02):
                return
            name = f"{prefix}-{number}"
            at_once = self.create(config_map(name))
            self.update(config_map(name))
            # An attempt that got no response could still create the object after its deletion.
            if at_once and number % 2:
                self.delete("ConfigMap", name)

    def listed(self, kind: str, selector: str) -> Iterator[Object]:
        """Yield the objects that match a label selector, page by page."""
        limit, token = 20 if kind == "Secret" else 1000, ""
        while True:
            query = f"labelSelector={quote(selector)}&limit={limit}&continue={quote(token)}"
            status, text = self._plane.request("GET", f"{PATHS[kind]}?{query}")
            if status != HTTPStatus.OK:
                raise Failure(f"listing {kind}: status {status}, {text[:300]!r}")
            page = json.loads(text)
            yield from page["items"]
            if not (token := page["metadata"].get("continue")):
                return

    def verify(self) -> int:
        """Compare what is stored with what was acknowledged; return the number of objects."""
        expected = self._expected
        stored = {
            (kind, found["metadata"]["name"]): _digest(found)
            for kind in PATHS
            for found in self.listed(kind, LABEL)
        }
        wrong = {
            "lost": expected.keys() - stored.keys(),
            "back after their deletion": stored.keys() - expected.keys(),
            "with other data": {
                key for key in stored if expected.get(key, stored[key]) != stored[key]
            },
        }
        if told := [
            f"{len(keys)} {what}: {min(keys)}, ..." for what, keys in wrong.items() if keys
        ]:
            raise Failure("objects are " + "; ".join(told))
        return len(stored)

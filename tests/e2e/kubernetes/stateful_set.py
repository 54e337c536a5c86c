"""Runs the pods of config/kubernetes/statefulset.yaml as local processes."""

import contextlib
import json
import shutil
import urllib.request
from pathlib import Path
from typing import Any

from tests.e2e.kubernetes.pods import MANIFESTS, Manifest, Network, Pod, read_manifests, start_all
from tests.e2e.kubernetes.process import Failure, step, wait
from tests.harness.clients.v3 import to_base64
from tests.harness.timeouts import TIMEOUT_SECONDS

NAMESPACE = "shop"
OBJECTS = read_manifests(MANIFESTS / "statefulset.yaml")
(STATEFUL_SET,) = (item for item in OBJECTS if item["kind"] == "StatefulSet")

KEY = to_base64("key")
VALUE = to_base64("value")


def pod_manifest(ordinal: int) -> Manifest:
    """Returns the pod that the StatefulSet controller would create."""
    name = f"{STATEFUL_SET['metadata']['name']}-{ordinal}"
    spec = STATEFUL_SET["spec"]
    volumes = [
        {"name": claim, "persistentVolumeClaim": {"claimName": f"{claim}-{name}"}}
        for claim in (template["metadata"]["name"] for template in spec["volumeClaimTemplates"])
    ]
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {**spec["template"]["metadata"], "name": name, "namespace": NAMESPACE},
        "spec": {**spec["template"]["spec"], "volumes": volumes},
    }


def run(directory: Path) -> None:
    """Forms the cluster, restarts it, and replaces a member. Raises Failure."""
    with contextlib.ExitStack() as stack:
        network = stack.enter_context(contextlib.closing(Network()))

        def create_pod(ordinal: int) -> Pod:
            manifest = pod_manifest(ordinal)
            service = STATEFUL_SET["spec"]["serviceName"]
            host = f"{manifest['metadata']['name']}.{service}.{NAMESPACE}.svc"
            pod = Pod(manifest, host, network, directory / str(ordinal))
            stack.callback(pod.kill)
            return pod

        replicas = STATEFUL_SET["spec"]["replicas"]
        pods = [create_pod(ordinal) for ordinal in range(replicas)]
        with step("start the StatefulSet's first pod, which is live without a quorum"):
            pods[0].start()
            pods[0].await_probes(["startupProbe", "livenessProbe"])
        with step("start the other pods"):
            start_all(pods[1:])
            pods[0].await_probes()
            _post(pods[0], "kv/put", key=KEY, value=VALUE)
        with step("restart one pod"):
            pods[1].terminate()
            start_all([pods[1]])
        with step("kill and restart all pods"):
            for pod in pods:
                pod.kill()
            start_all(pods)
        with step("delete a pod together with its volume"):
            pods[2].kill()
            shutil.rmtree(directory / "2")
            pods[2] = create_pod(2)
            start_all([pods[2]])
        for pod in pods:
            if [kv["value"] for kv in _post(pod, "kv/range", key=KEY).get("kvs", ())] != [VALUE]:
                raise Failure(f"{pod.flag('name')} has lost the key")


def _post(pod: Pod, path: str, **message: Any) -> dict[str, Any]:
    """Calls the JSON gateway until it succeeds."""
    url = f"{pod.flag('advertise-client-urls')}/v3/{path}"
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    responses = []

    def succeeds() -> bool:
        with (
            contextlib.suppress(OSError),
            opener.open(url, json.dumps(message).encode(), TIMEOUT_SECONDS) as response,
        ):
            responses.append(json.load(response))
        return bool(responses)

    wait(succeeds, url, pod.check)
    return responses[0]
